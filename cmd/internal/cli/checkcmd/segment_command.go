package checkcmd

import (
	"path/filepath"
	"strings"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/tableflags"
	"github.com/consentd/consentd/internal/table"
	"github.com/spf13/cobra"
)

type segmentFlags struct {
	cli.CheckFlags
	in            []string
	out, only     string
	keepColumns   bool
	optOutTimes   bool
	deletions     bool
	deleteExpired bool
	guard         cli.AudienceGuard
	options       table.Options
}

// segmentFormat selects the output format.
type segmentFormat uint8

const (
	allowedLines segmentFormat = iota // the allowed ids, one per line
	allowedCSV                        // the allowed ids, as CSV with a header
	decisionsCSV                      // every row with its decision and reason
	allowedRows                       // the allowed rows, in the format of the input
	optOutsCSV                        // the ids that have an opt-out, with its time
	deletionsCSV                      // the ids that have data to delete, with the time up to which
)

func (f *segmentFlags) format() segmentFormat {
	switch {
	case f.deletions:
		return deletionsCSV
	case f.optOutTimes:
		return optOutsCSV
	case f.keepColumns:
		return allowedRows
	case strings.EqualFold(f.only, "all"):
		return decisionsCSV
	case strings.EqualFold(filepath.Ext(f.out), ".csv"):
		return allowedCSV
	}
	return allowedLines
}

// validate returns a usage error if the flags are invalid or contradict each other.
func (f *segmentFlags) validate(c *cli.Context) error {
	if err := f.validateFormat(); err != nil {
		return err
	}
	if err := cli.ValidateTextOutput(f.out); err != nil {
		return err
	}
	if f.keepColumns && f.out == "" && c.Format != cli.FormatTable {
		return cli.UsageErrorf("-o %s prints only the summary, so --keep-columns requires an "+
			"output file: add --out FILE, or omit -o", c.Format)
	}
	if err := f.options.Validate(); err != nil {
		return cli.UsageErrorf("%w", err)
	}
	return nil
}

// validateFormat returns a usage error unless the flags select exactly one output format.
func (f *segmentFlags) validateFormat() error {
	isAll := strings.EqualFold(f.only, "all")
	switch {
	case f.only != "" && !isAll && !strings.EqualFold(f.only, "allow"):
		return cli.UsageErrorf("invalid --only %q: must be allow or all", f.only)
	case f.deleteExpired && !f.deletions:
		return cli.UsageErrorf("--delete-expired requires --deletions")
	case f.deletions && f.optOutTimes:
		return cli.UsageErrorf("--deletions and --opt-out-times write different files: omit one " +
			"of the two flags")
	case f.deletions:
		return f.rejectDecisionFlags("--deletions")
	case f.optOutTimes:
		return f.rejectDecisionFlags("--opt-out-times")
	case f.keepColumns && isAll:
		return cli.UsageErrorf("--keep-columns writes only the allowed rows: omit it or --only all")
	case f.format() == allowedCSV && f.only == "":
		// Neither default is safe, because the file may become a segment or a suppression list.
		return cli.UsageErrorf("choose the rows of %s: add --only allow for the allowed ids, "+
			"--keep-columns for their whole rows, or --only all for every id with its decision",
			cli.OneLine(f.out))
	}
	return nil
}

// rejectDecisionFlags returns a usage error for a flag that applies only to decisions. format is
// the flag of an output without decisions.
func (f *segmentFlags) rejectDecisionFlags(format string) error {
	var flag string
	switch {
	case f.keepColumns:
		flag = "--keep-columns"
	case f.only != "":
		flag = "--only"
	case f.Business:
		flag = "--business"
	case f.SimilarGoods:
		flag = "--similar-goods"
	default:
		return nil
	}
	return cli.UsageErrorf("%s applies to decisions, and %s writes none: omit one of the two "+
		"flags", flag, format)
}

// requirePermission accepts a single argument. Further arguments are usually input files.
func requirePermission(cmd *cobra.Command, args []string) error {
	message := "expected one permission, such as newsletter/email"
	if len(args) > 1 {
		message += ": pass each input file with its own --in FILE"
	}
	return cli.ExactArgs(1, message)(cmd, args)
}

// warnOfJSONName warns if plain ids or CSV are written to a file whose name suggests JSON.
func (f *segmentFlags) warnOfJSONName(c *cli.Context) {
	if f.keepColumns {
		return
	}

	contents := "one plain id per line, not JSON. Name it .txt, or add --keep-columns to filter " +
		"JSON Lines"
	if f.format() != allowedLines {
		contents = "CSV, not JSON. Name it .csv"
	}

	switch strings.ToLower(filepath.Ext(f.out)) {
	case ".json", ".jsonl", ".ndjson":
		c.Messagef("warning: %s will contain %s", cli.OneLine(f.out), contents)
	}
}

// unknownIDsHelp is the paragraph about --new-ids in the help of segment and watch.
const unknownIDsHelp = `A wrong column or id format makes every person unknown, and a legitimate
interest allows unknown people. So the command fails if 100 or more ids are all allowed, and the
tenant has records, but none for a sample of up to 1,000 of the ids or their aliases. Add --new-ids
if the format is right.`

