package consenttable

import (
	"strconv"
	"strings"
	"time"

	"github.com/tidwall/gjson"

	"github.com/consentd/consentd/internal/lib/textfile"
)

// jsonReader reads one JSON object per line. A missing key is the same as null.
type jsonReader struct {
	lines   *textfile.Lines
	columns []column
	isSet   []bool // for each column, whether the current row has its key
	// deadEnds has, for each column, a key on its path whose value isn't an object, or "".
	deadEnds []string
}

func newJSONReader(lines *textfile.Lines, columns []column) *jsonReader {
	return &jsonReader{lines, columns, make([]bool, len(columns)), make([]string, len(columns))}
}

func (*jsonReader) mayBeEscaped(string) bool { return false }

func (r *jsonReader) next(cells []string) (int, error) {
	var line textfile.Line
	for !line.TooLong && strings.TrimSpace(line.Text) == "" {
		var err error
		if line, err = r.lines.Next(); err != nil {
			return 0, err
		}
	}
	if line.TooLong {
		return line.Number, &problem{
			what:   textfile.ErrRowTooLong.Error(),
			remedy: "export only the columns that you need",
		}
	}

	object := gjson.Parse(line.Text)
	if !object.IsObject() || !gjson.Valid(line.Text) {
		return line.Number, &problem{
			what: "invalid JSON object",
			remedy: "check that the export is complete, and each line is one object, without " +
				"comments or other text",
		}
	}

	clear(cells)
	clear(r.isSet)
	clear(r.deadEnds)
	for key, value := range object.ForEach {
		for i := range r.columns {
			if err := r.readMember(cells, i, r.columns[i].name, key.Str, value); err != nil {
				return line.Number, err
			}
		}
	}
	return line.Number, r.checkPaths()
}

// checkPaths rejects a path that ends early, unless the row also has it as a key with dots. Reading
// it as a missing field could lose an opt-out, as in double-encoded JSON.
func (r *jsonReader) checkPaths() error {
	for i, key := range r.deadEnds {
		if key != "" && !r.isSet[i] {
			return &problem{
				column: r.columns[i].name,
				what:   key + " isn't an object",
				remedy: "export it as an object or null",
			}
		}
	}
	return nil
}

// readMember sets cells[i] if an object's member is at a path, or contains it. A path such as
// consents.ads names a field of an embedded object, as in MongoDB.
func (r *jsonReader) readMember(
	cells []string, i int, path, key string, value gjson.Result,
) (err error) {
	parent, rest, isNested := strings.Cut(path, ".")
	isParent := isNested && isNamed(key, parent)

	switch {
	case isNamed(key, path):
		cells[i], err = r.cellOf(i, value)
	case isParent && value.IsObject():
		value.ForEach(func(key, value gjson.Result) bool {
			err = r.readMember(cells, i, rest, key.Str, value)
			return err == nil
		})
	case isParent && value.Type != gjson.Null:
		r.deadEnds[i] = parent
	}
	return err
}

// cellOf returns the text of a column's value.
func (r *jsonReader) cellOf(i int, value gjson.Result) (string, error) {
	c := &r.columns[i]
	if r.isSet[i] {
		return "", &problem{column: c.name, what: "duplicate key", remedy: "remove one of the two"}
	}
	r.isSet[i], c.isSeen = true, true

	if value.Type != gjson.JSON {
		return textfile.ValueText(value), nil
	}
	if text, isScalar := unwrapExtended(value, false); isScalar {
		return text, nil
	}
	return "", &problem{column: c.name, what: "nested value", remedy: "flatten it in the export"}
}

// unwrapExtended returns the text of a scalar in MongoDB's Extended JSON, such as {"$oid": "5f"}.
func unwrapExtended(object gjson.Result, isInDate bool) (text string, isScalar bool) {
	members := 0
	for key, value := range object.ForEach {
		members++
		text, isScalar = textfile.ValueText(value), value.Type != gjson.JSON

		switch key.Str {
		case "$oid", "$uuid", "$numberInt", "$numberLong", "$numberDouble":
		case "$date":
			// A date wraps only a number, which also bounds the recursion.
			if isInDate {
				return "", false
			}
			if !isScalar {
				text, isScalar = unwrapExtended(value, true)
			}
			if millis, err := strconv.ParseInt(text, 10, 64); err == nil {
				text = time.UnixMilli(millis).UTC().Format(time.RFC3339Nano)
			}
		default:
			return "", false
		}
	}
	return text, isScalar && members == 1
}
