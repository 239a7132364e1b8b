package listcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/listaudit"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/tableflags"
	"github.com/consentd/consentd/internal/lib/atomicfile"
	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/spf13/cobra"
)

type auditFlags struct {
	cli.CheckFlags
	listFlags
	format string
	out    string
	only   string
	guard  cli.AudienceGuard
}

// NewAuditCommand returns the audit command.
func NewAuditCommand(c *cli.Context) *cobra.Command {
	var f auditFlags
	cmd := &cobra.Command{
		Use:   "audit FILE ...",
		Short: "Check who on an existing mailing list may still be contacted",
		Long: `Check which addresses on existing mailing lists may still be contacted. For each
denied address, audit reports the reason and a remedy: attach the proof, record the sale, use
another channel, or don't contact. It records nothing.

A FILE may be CSV, JSON Lines or a workbook, or a directory of them. Gzip is detected.

Opt-outs in the list apply in addition to the recorded events. With --format auto, consents in the
list also apply, so you can audit a list before importing it. An opt-out applies even if it repeats
an earlier import or a retracted event, because it may be new. Add --old-opt-outs for a full export.

Use --out to write the list as CSV, with the added columns decision, reason, basis, obligations,
failed_conditions, remedy and advice. Contact only the rows whose decision is ALLOW, or use --only
allow to write just those rows. If the permission is for messages or calls, --only allow writes
each person once; otherwise it writes every allowed row. Rows from JSON stay JSON Lines with --only
allow if the name of --out ends in .jsonl, .ndjson or .json.

Cells that a spreadsheet would evaluate as formulas are escaped with an apostrophe. An id is escaped
only if it could call a function.

A legitimate interest also allows ids whose format differs from the records, such as hashes. So
audit fails if 100 or more people are allowed without a consent, the records deny nobody, and the
tenant has records, but none for a sample of up to 1,000 of the ids or their aliases. Add --new-ids
if the format is right.

If people have several ids, pass the alias columns with --also-column. An opt-out under any of a
person's ids applies. A cell may list several aliases, as in "a,b", {a,b} or a JSON array.`,
		Example: `  consentd audit subscribers.csv --permission newsletter/email --format auto --out audited.csv
  consentd audit subscribers.csv --permission newsletter/email --format auto --only allow --out allowed.csv
  consentd audit customers.csv --permission newsletter/post --column Mail -o json`,
		Args: requireFiles,
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			defer cli.SetMinHeap(cli.MinHeapGrowth)()
			if err := f.setOptions(); err != nil {
				return err
			}
			f.options.Stdin = c.Stdin

			ctx := cmd.Context()
			return withList(ctx, c, &f.listFlags, args,
				func(server *client.Client, list *lists.Reader) error {
					return runAudit(ctx, c, &f, server, list)
				})
		}),
	}

	flags := cmd.Flags()
	f.add(flags)
	tableflags.AddAliases(flags, &f.options.FurtherColumns)
	flags.StringVar(&f.format, "format", "",
		"auto or mailchimp to also use the list's consents, or csv to use only recorded events "+
			"(default: recorded events and the list's opt-outs)")
	flags.StringVar(&f.out, "out", "", "output `FILE`, or - for standard output")
	flags.StringVar(&f.only, "only", "",
		"set to allow to write only the rows that may be contacted, with their original columns")
	f.guard.AddFlag(flags)

	cobra.CheckErr(cmd.MarkFlagRequired("permission"))
	f.AddSimilarGoods(cmd)
	return cmd
}

