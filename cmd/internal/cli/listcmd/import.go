// Package listcmd implements the import and audit commands.
package listcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/importer"
	"github.com/consentd/consentd/cmd/internal/backoffice/listaudit"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/undo"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/lists"
	"github.com/spf13/cobra"
)

type importFlags struct {
	listFlags
	format  string
	columns []string
	dryRun  bool
	strict  bool
	undo    string
	follow  bool
	typed   commandLine
}

// NewImportCommand returns the import command.
func NewImportCommand(c *cli.Context) *cobra.Command {
	var f importFlags
	cmd := &cobra.Command{
		Use:   "import FILE ...",
		Short: "Import consents and opt-outs from files or a stream",
		Long: `Import consents and opt-outs from a mailing tool's export, a table or a stream of
events. Each FILE can be a CSV file, an Excel workbook (.xlsx), a ZIP archive, a directory, or -
for standard input. The command starts by printing how it interprets each column.

To migrate a table from your database, use import-table instead, which infers nothing.

If a mailing list has unrecognized values, import prompts for their meaning on a terminal. It saves
your answers in ` + answersName + ` in the list's directory, and reuses them for later imports.
Without a terminal, it writes the prompts to that file, and skips the affected rows until you fill
in the answers.

For a permission that sends no messages, such as recommendations, columns about mail, SMS, calls or
push neither grant nor withdraw. If such a table has unrecognized values or rows for other purposes,
import records nothing, and prints an explicit command for the table.

Unusable rows are reported with their line number and reason, and the import continues. Imports
are idempotent unless an opt-out is dated in the future, so you can rerun an interrupted import.
The exit code is 1 if an opt-out may have been lost or has no effect, if rows are waiting for your
answers, or if no row was usable. Everything else is recorded first. If one of several files can't
be read, only the opt-outs of the others are recorded.

An undated opt-out that repeats an earlier import has no effect. If the person has consented since,
import fails, because it can't tell whether they have opted out again. Add --old-opt-outs for a full
export, which repeats earlier opt-outs. Add --new-opt-outs and --at for a list of only those who
opted out since the last import. The first import of an undated opt-out always applies, also with
--old-opt-outs, and also if the person's earlier opt-out was recorded with a time.

With --follow, import reads events from standard input, one JSON object per line, and prints each
line's position once it is stored. On SIGTERM, it records the lines that it has already read.
While the server has no policy or accepts only blocking events, consents are held back, but they
don't delay opt-outs. An opt-out without a time takes effect when it arrives. An opt-out with a name
that no policy defines is recorded, and then stops the command with exit code 4. The input line
{"error":"text"} also stops it. Any other opt-out without effect is reported, and the command exits
with 1 when the stream ends.

With --format csv, import reads only the columns given in --map, plus any opt-outs in other
columns. You can map these fields:
` + strings.Join(lists.Fields(), ", ") + `.`,
		Example: `  consentd import subscribers.csv --permission newsletter/email
  consentd import unsubscribed.csv --permission newsletter/email --all-rows withdrawn
  consentd import list.csv --permission newsletter/email --map subject=Mail --map granted_at="Opt-in"
  consentd import events.ndjson --format ndjson
  consentd import - --follow < events > positions
  consentd import --undo 1798000000000 --dry-run
  consentd import --undo 1798000000000`,
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("undo") {
				return undoImport(cmd.Context(), c, &f, args)
			}
			if f.follow {
				return followEvents(cmd, c, &f, args)
			}

			if err := requireFiles(cmd, args); err != nil {
				return err
			}

			var err error
			if f.typed, err = newCommandLine(cmd, c.Args, args); err != nil {
				return err
			}

			defer cli.SetMinHeap(cli.MinHeapGrowth)()
			return importLists(cmd.Context(), c, &f, args)
		}),
	}

	flags := cmd.Flags()
	flags.StringVar(&f.format, "format", "",
		"input format: auto, mailchimp, csv or ndjson (default: auto, or csv with --map)")
	f.add(flags)
	flags.StringArrayVar(&f.columns, "map", nil,
		"map a CSV column to a field, as `field=column`; repeatable")

	flags.BoolVar(&f.dryRun, "dry-run", false,
		"show which answers the import or --undo would change, without writing")
	flags.BoolVar(&f.strict, "strict", false,
		"exit with code 4 if an event uses a name that no policy defines; always on for blocking "+
			"events")
	flags.BoolVar(&f.follow, "follow", false,
		"stream events from standard input, and print each position once it is recorded")
	flags.StringVar(&f.undo, "undo", "",
		"undo the import with this `number`, keeping events that were also recorded elsewhere")
	return cmd
}

func requireFiles(_ *cobra.Command, args []string) error {
	if len(args) == 0 {
		return cli.UsageErrorf("missing FILE argument: specify a file, or - for standard input")
	}
	return nil
}

