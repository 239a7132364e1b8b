package recordcmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/tableflags"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/table"
	"github.com/consentd/consentd/internal/table/rowerr"
	"github.com/spf13/cobra"
)

// Export formats.
const (
	exportHTML = "html"
	exportJSON = "json"
)

const idsUsage = "`FILE` of ids, one per line or in a CSV column, or - for standard input; " +
	"repeatable"

// exportFlags are the flags of subject export.
type exportFlags struct {
	cli.CheckFlags
	also     []string
	format   string
	language string
	zone     timeflag.Timezone

	ids     []string // paths from --ids
	options table.Options
	skip    int
}

func newSubjectExportCommand(c *cli.Context) *cobra.Command {
	f := &exportFlags{
		language: "en",
		options: table.Options{
			Stdin:          c.Stdin,
			LiteralAliases: true, // an export discloses the records of the aliases
		},
	}
	cmd := &cobra.Command{
		Use:   "export SUBJECT",
		Short: "Export a person's data for a data subject request (DSAR) or a migration",
		Long: `Export the data that is stored about a person. The HTML format answers a data
subject request (DSAR, Art. 15 and 20 GDPR), and names neither callers nor authors.

The JSON format can be loaded into another tenant or cluster with 'consentd import'. It includes
the opt-outs of linked ids and aliases, so that nobody who is denied here is allowed after the
import.

Use --also to pass the person's aliases. To export many people, use --ids, which writes one line
of JSON per person.`,
		Example: `  consentd subject export anna@example.com --also customer-1001 > anna.html
  consentd subject export anna@example.com --language de --timezone Europe/Berlin > anna.html
  consentd subject export anna@example.com -o json > anna.json
  consentd subject export --ids customers.csv --column email > people.ndjson`,
		Args: cobra.ArbitraryArgs,
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			if err := f.check(cmd, args); err != nil {
				return err
			}
			if len(f.ids) > 0 {
				return exportPeople(cmd.Context(), c, f)
			}
			return exportPerson(cmd.Context(), c, f, append(args, f.also...))
		}),
	}
	flags := cmd.Flags()
	flags.StringArrayVar(&f.also, "also", nil, "alias `ID` of the person; repeatable")
	flags.FuncP("output", "o", "output `format`: html or json (default html; json with --ids)",
		func(name string) error {
			switch name {
			case exportHTML, exportJSON:
				f.format = name
			// Ignore "table": it is the CLI's default format, which a config file may set.
			case string(cli.FormatTable):
			default:
				return fmt.Errorf("choose %s or %s", exportHTML, exportJSON)
			}
			return nil
		})
	flags.StringVar(&f.language, "language", f.language,
		"`language` of the HTML export: "+strings.Join(people.Languages(), " or "))
	flags.Func("timezone", "time `zone` of the HTML export, such as Europe/Berlin (default: UTC)",
		f.zone.Set)
	flags.StringArrayVar(&f.ids, "ids", nil, idsUsage)
	flags.StringVar(&f.options.Column, "column", "",
		"id `COLUMN` of --ids; required if it has several")
	tableflags.AddEncoding(flags, &f.options.Encoding)
	flags.StringArrayVar(&f.options.Aliases, "also-column", nil,
		"CSV `COLUMN` with aliases (other ids of the same person); repeatable")
	flags.StringVar(&f.options.Country, "country", "",
		"default country for phone numbers in --also-column, such as DE")
	flags.IntVar(&f.skip, "skip", 0, "`number` of rows in --ids to skip, to resume an export")
	f.AddConsistency(cmd)
	return cmd
}

// check rejects conflicting arguments.
func (f *exportFlags) check(cmd *cobra.Command, args []string) error {
	switch {
	case !slices.Contains(people.Languages(), f.language):
		return cli.UsageErrorf("invalid --language %q: choose %s", f.language,
			strings.Join(people.Languages(), " or "))
	case len(f.ids) == 0 && (len(f.options.Aliases)+f.skip > 0 || f.options.Column != ""):
		return cli.UsageErrorf("--column, --also-column and --skip require --ids")
	case len(f.ids) == 0:
		if err := oneSubject(cmd, args); err != nil {
			return err
		}
		return cli.CheckFurtherIDs(f.also)
	case len(args)+len(f.also) > 0:
		return cli.UsageErrorf("--ids can't be combined with SUBJECT or --also")
	case f.format == exportHTML:
		return cli.UsageErrorf("-o html supports only one person: use -o json with --ids, or " +
			"export each person with 'consentd subject export ID -o html'")
	case f.skip < 0:
		return cli.UsageErrorf("invalid --skip %d: must not be negative", f.skip)
	}
	return nil
}