// setOptions validates the flags, and sets the options that depend on several of them.
func (f *auditFlags) setOptions() error {
	if f.only != "" && !strings.EqualFold(f.only, "allow") {
		return cli.UsageErrorf("invalid --only %q: must be allow", f.only)
	}
	if f.only != "" && f.out == "" {
		return cli.UsageErrorf("--only requires an output file: add --out FILE.csv")
	}
	if err := cli.ValidateTextOutput(f.out); err != nil {
		return err
	}

	options := &f.options
	if f.format == "" {
		options.Format = lists.Auto
		options.DenialsOnly = true
	} else {
		format, err := lists.ParseFormat(f.format)
		if err != nil || format == lists.NDJSON {
			return cli.UsageErrorf("invalid --format %q: choose auto, mailchimp or csv", f.format)
		}
		options.Format = format
		options.SubjectsOnly = format == lists.CSV
	}

	ignoresConsents := options.DenialsOnly || options.SubjectsOnly
	if flag := givenConsentFlag(options); flag != "" && ignoresConsents {
		return cli.UsageErrorf("--%s requires --format auto, which makes audit evaluate the "+
			"list's consents", flag)
	}
	if options.SubjectsOnly && (options.AllRows != 0 || len(options.ListRows) > 0) {
		return cli.UsageErrorf("--all-rows can't be combined with --format csv, which uses only " +
			"recorded events: omit --format")
	}

	if err := f.resolve(); err != nil {
		return err
	}

	// An import fails if the zone matters. An audit records nothing, so it can simply deny.
	if options.NewOptOuts && f.times.AssumesUTC(f.at) {
		options.AtLatest = f.times.LatestAnywhere(f.at)
	}
	return nil
}

func (f *auditFlags) outExtension() string { return strings.ToLower(filepath.Ext(f.out)) }

// givenConsentFlag returns the name of the first consent-related flag that is set, or "".
func givenConsentFlag(options *lists.Options) string {
	switch {
	case options.NoticeVersion != 0:
		return "notice-version"
	case options.Method != 0 && !options.IsBought():
		return "method"
	case options.Source != "":
		return "source"
	case options.Proof != "":
		return "proof"
	case options.NewConsents:
		return "new-consents"
	case options.Confirmed:
		return "confirmed"
	case options.AllRows == consentv1.EventKind_EVENT_KIND_GRANTED:
		return "all-rows granted"
	}
	return ""
}

// outName returns the output's display name.
func (f *auditFlags) outName() string {
	if f.out == "-" {
		return "the output"
	}
	return f.out
}

// runAudit evaluates all rows, writes the annotated list and prints the summary.
func runAudit(
	ctx context.Context, c *cli.Context, f *auditFlags, server *client.Client, list *lists.Reader,
) error {
	if mixesPurposes(list) {
		return fmt.Errorf("%w: keep only the rows for %s, or add --format csv to use only "+
			"recorded events", list.Unclear(), f.options.Permission)
	}

	question := client.Segment{SimilarGoods: f.SimilarGoods}
	use := listaudit.ColumnUse{Server: server, Question: question}
	if err := f.confirmColumn(ctx, c, list, use); err != nil {
		return err
	}
	c.ReportUnusedIDs(list.UnusedIDColumns())

	// If the list goes to standard output, the summary goes to standard error.
	to := c.Stdout
	if f.out == "-" {
		c.Stdout = c.Stderr
		to = f.guard.Hold(to)
		defer f.guard.Close()
	}

	progress := c.NewProgress()
	progress.Wait("grouping rows by person")
	auditor, err := listaudit.New(server, list, listaudit.Options{
		Permission:   f.options.Permission,
		SimilarGoods: f.SimilarGoods,
		RecordsOnly:  f.options.SubjectsOnly,
		OldOptOuts:   f.oldOptOuts,
		Detailed:     f.out != "" && f.only == "",
		EveryRow:     f.only != "" && list.IsDataTable(),
	})
	progress.Clear()
	if err != nil {
		return err
	}

	// Initialize ByReason, so that an empty list prints {} instead of null.
	out := AuditOutput{Summary: listaudit.Summary{ByReason: map[string]int{}}}
	if usesConsents := !f.options.SubjectsOnly && !f.options.DenialsOnly; usesConsents {
		out.Lists = fileOutputs(list)
		out.LeftOut = list.SkippedFiles()
		if err := showFiles(c, out.Lists, list, true); err != nil {
			return err
		}
	}

	var file *atomicfile.File
	if f.out != "" && f.out != "-" {
		if file, err = cli.CreateAtomic(f.out, list.Paths()...); err != nil {
			return err
		}
		defer file.Discard()
		to = file
	}
	writer, err := f.newWriter(to, list)
	if err != nil {
		return err
	}

	run := &auditRun{flags: f, progress: progress, writer: writer, out: &out}
	err = auditor.Run(ctx, run.add)
	progress.Clear()
	if err != nil {
		return err
	}

	allowsEverybody := func() (bool, error) { return run.presumed.IsEverybody(), nil }
	if err := f.guard.Check(ctx, c, server, allowsEverybody); err != nil {
		return err
	}

	if writer != nil {
		if err := writer.Flush(); err != nil {
			return err
		}
	}
	if file != nil {
		if err := file.Commit(); err != nil {
			return err
		}
	}

	tableflags.ReportWarnings(c, list.Warnings())
	return reportAudit(c, f, list, &out, run.notes)
}