// setOptions validates the flags, and sets the options that depend on several of them.
func (f *importFlags) setOptions(stdin io.Reader) error {
	err := f.resolve()
	if err != nil {
		return err
	}

	options := &f.options
	options.Stdin = stdin
	options.Unmarked = true
	options.KeepsOptOuts = true

	options.Format = lists.Auto
	if len(f.columns) > 0 {
		options.Format = lists.CSV
		options.Columns = map[string]string{}
	}
	if f.format != "" {
		if options.Format, err = lists.ParseFormat(f.format); err != nil {
			return cli.UsageErrorf("invalid --format: %w", err)
		}
	}

	return f.mapColumns()
}

// mapColumns adds the values of --map to the options.
func (f *importFlags) mapColumns() error {
	for _, mapping := range f.columns {
		field, column, ok := strings.Cut(mapping, "=")
		if !ok || column == "" {
			return cli.UsageErrorf("invalid --map %q: expected field=column", mapping)
		}
		if !slices.Contains(lists.Fields(), field) {
			return cli.UsageErrorf("invalid --map %q: unknown field %s: choose %s", mapping, field,
				strings.Join(lists.Fields(), ", "))
		}
		if _, twice := f.options.Columns[field]; twice {
			return cli.UsageErrorf("invalid --map %q: the field is already mapped", mapping)
		}
		f.options.Columns[field] = column
	}
	return nil
}

// importLists runs the import, once for each id column that the user selects.
func importLists(ctx context.Context, c *cli.Context, f *importFlags, paths []string) error {
	if err := f.setOptions(c.Stdin); err != nil {
		return err
	}
	f.readsSeveral = true
	err := importList(ctx, c, f, paths)
	for len(f.otherContacts) > 0 && !errors.Is(err, errUnanswered) {
		column := f.otherContacts[0]
		f.options.Column, f.otherContacts = column, f.otherContacts[1:]
		c.Messagef("\nImporting the list again for column %s:", cli.OneLine(column))
		next := importList(ctx, c, f, paths)
		if errors.Is(next, errUnanswered) {
			return errors.Join(err, fmt.Errorf("prompts were left unanswered, so nothing was "+
				"recorded from column %s: run the command again with --column %[1]q", column))
		}
		if err == nil || next != nil && next.Error() != err.Error() {
			err = errors.Join(err, next)
		}
	}
	return err
}

func importList(ctx context.Context, c *cli.Context, f *importFlags, paths []string) error {
	return withList(ctx, c, &f.listFlags, paths,
		func(server *client.Client, list *lists.Reader) error {
			use := listaudit.ColumnUse{Server: server, IsLasting: true}
			if err := f.confirmColumn(ctx, c, list, use); err != nil {
				return err
			}
			if table := list.Unclear(); table != nil {
				return unclearTableError(table, list, f)
			}

			if facts := f.options.UndatedFacts(); len(facts) > 0 {
				c.Messagef("warning: missing timestamp for %s, so only the opt-outs in those "+
					"rows are used: add --map facts_at=COLUMN or --at", strings.Join(facts, ", "))
			}
			i := &importRun{
				cli:             c,
				flags:           f,
				list:            list,
				failOnQuestions: f.options.Format == lists.Auto,
				progress:        c.NewProgress(),
				out: ImportOutput{
					Rejects: []rejectOutput{},
					Lists:   fileOutputs(list),
					LeftOut: list.SkippedFiles(),
				},
			}
			err := i.run(ctx, server)
			if unread := unreadError(list); unread != nil {
				// An exit code without a message, such as that of an unknown name, must not hide
				// this error.
				c.Messagef("consentd: %v", unread)
				return cmp.Or(err, cli.SilentExit(cli.ExitFailed))
			}
			return err
		})
}

// unreadError returns an error that names the first files that a list couldn't read, or nil.
func unreadError(list *lists.Reader) error {
	unread := list.Unread()
	if len(unread) == 0 {
		return nil
	}
	return fmt.Errorf("only opt-outs were imported, because %s may withdraw the consents:\n%w",
		wording.CountOf(len(unread), "unread file"),
		errors.Join(unread[:min(len(unread), maxShownFiles)]...))
}

// undoImport undoes an import. Given the original list and flags, it also prints the ids of people
// whose later events remain. The server can't, because it stores only pseudonyms.
func undoImport(ctx context.Context, c *cli.Context, f *importFlags, paths []string) error {
	number, err := undo.ParseNumber(f.undo)
	if err != nil {
		return err
	}
	if f.dryRun {
		return undo.Preview(ctx, c, number)
	}

	// Open the list before the undo, so that a wrong file name changes nothing.
	var list *lists.Reader
	if len(paths) > 0 {
		if err := f.setOptions(c.Stdin); err != nil {
			return err
		}
		if err := f.loadAnswers(paths); err != nil {
			return err
		}

		if list, err = lists.Open(paths, f.options); err != nil {
			return withMissingFlag(err)
		}
		defer list.Close() //nolint:errcheck // read-only
	}

	return undo.Run(ctx, c, number, func(rows []uint64) ([]importer.LaterRow, error) {
		return importer.LaterRows(list, rows)
	})
}
