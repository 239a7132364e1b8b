// Package importtablecmd implements the import-table command, which migrates a consent table.
package importtablecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/consentd/consentd/cmd/internal/backoffice/consenttable"
	"github.com/consentd/consentd/cmd/internal/backoffice/importer"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/undo"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/lists"
	"github.com/spf13/cobra"
)

// heapGrowth is the minimum heap growth between garbage collections. The live heap is small, so the
// default GOGC would trigger hundreds of collections per second.
const heapGrowth = 16 << 20

// NewCommand returns the import-table command.
func NewCommand(c *cli.Context) *cobra.Command {
	var f flags
	cmd := &cobra.Command{
		Use:   "import-table FILE ...",
		Short: "Migrate a consent table from your database",
		Long: `Import the consents and opt-outs of a database table, using only the columns that you
name. Each FILE is CSV or TSV with a header, JSON Lines, a workbook, or a directory of such files.
Text may be gzipped, and - is standard input.

A yes is recorded as a consent and a no as a withdrawal. NULL records nothing. For a column in
which true is an opt-out, add --value true=no --value false=none. The command stops and asks for
--value if a column's name suggests an opt-out, or if it has empty cells but never a no.

With --updated-at, a yes never overrides an opt-out, because an unrelated change may have updated
its row. Use --chosen-at if the column is the time of the answer, as in a log.

All rows are validated first. If any is invalid, nothing is written and the exit code is 1. Opt-outs
are written before consents, and imports are idempotent, so you can rerun an interrupted import. The
caller needs the roles read and record. If an opt-out equals a retracted event, the other rows are
written and the exit code is 1. If one from a removed permission may be meant for its replacement,
the table is written and the exit code is 4.

An id that may be damaged, such as 1.002, is written as spelled, but its line is reported and the
exit code is 1, also with --dry-run and --compare. If such ids are real, add --literal-ids. A row
whose id is a placeholder, such as undefined, is skipped. If it has an opt-out, the exit code is 1.

--compare writes nothing. It lists where consentd's decisions differ from the table, and then exits
with 3. A no also differs from a denial that shows no opt-out, such as NO_CONSENT. The comparison
can't see people who are missing from the table. It needs the roles check-only and read.

See docs/migrate.md.`,
		Example: `One boolean column per permission:
  consentd import-table users.csv --id user_id --answer analytics,ads_ok=ads \
      --updated-at updated_at --method web_form --source settings --proof exports/1

One row per person and purpose, or a log of changes:
  consentd import-table log.csv --id user_id --purpose purpose --skip terms --answer consent \
      --chosen-at created_at --method web_form --source settings --proof exports/1

The times of the consent and of its withdrawal:
  consentd import-table grants.csv --id user_id --purpose purpose --granted-at granted_at \
      --revoked-at revoked_at --method web_form --source settings --proof exports/1`,
		RunE: c.WrapRun(func(cmd *cobra.Command, paths []string) error {
			defer cli.SetMinHeap(heapGrowth)()

			if cmd.Flags().Changed("undo") {
				return undoImport(cmd, c, &f, paths)
			}
			return importTable(cmd, c, &f, paths)
		}),
	}

	f.add(cmd.Flags())
	cmd.MarkFlagsMutuallyExclusive("compare", "undo")
	return cmd
}

func importTable(cmd *cobra.Command, c *cli.Context, f *flags, paths []string) error {
	ctx := cmd.Context()
	j, err := openJob(cmd, c, f, paths)
	if err != nil {
		return err
	}
	defer j.close()

	if f.compare {
		return j.compare(ctx, len(paths) > 1)
	}
	if err := j.validateSamples(ctx); err != nil {
		return err
	}
	if err := j.warnUnknownIDs(ctx); err != nil {
		return err
	}
	j.out.EarlierImports = j.earlierImports(ctx)

	if f.dryRun {
		if j.out.Overrides, err = j.findOverrides(ctx); err != nil {
			return err
		}
		j.out.Overrides.warn(j.cli)
		err = cmp.Or(ctx.Err(), j.warnExpired(ctx))
	} else {
		j.out.CompareCommand = compareCommand(c.Args)
		err = j.write(ctx)
	}
	if err != nil {
		return err
	}

	j.warnIneffective()
	if err := c.Print(&j.out, j.out.table); err != nil {
		return err
	}
	return errors.Join(
		j.stillRetracted(), j.placeholderIDs(), j.doubtfulIDs(), j.uncoveredOptOuts())
}