// newWriter returns the writer for --out, or nil if the flag isn't set.
func (f *auditFlags) newWriter(to io.Writer, list *lists.Reader) (*listaudit.Writer, error) {
	switch {
	case f.only != "" && slices.Contains([]string{".jsonl", ".ndjson", ".json"}, f.outExtension()):
		return listaudit.NewAllowedWriter(textfile.JSONLinesFile{Writer: to}, list)
	case f.only != "":
		return listaudit.NewAllowedWriter(to, list)
	case f.out != "":
		return listaudit.NewWriter(to, list)
	}
	return nil, nil // a nil writer is valid
}

// auditRun processes the evaluated rows of an audit.
type auditRun struct {
	flags    *auditFlags
	progress *cli.Progress
	writer   *listaudit.Writer // nil without --out
	out      *AuditOutput
	notes    auditNotes
	presumed listaudit.Presumed

	sharedIDs listaudit.SharedIDs
}

// add counts a row, reports it if it was rejected or only partly used, and writes it to the output.
func (r *auditRun) add(row *listaudit.Row, done, total int64) error {
	r.out.Add(row)
	if len(row.Ignored) > 0 {
		r.notes.ignored++
	}

	switch {
	case row.Rejected == nil:
		r.presumed.Add(row)
		r.flags.guard.IDs.Add(row.Subject)
		for _, alias := range row.AlsoKnownAs {
			r.flags.guard.Aliases.Add(alias)
		}
		if row.LeftOut != nil {
			r.progress.Messagef("%s", partialText(row.Row))
		}
	case r.sharedIDs.IsRepeat(row.Subject, row.Rejected):
		// The id's first row was reported.
	case rowReason(row.Rejected) != leftOut:
		withSameQuestion := r.notes.open.add(row.Row, row.Rejected, r.flags.answers)
		if withSameQuestion <= maxShownRows {
			r.progress.Messagef("%s:%d: rejected: %s", row.File, row.Line, row.Rejected)
		}
	}
	r.progress.Show(uint64(r.out.Rows), done, total)

	if r.writer == nil {
		return nil
	}
	if r.presumed.HasDenial() {
		if err := r.flags.guard.Release(); err != nil {
			return err
		}
	}

	err := r.writer.Write(row)
	if errors.Is(err, lists.ErrUnsplit) {
		r.notes.unsplit++
		return nil
	}
	return err
}

// AuditOutput is the output of audit.
type AuditOutput struct {
	listaudit.Summary

	// These fields are as in ImportOutput. They are set only if the audit reads consents from the
	// list itself.
	Lists   []fileOutput `json:"lists,omitempty"`
	LeftOut []string     `json:"left_out,omitempty"`
}

