package table

import (
	"fmt"
	"io"
	"strings"
	"unicode/utf8"
)

// Options say how to read a table, and where its ids are.
type Options struct {
	// Column selects the id column by name, or else by position, such as "1". Open requires it for
	// a table with several columns.
	Column string

	// Aliases lists the alias columns, which populate Row.AlsoKnownAs. A name selects all columns
	// that have it. A cell such as "a,b" yields itself and its parts.
	Aliases []string

	// LiteralAliases reads each alias cell as one id, and as a phone number only in a phone column.
	// Set it if aliases do more than add opt-outs, because another reading may be another person.
	LiteralAliases bool

	// Country is the ISO 3166-1 code, such as DE, for phone numbers without a calling code. With
	// it, a phone number in any alias column also yields its E.164 form.
	Country string

	// Separator is a delimiter of any length, such as "::", or textfile.Whitespace. If it is empty,
	// it is detected for each file: a comma, semicolon, tab, pipe or control character.
	Separator string

	// NoHeader declares that the first row is data. Columns are then named by position.
	NoHeader bool

	// Encoding is a result of textfile.ParseEncoding, for text files without a byte order mark. If
	// it is empty, they must be UTF-8.
	Encoding string

	// KeepBlank returns the blank rows of a text file as rows without an id, instead of skipping
	// them. In a single column, this includes empty lines.
	KeepBlank bool

	// Stdin is the input for the path "-".
	Stdin io.Reader

	// ReadsAllColumns is set by a caller that interprets more than the ids. Nested JSON objects
	// then become columns, and the items of an array are joined by commas. A single column has a
	// header unless it starts with an address or a phone number.
	ReadsAllColumns bool

	// KeepsNestedArrays keeps an array of arrays or objects as JSON, although ReadsAllColumns is
	// set. Otherwise such an array makes its row invalid.
	KeepsNestedArrays bool
}

// Validate returns an error if the separator can't separate cells.
func (o *Options) Validate() error {
	if strings.ContainsAny(o.Separator, "\"\r\n"+string(utf8.RuneError)) {
		return fmt.Errorf("invalid delimiter %q", o.Separator)
	}
	return nil
}
