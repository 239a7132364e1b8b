// Package tableflags provides the flags that locate a table's id columns, for all commands that
// read lists.
package tableflags

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/consentd/consentd/cmd/internal/backoffice/listaudit"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/lists"
)

// Add adds --column, --delimiter and --no-header, bound to o.
func Add(flags *pflag.FlagSet, o *lists.Options) {
	flags.StringVar(&o.Column, "column", "",
		"id `COLUMN`, by name or 1-based position (default: auto-detect)")
	flags.Func("delimiter",
		"`TEXT` that separates columns, such as ';' or '::'; also accepts tab, and whitespace "+
			"for runs of spaces and tabs (default: auto-detect)", func(text string) error {
			o.Separator = parseDelimiter(text)
			return nil
		})
	flags.BoolVar(&o.NoHeader, "no-header", false,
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

// AddFurther adds --also-column, bound to o.
func AddFurther(flags *pflag.FlagSet, o *lists.Options) {
	flags.StringArrayVar(&o.FurtherColumns, "also-column", nil,
		"`COLUMN` with aliases (other ids of the same person); repeatable")
}

// AddAliasCountry adds --country, bound to o, for a command that reads phone numbers only as
// aliases.
func AddAliasCountry(flags *pflag.FlagSet, o *lists.Options) {
	flags.StringVar(&o.Country, "country", "",
		"default country for phone numbers in --also-column, such as DE")
}

// ReportWarnings prints the warnings of a list that was read to its end.
func ReportWarnings(c *cli.Context, list *lists.Reader) {
	for _, warning := range list.Warnings() {
		c.Messagef("consentd: warning: %s", cli.OneLine(warning))
	}
}

// ValidateOnly returns a usage error for an invalid value of --only.
func ValidateOnly(value string) error {
	if value != "" && !strings.EqualFold(value, "allow") {
		return cli.UsageErrorf("invalid --only %q: must be allow", value)
	}
	return nil
}

// InputFiles returns paths, followed by the files that were read from any directories in paths. The
// output must not overwrite any of them.
func InputFiles(list *lists.Reader, paths []string) []string {
	isRead := map[string]bool{}
	for _, schema := range list.Schemas() {
		isRead[path.Base(schema.File)] = true
	}

	files := slices.Clone(paths)
	for _, dir := range paths {
		// Ignore the error, which is expected for paths that aren't directories.
		_ = fs.WalkDir(os.DirFS(dir), ".", func(name string, _ fs.DirEntry, err error) error {
			if isRead[path.Base(name)] {
				files = append(files, filepath.Join(dir, name))
			}
			return err
		})
	}
	return files
}

// parseDelimiter resolves the names of delimiters that are hard to type.
func parseDelimiter(text string) string {
	switch text {
	case "tab", `\t`:
		return "\t"
	case "space":
		return " "
	case "whitespace", `\s+`:
		return lists.Whitespace
	}
	return text
}

var advice = map[lists.Option]string{
	lists.OptionColumn: "--column NAME. For a file without a header, give the position, such as " +
		"--column 1, and --delimiter unless it is a comma, a semicolon or a tab",
	lists.OptionSeparator: "--column 1 and the delimiter, such as --delimiter '::' or " +
		"--delimiter whitespace. If each line is one id, use --column 1 --delimiter tab",
	lists.OptionNoHeader: "--no-header if the first row is data. Otherwise give the column a " +
		"non-numeric name",
}

// Advise extends a parse error with the flags that would fix it.
func Advise(err error) error {
	why, found := errors.AsType[*lists.RowError](err)
	if !found || advice[why.Missing()] == "" {
		return err
	}

	flags := advice[why.Missing()]
	if len(why.Columns()) > 0 {
		flags = "--column NAME"
	}
	return fmt.Errorf("%w: rerun the command with %s", err, flags)
}

// ConfirmColumn verifies an auto-detected id column against the stored records. It returns an error
// if they contradict the guess, and prints a warning if they are inconclusive.
func ConfirmColumn(
	ctx context.Context, c *cli.Context, list *lists.Reader, use listaudit.ColumnUse,
) error {
	use.Warner = guessWarner{c}
	return Advise(listaudit.ConfirmColumn(ctx, list, use))
}

type guessWarner struct{ cli *cli.Context }

// WarnGuess implements lists.GuessWarner.
func (w guessWarner) WarnGuess(file, column string, others []string) {
	quoted := make([]string, len(others))
	for i, name := range others {
		quoted[i] = strconv.Quote(name)
	}
	w.cli.Messagef("consentd: warning: %s: assuming the ids are in column %q, but %s may "+
		"also contain ids. Set --column to the id column that your application checks",
		cli.OneLine(file), column, strings.Join(quoted, " or "))
}