// auditNotes collects the input problems to report after the summary.
type auditNotes struct {
	open    questions
	unsplit int // malformed rows omitted from the output
	ignored int // rows with lists.Row.Ignored
}

func (out *AuditOutput) table(w io.Writer) {
	fmt.Fprintf(w, "rows:\t%d\nallowed:\t%d\ndenied:\t%d\nrejected:\t%d\nduplicates:\t%d\n",
		out.Rows, out.Allowed, out.Denied, out.Rejected, out.Duplicates)
	if len(out.ByReason) == 0 {
		return
	}
	fmt.Fprintln(w, "\nREASON\tDECISION\tROWS\tWHAT TO DO")
	for _, name := range cli.ByCount(out.ByReason) {
		reason := out.Reasons[name]
		fmt.Fprintf(w, "%s\t%s\t%d\t%s\n", name, cli.AllowText(reason.Allowed), out.ByReason[name],
			cli.OrDash(reason.Advice))
	}
}

// proofAdvice holds the hint for each option that supplies missing evidence.
var proofAdvice = map[lists.Option]string{
	lists.OptionNoticeVersion: "add --notice-version N if you know which privacy notice was " +
		"shown. An unknown version is treated as outdated",
	lists.OptionMethod: "add --method METHOD --source SOURCE --proof REFERENCE to supply the " +
		"proof for the whole list",
	lists.OptionConfirmed: "add --confirmed if your mailing tool enforces double opt-in",
}

// reportAudit prints the summary and the next steps.
func reportAudit(
	c *cli.Context, f *auditFlags, list *lists.Reader, out *AuditOutput, notes auditNotes,
) error {
	if err := c.Print(out, out.table); err != nil {
		return err
	}

	var unanswered error
	notes.open.addNotes(list, f.answers)
	if f.options.Format == lists.Auto && (!f.options.DenialsOnly || len(list.Questions()) > 0) {
		unanswered = notes.open.err()
	}
	if unanswered != nil && f.options.DenialsOnly && list.IsDataTable() {
		unanswered = fmt.Errorf("%w\nIf the table itself holds no opt-outs, add --format csv instead",
			unanswered)
	}
	if c.Format != cli.FormatTable {
		return unanswered
	}

	if notes.unsplit > 0 {
		c.Messagef("warning: omitted %s from %s: malformed rows can't be split into columns",
			wording.CountOf(notes.unsplit, "rejected row"), f.outName())
	}
	for _, step := range f.nextSteps(out, notes) {
		c.Messagef("hint: %s", step)
	}
	return unanswered
}

// nextSteps returns the hints after an audit: about the output file, missing evidence, and which
// parts of the list were used.
func (f *auditFlags) nextSteps(out *AuditOutput, notes auditNotes) []string {
	var next []string
	switch {
	case f.only != "":
		next = append(next, fmt.Sprintf("%s has the %s that may be contacted",
			f.outName(), wording.CountOf(out.Allowed, "row")))
	case f.out == "":
		next = append(next,
			"add --out FILE.csv to write the list with a decision and a remedy for each row")
	default:
		next = append(next, fmt.Sprintf("%s has a decision and a remedy for each row. "+
			"Contact only the rows with ALLOW, or add --only allow to filter them", f.outName()))
	}

	for _, missing := range out.MissingProof(f.options) {
		next = append(next, proofAdvice[missing])
	}

	switch {
	case f.options.IsBought():
		next = append(next, boughtText(&f.options, notes.ignored))
	case f.options.DenialsOnly:
		next = append(next, "only recorded events and the list's opt-outs were used. Add "+
			"--format auto to use its consents too, or run 'consentd import' to record them")
	case f.options.SubjectsOnly:
		next = append(next, "only recorded events were used. Run 'consentd import' to record "+
			"the list's consents and opt-outs")
	default:
		next = append(next,
			"run 'consentd import' to record the list's consents and opt-outs")
	}
	return next
}
