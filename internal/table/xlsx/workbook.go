// Package xlsx reads and writes the sheets of Office Open XML workbooks as streams of rows.
// ECMA-376 defines the format in Part 1, and the references between parts in Part 2.
package xlsx

import (
	"archive/zip"
	"cmp"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
)

// The size limits for a workbook's shared parts, which are kept in memory. Sheets are read as a
// stream.
const (
	maxPartBytes          = 32 << 20
	maxSharedStringsBytes = 256 << 20
)

// Workbook holds the parts that its sheets share.
type Workbook struct {
	Sheets []*Sheet // in workbook order

	parts         map[string]*zip.File // keyed by lowercase name; names are case-insensitive
	sharedStrings []string             // cells refer to these by index
	struckStrings map[int]bool         // shared strings that contain strikethrough
	formats       []numberFormat       // indexed by cell style
	hasStruckOut  bool                 // a cell may be struck out
	date1904      bool                 // days are counted from 1904, as on old Macs
}

// relationship is a reference from one part to another.
type relationship struct {
	ID     string `xml:"Id,attr"`
	Type   string `xml:"Type,attr"`
	Target string `xml:"Target,attr"`
}

// IsWorkbook reports whether a ZIP is an Office Open XML document.
func IsWorkbook(archive *zip.Reader) bool {
	return slices.ContainsFunc(archive.File,
		func(entry *zip.File) bool { return entry.Name == "[Content_Types].xml" })
}

// Open reads the shared parts of a workbook.
func Open(archive *zip.Reader) (*Workbook, error) {
	w := &Workbook{parts: map[string]*zip.File{}}
	for _, entry := range archive.File {
		w.parts[strings.ToLower(strings.TrimPrefix(entry.Name, "/"))] = entry
	}

	related, err := w.relationships("")
	if err != nil {
		return nil, err
	}
	main := findRelated(related, "/officeDocument")
	if main == "" {
		return nil, errNoSheets
	}
	// Reject .xlsb files, which store their cells in a binary format.
	if !strings.HasSuffix(strings.ToLower(main), ".xml") {
		return nil, textfile.OtherSpreadsheet.Wrap(
			errors.New("the workbook is in a binary format: save it as .xlsx or CSV"))
	}

	if related, err = w.relationships(main); err != nil {
		return nil, err
	}
	if err := w.readSheets(main, related); err != nil {
		return w, err
	}
	if styles := findRelated(related, "/styles"); styles != "" {
		if err := w.readStyles(styles); err != nil {
			return w, err
		}
	}

	// A workbook that contains only numbers may have no shared strings.
	texts := w.part(findRelated(related, "/sharedStrings"))
	if texts == nil {
		return w, nil
	}
	err = w.readSharedStrings(texts)
	return w, err
}

// part returns the named ZIP entry, or nil.
func (w *Workbook) part(name string) *zip.File { return w.parts[strings.ToLower(name)] }

// relationships returns a part's relationships, with their targets resolved to ZIP paths.
func (w *Workbook) relationships(part string) ([]relationship, error) {
	var list struct {
		All []relationship `xml:"Relationship"`
	}
	folder, name := path.Split(part)
	if err := w.unmarshal(folder+"_rels/"+name+".rels", &list); err != nil {
		return nil, err
	}
	for i, r := range list.All {
		if rooted, found := strings.CutPrefix(r.Target, "/"); found {
			list.All[i].Target = path.Clean(rooted)
		} else {
			list.All[i].Target = path.Join(folder, r.Target)
		}
	}
	return list.All, nil
}

// findRelated returns the target of the first relationship whose type ends in kind, or "". It
// matches by suffix, because Strict and Transitional OOXML use different type URIs.
func findRelated(related []relationship, kind string) (part string) {
	for _, r := range related {
		if strings.HasSuffix(r.Type, kind) {
			return r.Target
		}
	}
	return ""
}

// unmarshal decodes an XML part of at most maxPartBytes.
func (w *Workbook) unmarshal(part string, into any) error {
	entry := w.part(part)
	if entry == nil {
		return fmt.Errorf(
			"the workbook is missing part %s: open it in a spreadsheet, and save it again", part)
	}
	if entry.UncompressedSize64 > maxPartBytes {
		return fmt.Errorf("workbook part %s is %d MiB, but the limit is %d: save the list as CSV",
			part, entry.UncompressedSize64>>20, maxPartBytes>>20)
	}
	in, err := entry.Open()
	if err != nil {
		return err
	}

	err = xml.NewDecoder(in).Decode(into)
	if err != nil && !errors.Is(err, errTooManyStyles) {
		err = damagedError(err)
	}
	return errors.Join(err, in.Close())
}

