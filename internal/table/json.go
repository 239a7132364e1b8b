package table

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table/colname"
	"github.com/tidwall/gjson"
)

// maxObjectKeys limits the number of columns in a JSON table.
const maxObjectKeys = 1000

var (
	// objectStart matches the start of a sequence or array of JSON objects. It skips leading empty
	// objects, which Spark writes for all-null rows.
	objectStart = regexp.MustCompile(`^\x{feff}?[\s\[]*(?:\{\s*\}[\s,]*)*\{\s*"`)

	emptyArray = regexp.MustCompile(`^\x{feff}?\s*\[\s*\]\s*$`)
)

// StartsWithObject reports whether a text starts like a sequence or an array of JSON objects.
func StartsWithObject(start []byte) bool { return objectStart.Match(start) }

// IsEmptyArray reports whether a text is [], which an API returns on a day without rows.
func IsEmptyArray(start []byte) bool {
	return len(start) < textfile.SampleBytes && emptyArray.Match(start)
}

// IsEmptyArray reports whether the file is []. It fits all options, because no row lacks a column.
func (f *File) IsEmptyArray() bool { return f.IsObjects && len(f.keys) == 0 }

// Errors for JSON that isn't a table.
var (
	ErrNoObject    = errors.New("a JSON value isn't an object: export one object for each row")
	ErrTooManyKeys = fmt.Errorf("the objects have more than %d different keys: export only the "+
		"needed ones, such as with jq -c '{user_id}'", maxObjectKeys)
)

// InspectObjects is like InspectValid for JSON objects. Each object is a row, and its keys are
// columns. Nested keys are prefixed with their parent key.
func (f *File) InspectObjects(start []byte) error {
	f.isArray = bytes.HasPrefix(bytes.TrimSpace(start), []byte("["))
	f.Delimiter, f.LineEnd = ",", "\r\n"

	err := f.Read(func(in io.Reader) error {
		// Reading the objects accumulates their keys in objects.header.
		objects := f.objects(in)
		err := Each(objects.Next, func(r textfile.Record) bool {
			if len(f.Sample) < maxHeaderRows {
				f.Sample = append(f.Sample, r)
			}
			return len(objects.header) <= maxObjectKeys
		})
		f.keys = objects.header
		return err
	})
	f.Header = slices.Clip(f.keys)

	switch {
	case len(f.keys) > maxObjectKeys:
		return ErrTooManyKeys
	case err == nil && len(f.keys) == 0 && len(f.Sample) > 0:
		return fmt.Errorf("no JSON object is readable, such as that in line %d", f.Sample[0].Line)
	}
	f.IsObjects = err == nil
	return err
}

// objectReader converts JSON objects into records.
type objectReader struct {
	values  *textfile.Values
	header  []string       // keys in the order of their first appearance
	columns map[string]int // index in header
	isFinal bool           // an earlier pass has found all keys
	options *Options
	text    string // raw JSON of the last record
}

func (f *File) objects(in io.Reader) *objectReader {
	r := &objectReader{
		values:  textfile.NewValues(f.Lines(in), f.isArray),
		header:  f.keys,
		columns: map[string]int{},
		isFinal: f.IsObjects,
		options: f.options,
	}
	for i, name := range r.header {
		r.columns[name] = i
	}
	return r
}

// Next returns the next object, and io.EOF after the last.
func (r *objectReader) Next() (textfile.Record, error) {
	text, line, err := r.values.Next()
	if err != nil {
		return textfile.Record{}, err
	}
	row := textfile.Record{Line: line}
	if len(text) > textfile.RowBytes {
		row.Err = textfile.ErrRowTooLong
		return row, nil
	}
	if text[0] != '{' {
		return textfile.Record{}, ErrNoObject
	}

	r.text = string(text)
	row.Cells = make([]string, len(r.header))
	if row.Err = r.readMembers(&row, gjson.Parse(r.text), ""); row.Err != nil {
		row.Cells = nil
	}
	return row, nil
}

// readMembers reads each member of an object into a cell. name is the column prefix for a nested
// object.
func (r *objectReader) readMembers(row *textfile.Record, object gjson.Result, name string) error {
	for member, value := range object.ForEach {
		key := member.Str
		if name != "" {
			key = name + " " + key
		}

		var err error
		switch {
		case value.IsObject() && r.isFlattened(key):
			err = r.readMembers(row, value, key)
		case value.IsArray():
			err = r.readItems(row, value, key)
		default:
			err = r.set(row, key, textfile.ValueText(value))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isFlattened reports whether a nested object is expanded into columns. If only specific id columns
// are read, objects that don't contain them aren't expanded, because their keys may be arbitrary
// data such as item ids.
func (r *objectReader) isFlattened(name string) bool {
	o := r.options
	if o.ReadsAllColumns || o.Column == "" {
		return true
	}

	isInside := func(column string) bool {
		rest, found := strings.CutPrefix(colname.Normalize(column), colname.Normalize(name))
		return found && rest != ""
	}
	return isInside(o.Column) || slices.ContainsFunc(o.Aliases, isInside)
}

// readItems stores a non-empty array as raw JSON or, with ReadsAllColumns, as a comma-separated
// list. Several aliases always stay JSON, because an alias may contain a comma. With
// KeepsNestedArrays, so do several ids.
func (r *objectReader) readItems(row *textfile.Record, array gjson.Result, name string) error {
	o := r.options
	var items []string
	for _, item := range array.ForEach {
		isNested := item.Type == gjson.JSON
		isSecond := len(items) == 1
		switch {
		case !o.ReadsAllColumns, isSecond && r.holdsAliases(name),
			o.KeepsNestedArrays && (isNested || isSecond && r.holdsIDs(name)):
			return r.set(row, name, array.Raw)
		case isNested:
			return fmt.Errorf("%s contains an unsupported nested array: export the "+
				"list as CSV", name)
		}
		items = append(items, textfile.ValueText(item))
	}
	return r.set(row, name, strings.Join(items, ", "))
}

// holdsIDs reports whether the key name may be the id column.
func (r *objectReader) holdsIDs(name string) bool {
	return colname.IsSubject(name) || colname.Normalize(r.options.Column) == colname.Normalize(name)
}

// holdsAliases reports whether the key name is an alias column.
func (r *objectReader) holdsAliases(name string) bool {
	return slices.ContainsFunc(r.options.Aliases,
		func(column string) bool { return colname.Normalize(column) == colname.Normalize(name) })
}

// set stores a key's value in the row, adding a column if the key is new. It rejects a duplicate
// key with a different value, because dropping either value could lose an opt-out.
func (r *objectReader) set(row *textfile.Record, name, text string) error {
	at, known := r.columns[name]
	if !known && r.isFinal {
		return errChanged
	}
	if !known {
		at = len(r.header)
		r.columns[name] = at
		r.header = append(r.header, name)
		row.Cells = append(row.Cells, "")
	}
	if cell := row.Cells[at]; cell != "" && cell != text {
		return fmt.Errorf("duplicate key %q", name)
	}
	row.Cells[at] = text
	return nil
}