// openJob checks the flags against the policy, and reads the table.
func openJob(cmd *cobra.Command, c *cli.Context, f *flags, paths []string) (_ *job, err error) {
	if len(paths) == 0 {
		return nil, cli.UsageErrorf("missing FILE argument: specify a file, or - for standard " +
			"input")
	}
	layout, err := f.parseLayout(cmd.Flags())
	if err != nil {
		return nil, cli.UsageErrorf("%w", err)
	}

	ctx := cmd.Context()
	server, err := c.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			server.Close()
		}
	}()

	pol, err := readPolicy(ctx, c, server)
	if err != nil {
		return nil, err
	}
	pol = c.WithRetired(ctx, pol)
	if err := layout.CheckPermissions(pol); err != nil {
		return nil, cli.UsageErrorf("%w", err)
	}

	in := consenttable.Input{
		Paths:         paths,
		Stdin:         c.Stdin,
		Encoding:      f.encoding,
		ForComparison: f.compare,
	}
	table, err := readTable(ctx, c, in, layout, pol)
	if err != nil {
		return nil, err
	}
	return &job{
		cli:    c,
		server: server,
		policy: pol,
		layout: layout,
		table:  table,
		out:    output{DryRun: f.dryRun, Tenant: c.Tenant(), Contents: table.Contents},
	}, nil
}

func readTable(
	ctx context.Context, c *cli.Context, in consenttable.Input, layout *consenttable.Layout,
	pol *policy.Policy,
) (*consenttable.Table, error) {
	progress := c.NewProgress()
	defer progress.Clear()

	in.Progress = func(rows int, done, total int64) {
		progress.Renew(done, total, func() string { return fmt.Sprintf("read %d rows", rows) })
	}
	table, err := consenttable.Read(ctx, in, layout, pol)
	if err != nil {
		return nil, fmt.Errorf("nothing was written: %w", err)
	}
	for _, warning := range table.Warnings {
		progress.Messagef("consentd: warning: %s", warning)
	}
	return table, nil
}

func readPolicy(
	ctx context.Context, c *cli.Context, server *cli.Connection,
) (*policy.Policy, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()

	tenant := people.Tenant{Client: server.Client, Name: c.NamedTenant()}
	pol, err := tenant.ReadPolicy(ctx, 0)
	if cli.IsDenied(err) {
		c.Messagef("consentd: import-table requires the roles read and record in this tenant, " +
			"or read and check-only with --compare")
	}
	return pol, err
}

// undoImport undoes an import. Given the original files and flags, it also lists the people whose
// later events still apply.
func undoImport(cmd *cobra.Command, c *cli.Context, f *flags, paths []string) error {
	number, err := undo.ParseNumber(f.undo)
	if err != nil {
		return err
	}
	if f.dryRun {
		return undo.Preview(cmd.Context(), c, number)
	}
	if len(paths) == 0 {
		return undo.Run(cmd.Context(), c, number, unnamedRows)
	}

	// Read the table first, so that a wrong file name fails before anything is undone.
	j, err := openJob(cmd, c, f, paths)
	if err != nil {
		return err
	}
	defer j.close()
	return undo.Run(cmd.Context(), c, number, j.nameRows)
}

func unnamedRows(numbers []uint64) ([]importer.LaterRow, error) {
	return importer.LaterRows(nil, numbers)
}

// nameRows resolves the row numbers in an undo response to ids and line numbers.
func (j *job) nameRows(numbers []uint64) ([]importer.LaterRow, error) {
	places, err := j.table.Locate(numbers)
	if err == nil && len(places) < len(numbers) {
		err = errors.New("the files or flags differ from the original import")
	}
	if err != nil {
		rows, _ := unnamedRows(numbers) // reads no input, so it can't fail
		return rows, fmt.Errorf("failed to look up the ids of the listed rows: %w", err)
	}

	rows := make([]importer.LaterRow, len(numbers))
	for i, number := range slices.Sorted(slices.Values(numbers)) {
		place := places[number]
		rows[i] = importer.LaterRow{
			Row:     lists.RowPosition(number),
			Subject: place.ID,
			File:    place.File,
			Line:    place.Line,
		}
	}
	return rows, nil
}