// damagedError returns the error for a truncated or corrupt part.
func damagedError(err error) error {
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("the workbook is damaged (%w): open it in a spreadsheet, and save it again",
		err)
}

// readSheets loads the list of sheets, in workbook order.
func (w *Workbook) readSheets(part string, related []relationship) error {
	var book struct {
		Properties struct {
			From1904 string `xml:"date1904,attr"`
		} `xml:"workbookPr"`
		Sheets []struct {
			Name  string     `xml:"name,attr"`
			State string     `xml:"state,attr"`
			Attrs []xml.Attr `xml:",any,attr"`
		} `xml:"sheets>sheet"`
	}
	if err := w.unmarshal(part, &book); err != nil {
		return err
	}
	w.date1904 = book.Properties.From1904 == "1" || book.Properties.From1904 == "true"

	for _, sheet := range book.Sheets {
		for _, r := range related {
			entry := w.part(r.Target)
			if entry == nil || !r.isWorksheetOf(sheet.Attrs) {
				continue
			}

			comments, err := w.comments(r.Target)
			if err != nil {
				return err
			}
			w.Sheets = append(w.Sheets, &Sheet{
				Name:     sheet.Name,
				Part:     entry,
				Comments: comments,
				Hidden:   sheet.State != "" && sheet.State != "visible",
				book:     w,
			})
		}
	}

	if len(w.Sheets) == 0 {
		return errNoSheets
	}
	return nil
}

// isWorksheetOf reports whether r is the worksheet relationship that the sheet's r:id attribute
// refers to.
func (r relationship) isWorksheetOf(sheet []xml.Attr) bool {
	isReference := func(a xml.Attr) bool {
		return a.Name.Local == "id" && a.Name.Space != "" && a.Value == r.ID
	}
	return strings.HasSuffix(r.Type, "/worksheet") && slices.ContainsFunc(sheet, isReference)
}

// comments returns a sheet's comments by row. It prefers threaded comments, because newer
// applications write the legacy comments only as placeholders.
func (w *Workbook) comments(sheet string) (map[int]string, error) {
	folder, name := path.Split(sheet)
	if w.part(folder+"_rels/"+name+".rels") == nil {
		return nil, nil // the sheet has no comments
	}

	related, err := w.relationships(sheet)
	part := cmp.Or(findRelated(related, "/threadedComment"), findRelated(related, "/comments"))
	if part == "" {
		return nil, err
	}

	type comment struct {
		Cell string `xml:"ref,attr"`
		Text struct {
			Own   string   `xml:",chardata"`
			Plain []string `xml:"t"`
			Runs  []string `xml:"r>t"`
		} `xml:"text"`
	}
	var list struct {
		Comments []comment `xml:"commentList>comment"`
		Threaded []comment `xml:"threadedComment"`
	}
	if err := w.unmarshal(part, &list); err != nil {
		return nil, err
	}

	rows := map[int]string{}
	for _, c := range append(list.Comments, list.Threaded...) {
		row, err := strconv.Atoi(strings.TrimLeft(strings.ToUpper(c.Cell),
			"$ABCDEFGHIJKLMNOPQRSTUVWXYZ"))
		if err == nil {
			text := c.Text.Own + strings.Join(append(c.Text.Plain, c.Text.Runs...), "")
			rows[row] = strings.TrimSpace(rows[row] + " " + strings.TrimSpace(text))
		}
	}
	return rows, nil
}

var errNoSheets = textfile.OtherSpreadsheet.Wrap(errors.New(
	"the file is an Office document without sheets: save the list as .xlsx or CSV"))

// maxStyles limits a workbook's cell styles, and likewise its fonts, fills and number formats.
// Excel allows 65,490 cell styles.
const maxStyles = 100_000

var errTooManyStyles = fmt.Errorf(
	"the workbook has over %d styles: clear the unused formatting, or save the list as CSV",
	maxStyles)

// styleList holds up to maxStyles elements. Millions of them would fit in a file of a few KB.
type styleList[T any] []T

// UnmarshalXML appends one element.
func (l *styleList[T]) UnmarshalXML(d *xml.Decoder, start xml.StartElement) error {
	if len(*l) == maxStyles {
		return errTooManyStyles
	}

	var style T
	err := d.DecodeElement(&style, &start)
	*l = append(*l, style)
	return err
}

