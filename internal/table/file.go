package table

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table/xlsx"
)

// File is a file, an entry of a ZIP, a sheet of a workbook, or standard input.
type File struct {
	Name    string // the base name
	Folder  string // the path within its directory or ZIP, with a trailing slash
	Path    string // the file on disk that it is read from, if any
	Archive string // the name of its ZIP, if any
	Err     error  // why it can't be read, if it is in a directory or ZIP

	Sheet         *xlsx.Sheet // nil for text
	IsOneOfSheets bool        // its workbook has other sheets
	IsInGroup     bool        // it is in a directory, in a ZIP, or one of several sheets

	size   int64 // in bytes, as open returns them
	open   func() (io.ReadCloser, error)
	isGzip bool

	// Inspect sets the remaining fields.
	Encoding  string
	Delimiter string
	LineEnd   string
	IsObjects bool // the rows are JSON objects

	Header    []string          // the names of the columns; a caller may append its own
	Head      []string          // the cells at StartLine
	StartLine int               // the line of the header, or of the first row if there is none
	NoHeader  bool              // the first row is data
	Sample    []textfile.Record // the first records that aren't blank, with titles and header

	options    *Options
	traits     textfile.Traits
	crEndsLine bool     // a single carriage return ends a line
	isArray    bool     // the JSON objects are in an array
	keys       []string // the keys of the JSON objects
	marks      []int    // the kinds of formatting that AddMarks has exposed as columns
	marksAt    int      // the first of those columns

	ids           *IDColumn // see SetIDs
	absentAliases []string  // the names in Options.Aliases that select no column
	positions     []int     // the indexes of its columns in Parts.Header
}

// Read opens the file and passes its content to the callback.
func (f *File) Read(with func(in io.Reader) error) error { return f.ReadCounted(new(int64), with) }

// Size returns the number of bytes that ReadCounted counts for the whole file.
func (f *File) Size() int64 { return f.size }

// ReadCounted is like Read, and adds the number of bytes read to *count.
func (f *File) ReadCounted(count *int64, with func(in io.Reader) error) error {
	in, err := f.openCounted(count)
	if err != nil {
		return err
	}
	return errors.Join(with(in), in.Close())
}

// openCounted returns the file's decompressed content, and adds the bytes read to *count.
func (f *File) openCounted(count *int64) (io.ReadCloser, error) {
	stored, err := f.open()
	if err != nil {
		return nil, err
	}

	content := textfile.CountBytes(stored, count)
	if f.isGzip {
		if content, err = textfile.NewGzipReader(content); err != nil {
			return nil, errors.Join(err, stored.Close())
		}
	}
	return struct {
		io.Reader
		io.Closer
	}{content, stored}, nil
}

// Lines returns the lines of a validated text file's content.
func (f *File) Lines(in io.Reader) *textfile.Lines {
	return textfile.NewLines(in, f.Encoding, f.crEndsLine)
}

// ReadLines is like Read for the lines of a text file.
func (f *File) ReadLines(with func(*textfile.Lines) error) error {
	return f.Read(func(in io.Reader) error { return with(f.Lines(in)) })
}

// SheetName returns the name of the file's sheet, and "" for text.
func (f *File) SheetName() string {
	if f.Sheet == nil {
		return ""
	}
	return f.Sheet.Name
}

// FullName returns the file's folder and name, and the sheet's name if the workbook has several.
func (f *File) FullName() string {
	if f.IsOneOfSheets {
		return textfile.SheetLabel(f.Folder+f.Name, f.Sheet.Name)
	}
	return f.Folder + f.Name
}

// Stem returns the file's name without its extensions.
func (f *File) Stem() string {
	name := withoutGzipExtension(f.Name)
	return strings.TrimSuffix(name, path.Ext(name))
}

// Extension returns the lowercase extension that the file has after decompression.
func (f *File) Extension() string { return strings.ToLower(path.Ext(withoutGzipExtension(f.Name))) }

func withoutGzipExtension(name string) string {
	extension := path.Ext(name)
	if strings.EqualFold(extension, ".gz") || strings.EqualFold(extension, ".gzip") {
		return strings.TrimSuffix(name, extension)
	}
	return name
}

// extensions are those of the files that are read from a directory or ZIP. Warehouses also write
// parts without an extension.
var extensions = []string{".csv", ".tsv", ".txt", ".xlsx", ".xlsm", ".ndjson", ".jsonl", ".json"}

// checkExtension returns an error unless a file in a directory or ZIP is named like a table. Any
// text passes for a column of ids, so the content can't decide that.
func checkExtension(name string) error {
	switch extension := (&File{Name: name}).Extension(); extension {
	case "":
		return nil
	case ".xls", ".xlsb", ".ods", ".numbers", ".iwa": // the last is found in .numbers archives
		return textfile.OtherSpreadsheet.Wrap(
			errors.New("unsupported spreadsheet: save it as .xlsx or CSV"))
	case ".zip":
		return errors.New("nested ZIP files aren't read: pass it separately")
	default:
		if slices.Contains(extensions, extension) {
			return nil
		}
		return fmt.Errorf("unsupported extension %s: save the file as CSV, pass it separately, or "+
			"move it elsewhere", extension)
	}
}

// marker matches the files and directories in which tools keep their own state or checksums.
var marker = regexp.MustCompile(`(?i)^(?:\..*[^.].*|~\$.*|__MACOSX|thumbs\.db|desktop\.ini|` +
	`_(?:success|(?:common_|spark_)?metadata|delta_log|temporary|(?:started|committed)_\w+)|` +
	`.*\.(?:crc|md5|sha[0-9]+|metadata)|(?:md5|sha[0-9]+)sums|consentd-answers.*\.yaml)$`)

// isOmitted reports whether a file or one of its folders is hidden, or is a marker.
func isOmitted(name string) bool {
	return slices.ContainsFunc(strings.Split(name, "/"), marker.MatchString)
}

var metadataName = regexp.MustCompile(
	`(?i)^(?:read[_ ]?me|liesmich|licen[cs]e|changelog|notes|notizen|manifest|metadata|schema)$`)

// IsMetadata reports whether a file or sheet is named like a description of the others in its
// group. It may still be a table, so the caller must look at its header.
func (f *File) IsMetadata() bool {
	if f.Sheet != nil {
		return f.IsOneOfSheets && metadataName.MatchString(f.Sheet.Name)
	}
	isText := slices.Contains(strings.Fields(". .txt .md .html .pdf .json .yaml .yml .xml"),
		cmp.Or(f.Extension(), "."))
	return f.IsInGroup && isText && metadataName.MatchString(f.Stem())
}