// exportPerson writes one person's stored data.
func exportPerson(ctx context.Context, c *cli.Context, f *exportFlags, ids []string) error {
	server, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer server.Close()
	tenant := timeflag.PeopleOf(c, server)
	tenant.Consistency = f.Consistency()
	tenant.Zone = f.zone.Location
	file, err := tenant.Read(ctx, ids...)
	if err != nil {
		return err
	}
	out := bufio.NewWriter(c.Stdout)
	if f.format == exportJSON {
		err = file.JSON(out)
	} else {
		err = file.HTML(out, f.language)
	}
	if err != nil {
		return err
	}
	for _, id := range file.Unknown() {
		c.Messagef("consentd: no record found for %s: check the id", id)
	}
	if f.format != exportJSON && file.LacksTexts() {
		c.Messagef("consentd: the export is incomplete: the policy is missing recipients, " +
			"storage_period or origin. Complete the export manually")
	}
	if n := file.MarkedUses(); n > 0 && f.format != exportJSON {
		c.Messagef("consentd: the export marks %s as not allowed or unclear",
			wording.CountOf(n, "use"))
	}
	if file.MayHaveOtherIDs() {
		c.Messagef("consentd: the person may have other linked ids, of which only blocking " +
			"events were exported. To include all events, pass each id with --also")
	}
	return out.Flush()
}

// exportPeople writes one document per person in a list. Invalid rows are reported and skipped.
func exportPeople(ctx context.Context, c *cli.Context, f *exportFlags) error {
	list, err := table.Open(f.ids, f.options)
	if err != nil {
		return adviseColumn(err)
	}
	defer list.Close() //nolint:errcheck // read-only
	tableflags.ReportWarnings(c, list.Notices())
	c.ReportUnusedIDs(list.UnusedIDColumns())

	server, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer server.Close()
	tenant := timeflag.PeopleOf(c, server)
	tenant.Consistency = f.Consistency()

	progress := c.NewProgress()
	rows := f.skip
	var exported, unknown, failed int
	for row, document := range people.ReadAll(ctx, tenant, exportRows(list, f.skip)) {
		fault := cmp.Or(row.Err, document.Err)
		isRowError := row.Err != nil || errors.Is(fault, client.ErrInvalid)
		switch {
		case row.listErr != nil:
			err = row.listErr
		case fault == nil:
			if _, err = c.Stdout.Write(document.Text); err != nil {
				err = fmt.Errorf("failed to write to standard output: %w: delete the last line if "+
					"it is incomplete", err)
				break
			}
			exported++
			if document.IsEmpty {
				unknown++
			}
		case !isRowError:
			err = fault
		default:
			text, _ := c.ErrorText(fault)
			progress.Messagef("%s:%d: %s", row.File, row.Line, text)
			failed++
		}
		if err != nil {
			break
		}
		rows++
		progress.Show(uint64(rows), row.done, row.total)
	}
	progress.Clear()
	if err == nil && ctx.Err() == nil { // the reader goroutine has finished
		c.ReportHashes(list.HashedColumns())
	}

	err = cmp.Or(err, ctx.Err())
	if err != nil {
		c.Messagef("consentd: exported %s, up to row %d of the list. To resume, "+
			"add --skip %[2]d, and append the output (>>)",
			wording.CountOf(exported, "id"), rows)
		return err
	}

	c.Messagef("consentd: exported %s", wording.CountOf(exported, "id"))
	if unknown > 0 {
		c.Messagef("consentd: no record found for %d of the exported ids: check --column and "+
			"--tenant", unknown)
	}
	if failed > 0 {
		return fmt.Errorf("failed to export %s", wording.CountOf(failed, "row"))
	}
	return nil
}

// exportRow is an input row and the read progress at that row.
type exportRow struct {
	table.Row
	listErr     error // fatal read error
	done, total int64
}

// exportRows yields the list's rows with their ids, starting at row index skip. An invalid row has
// no ids.
func exportRows(list *table.Reader, skip int) iter.Seq2[exportRow, []string] {
	return func(yield func(exportRow, []string) bool) {
		for n := 0; ; n++ {
			row, err := list.Next()
			if errors.Is(err, io.EOF) {
				return
			}
			if err != nil {
				yield(exportRow{listErr: err}, nil)
				return
			}
			if n < skip {
				continue
			}

			read := exportRow{Row: row}
			read.done, read.total = list.Progress()
			var ids []string
			if row.Err == nil {
				ids = append([]string{row.Subject}, row.AlsoKnownAs...)
			}
			if !yield(read, ids) {
				return
			}
		}
	}
}

// adviseColumn adds the remedy to the error for a table with several columns.
func adviseColumn(err error) error {
	why, found := errors.AsType[*rowerr.Error](err)
	if found && why.Missing() == rowerr.OptionColumn {
		return fmt.Errorf("%w: rerun the command with --column NAME, or the column's position", err)
	}
	return err
}