// segmentHelp is the long help of the segment command.
const segmentHelp = `Filter a segment by checking one permission for each id. The input has one id
per line, or is CSV, JSON Lines or a workbook whose id column is named by --column. Text may be
gzipped. --in takes a file or a directory, and can be repeated.

By default, the allowed ids are written, one per line. If the name of --out ends in .csv, choose the
contents with one of these flags:

  --only allow    the allowed ids, under the header "subject"
  --only all      the id, decision and reason of every input row, in input order, including the
                  denied people. Unusable rows get the decision REJECTED
  --keep-columns  the allowed rows, whole and in input order

With --keep-columns, CSV stays CSV and JSON Lines stays JSON Lines, whatever the name of --out. All
input files must have the same format and header. In CSV, ids and other cells that a spreadsheet
would evaluate as formulas are escaped with an apostrophe, and a warning counts them.

A failed run leaves --out unchanged, except as described for --deletions. A run succeeds even if
everybody is denied or every id is empty, so check the output for rows. If the input has ids but no
row is usable, the command fails, except with --only all.

A file of zero bytes suggests a failed export. If the output lists only allowed people, the command
writes no ids, and warns. With any other output, it fails. An archive or workbook of zero bytes
always fails, and so does empty standard input.

` + unknownIDsHelp + `

With -o json or -o yaml, standard output has only the summary, and the rows or ids go to --out.

If people have several ids, pass the alias columns with --also-column. An opt-out under any of a
person's ids applies. A cell may list several aliases, as in "a,b", {a,b} or a JSON array.

With --deletions, the output is CSV with the columns subject, delete_up_to and reason. It has the
ids and aliases that have data to delete: whatever is from that time or earlier. The year 9999 means
all of it. Restricted people are omitted, and so is data that a contract or a law requires. Each
cell is taken as one id, so repeat the row for each alias. If a person has an unreadable id, an
alias cell that may be a list, or over 1,000 aliases, the command writes the other answers, and then
exits with 1.

With --opt-out-times, the output is CSV with the columns subject and opted_out_at. It has the ids
that have ever opted out or been erased, with the latest such time in UTC. A later consent doesn't
clear that time, so use it to keep older data out of training. It ignores restrictions, so use
--deletions to delete data. A repeated id is written again. With --also-column, each id and alias is
written once, with the latest time among the ids that share a row with it. The valid ids of an
unusable row are still looked up.

Both flags spell ids as in the input, and write a padded id without its padding too.`

// NewSegmentCommand returns the segment command.
func NewSegmentCommand(c *cli.Context) *cobra.Command {
	f := segmentFlags{options: table.Options{
		Stdin: c.Stdin,
	}}

	cmd := &cobra.Command{
		Use:   "segment PERMISSION",
		Short: "Filter a segment by one permission",
		Long:  segmentHelp,
		Example: `  consentd segment recommendations/web --in ids.txt --out allowed.txt
  consentd segment recommendations/web --in users.csv --column user_id --keep-columns --out kept.csv
  consentd segment recommendations/web --in users.csv --column user_id --only all --out decided.csv
  consentd segment recommendations/web --in export/ --column user_id --only allow --out allowed.csv
  consentd segment recommendations/web --in users.csv --column user_id --also-column email
  consentd segment recommendations/web --in logins.csv --column id --also-column cookie --deletions
  consentd segment recommendations/web --in ids.txt --opt-out-times --out opt-outs.csv
  consentd segment recommendations/web --in ratings.dat --column 1 --delimiter ::`,
		Args: requirePermission,
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			return checkSegment(cmd.Context(), c, &f, args[0])
		}),
	}

	cmd.Flags().StringArrayVar(&f.in, "in", nil,
		"input `FILE` or directory, or - for standard input; repeatable")
	tableflags.Add(cmd.Flags(), &f.options)
	cmd.Flags().StringVar(&f.out, "out", "", "output `FILE`, or - for standard output")
	cmd.Flags().StringVar(&f.only, "only", "",
		"`ROWS` to write: allow for the allowed ids, or all for every id with its decision, as CSV")
	cmd.Flags().BoolVar(&f.keepColumns, "keep-columns", false,
		"write the allowed rows with all their columns, in the format of the input")
	cmd.Flags().BoolVar(&f.optOutTimes, "opt-out-times", false,
		"write the time of each id's latest opt-out as CSV, to filter training data")
	cmd.Flags().BoolVar(&f.deletions, "deletions", false,
		"write which of each id's data to delete as CSV, instead of decisions")
	cmd.Flags().BoolVar(&f.deleteExpired, "delete-expired", false,
		"with --deletions, also delete all data of an id whose consent has expired")
	f.guard.AddFlag(cmd.Flags())
	cobra.CheckErr(cmd.MarkFlagRequired("in"))

	f.AddConsistency(cmd)
	f.AddSubject(cmd)
	return cmd
}

// isAudience reports whether the output has decisions, instead of deletions or opt-out times.
func (f *segmentFlags) isAudience() bool { return !f.deletions && !f.optOutTimes }
