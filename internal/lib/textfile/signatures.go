package textfile

import (
	"errors"
	"fmt"
	"strings"
)

// ErrNoText is returned for a file with binary data.
var ErrNoText = errors.New("not a text file: save it as CSV")

// CheckSignature returns an error if a file's first bytes belong to a format other than plain text.
func CheckSignature(start []byte) error {
	content := strings.TrimLeft(strings.TrimPrefix(string(start), BOM), " \t\r\n")
	for _, s := range signatures {
		// Markup tags are case-insensitive.
		isTag := s.start[0] == '<' && len(content) >= len(s.start) &&
			strings.EqualFold(content[:len(s.start)], s.start)
		if isTag || strings.HasPrefix(content, s.start) {
			return s.err
		}
	}
	return nil
}

// signatures lists the magic bytes of unsupported formats, which are rejected regardless of file
// extension.
var signatures = []struct {
	start string // matched case-insensitively if it is a markup tag
	err   error
}{
	// Password-protected workbooks use the same container as pre-2007 .xls files.
	{"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1", LegacyWorkbook.Wrap(
		errors.New(".xls and password-protected workbooks " +
			"aren't supported: save as .xlsx without a password, or as CSV"))},
	{"%PDF-", PDF.Wrap(errors.New("PDF files aren't supported: export the list as CSV"))},
	{"\xff\xd8\xff", errPicture}, {"\x89PNG", errPicture}, {"GIF8", errPicture},
	{"\x1f\x8b", Compressed.Wrap(
		errors.New("gzip files aren't supported: decompress the file first"))},
	{"7z\xbc\xaf\x27\x1c", Compressed.Wrap(
		errors.New("7-Zip files aren't supported: decompress the file first"))},
	{"Rar!\x1a", Compressed.Wrap(
		errors.New("RAR files aren't supported: decompress the file first"))},
	{"\x28\xb5\x2f\xfd", compressedBy("zstd")}, {"\xfd7zXZ\x00", compressedBy("xz")},
	{"BZh91AY&SY", compressedBy("bzip2")}, {"\x04\x22\x4d\x18", compressedBy("lz4")},
	{"PAR1\x15", errors.New(
		"the Parquet format isn't supported: export the table as CSV or JSON Lines")},
	{"BEGIN:VCARD", VCard.Wrap(
		errors.New("vCard files aren't supported: export the address book as CSV"))},
	{"{\\rtf", RTF.Wrap(
		errors.New("RTF documents aren't supported: save the list as CSV"))},
	{"<!doctype", errMarkup}, {"<html", errMarkup}, {"<table", errMarkup}, {"<?xml", errMarkup},
	{"<meta", errMarkup},
}

var errPicture = Image.Wrap(errors.New("images aren't supported: use a CSV or .xlsx file"))

// errMarkup is returned for web pages and XML, which some tools export with the extension .xls.
var errMarkup = OtherSpreadsheet.Wrap(errors.New(
	"HTML and XML aren't supported: open the file in a spreadsheet, and save it as .xlsx or CSV"))

func compressedBy(program string) error {
	return Compressed.Wrap(fmt.Errorf("%s compression isn't supported: decompress the file with "+
		"%[1]s -dc FILE > table.csv, or use gzip", program))
}