// readStyles reads the number format of each cell style.
func (w *Workbook) readStyles(part string) error {
	var styles struct {
		Formats styleList[struct {
			ID   int    `xml:"numFmtId,attr"`
			Code string `xml:"formatCode,attr"`
		}] `xml:"numFmts>numFmt"`
		Fonts styleList[fontStyle] `xml:"fonts>font"`
		Fills styleList[fillStyle] `xml:"fills>fill"`
		Cells styleList[struct {
			Format int `xml:"numFmtId,attr"`
			Font   int `xml:"fontId,attr"`
			Fill   int `xml:"fillId,attr"`
		}] `xml:"cellXfs>xf"`
	}
	if err := w.unmarshal(part, &styles); err != nil {
		return err
	}

	custom := map[int]numberFormat{}
	for _, f := range styles.Formats {
		custom[f.ID] = parseNumberFormat(f.Code)
	}

	for _, c := range styles.Cells {
		format, found := custom[c.Format]
		if !found {
			format = builtInFormat(c.Format)
		}
		if c.Font >= 0 && c.Font < len(styles.Fonts) {
			styles.Fonts[c.Font].applyTo(&format)
			w.hasStruckOut = w.hasStruckOut || format.struckOut
		}
		if c.Fill >= 0 && c.Fill < len(styles.Fills) {
			styles.Fills[c.Fill].applyTo(&format)
		}
		w.formats = append(w.formats, format)
	}
	return nil
}

// fontStyle is a font in a workbook's styles.
type fontStyle struct {
	Strike *struct {
		Value string `xml:"val,attr"`
	} `xml:"strike"`
	Color struct {
		RGB string `xml:"rgb,attr"`
	} `xml:"color"`
}

// applyTo copies the font's strikethrough and color to format. It ignores the usual text and link
// colors.
func (f fontStyle) applyTo(format *numberFormat) {
	format.struckOut = f.Strike != nil && isSet(f.Strike.Value)
	format.color = colorName(f.Color.RGB)
	if slices.Contains([]string{"black", "blue", "purple"}, format.color) {
		format.color = ""
	}
}

// fillStyle is a background in a workbook's styles.
type fillStyle struct {
	Pattern struct {
		Type  string `xml:"patternType,attr"`
		Color struct {
			RGB   string `xml:"rgb,attr"`
			Theme string `xml:"theme,attr"`
		} `xml:"fgColor"`
	} `xml:"patternFill"`
}

// applyTo sets the color of a solid background, which overrides the font color.
func (f fillStyle) applyTo(format *numberFormat) {
	if f.Pattern.Type != "solid" {
		return
	}
	format.color = cmp.Or(colorName(f.Pattern.Color.RGB), format.color)

	// Ignore theme colors 0 and 1, which are white and black.
	if f.Pattern.Color.Theme > "1" {
		format.color = "coloured"
	}
}

// colors is the palette for naming highlight colors.
var colors = []struct {
	name    string
	r, g, b int
}{
	{"", 255, 255, 255}, {"grey", 190, 190, 190}, {"black", 0, 0, 0}, {"red", 255, 0, 0},
	{"red", 255, 140, 140}, {"orange", 255, 170, 0}, {"yellow", 255, 255, 0},
	{"yellow", 255, 240, 150}, {"green", 0, 176, 80}, {"green", 150, 220, 100},
	{"blue", 0, 112, 192}, {"blue", 150, 200, 240}, {"purple", 112, 48, 160}, {"pink", 255, 170, 200},
}

// colorName returns the name of the color nearest to an ARGB value such as FFFF0000, or "" for
// white.
func colorName(argb string) string {
	value, err := strconv.ParseUint(argb, 16, 32)
	if err != nil {
		return ""
	}
	nearest, name := 1<<30, ""
	for _, c := range colors {
		r, g, b := int(value>>16&0xff)-c.r, int(value>>8&0xff)-c.g, int(value&0xff)-c.b
		if distance := r*r + g*g + b*b; distance < nearest {
			nearest, name = distance, c.name
		}
	}
	return name
}

// readSharedStrings reads the shared string table. Rows refer to it in any order, so it stays in
// memory.
func (w *Workbook) readSharedStrings(entry *zip.File) error {
	if entry.UncompressedSize64 > maxSharedStringsBytes {
		return fmt.Errorf(
			"the workbook has %d MiB of text, but the limit is %d: save the list as CSV",
			entry.UncompressedSize64>>20, maxSharedStringsBytes>>20)
	}

	in, err := entry.Open()
	if err != nil {
		return err
	}
	d := newSheetDecoder(in)
	w.struckStrings = map[int]bool{}
	for {
		_, found, err := d.element("si", "")
		if errors.Is(err, io.EOF) {
			return in.Close()
		}
		if err != nil {
			return errors.Join(damagedError(err), in.Close())
		}
		if !found {
			continue
		}

		text, _, err := d.content("si")
		if err != nil {
			return errors.Join(damagedError(err), in.Close())
		}
		if d.struckOut {
			w.struckStrings[len(w.sharedStrings)] = true
			w.hasStruckOut = true
		}
		w.sharedStrings = append(w.sharedStrings, text)
	}
}
