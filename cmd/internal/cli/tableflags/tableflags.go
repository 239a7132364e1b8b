// Package tableflags provides the flags that locate a table's id columns, for all commands that
// read tables.
package tableflags

import (
	"errors"
	"fmt"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table"
	"github.com/consentd/consentd/internal/table/rowerr"
	"github.com/spf13/pflag"
)

// Add adds the flags of a command that checks the ids of a table, bound to o.
func Add(flags *pflag.FlagSet, o *table.Options) {
	flags.StringVar(&o.Column, "column", "",
		"id `COLUMN`, by name or 1-based position; required if the table has several columns")
	AddFormat(flags, &o.Separator, &o.NoHeader)
	AddEncoding(flags, &o.Encoding)
	AddAliases(flags, &o.Aliases)
	flags.StringVar(&o.Country, "country", "",
		"default country for phone numbers in --also-column, such as DE")
}

// AddFormat adds --delimiter and --no-header.
func AddFormat(flags *pflag.FlagSet, separator *string, noHeader *bool) {
	flags.Func("delimiter",
		"`TEXT` that separates columns, such as ';' or '::'; also accepts tab, and whitespace "+
			"for runs of spaces and tabs (default: auto-detect)", func(text string) error {
			*separator = parseDelimiter(text)
			return nil
		})
	flags.BoolVar(noHeader, "no-header", false,
		"treat the first row as data (default: auto-detect)")
}

// AddEncoding adds --encoding, bound to name.
func AddEncoding(flags *pflag.FlagSet, name *string) {
	flags.Func("encoding", "`NAME` of the encoding of files without a byte order mark, such as "+
		"windows-1252, macintosh or shift_jis (default: utf-8)", func(text string) (err error) {
		*name, err = textfile.ParseEncoding(text)
		return err
	})
}

// AddAliases adds --also-column, bound to columns.
func AddAliases(flags *pflag.FlagSet, columns *[]string) {
	flags.StringArrayVar(columns, "also-column", nil,
		"`COLUMN` with aliases (other ids of the same person); repeatable")
}

// ReportWarnings prints the warnings about a table.
func ReportWarnings(c *cli.Context, warnings []string) {
	for _, warning := range warnings {
		c.Messagef("consentd: warning: %s", cli.OneLine(warning))
	}
}

// parseDelimiter resolves the names of delimiters that are hard to type.
func parseDelimiter(text string) string {
	switch text {
	case "tab", `\t`:
		return "\t"
	case "space":
		return " "
	case "whitespace", `\s+`:
		return textfile.Whitespace
	}
	return text
}

var advice = map[rowerr.Option]string{
	rowerr.OptionColumn: "--column NAME. For a file without a header, give the position, such as " +
		"--column 1, and --delimiter unless it is a comma, a semicolon or a tab",
	rowerr.OptionSeparator: "--column 1 and the delimiter, such as --delimiter '::' or " +
		"--delimiter whitespace. If each line is one id, use --column 1 --delimiter tab",
	rowerr.OptionNoHeader: "--no-header if the first row is data. Otherwise give the column a " +
		"non-numeric name",
}

// Advise extends a parse error with the flags that would fix it.
func Advise(err error) error {
	why, found := errors.AsType[*rowerr.Error](err)
	if !found || advice[why.Missing()] == "" {
		return err
	}

	flags := advice[why.Missing()]
	if len(why.Columns()) > 0 {
		flags = "--column NAME"
	}
	return fmt.Errorf("%w: rerun the command with %s", err, flags)
}
