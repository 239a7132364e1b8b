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
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/api/answerdiff"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/status"
)

const maxListed = 100 // maximum length of ImportOutput.Rejects and ImportOutput.Questions

// ImportOutput is the output of import.
type ImportOutput struct {
	importer.Counts

	Rejects   []rejectOutput           `json:"rejects"`
	Uncovered []importer.UncoveredName `json:"uncovered,omitempty"`
	Lists     []fileOutput             `json:"lists,omitempty"`
	LeftOut   []string                 `json:"left_out,omitempty"` // files that contain no list

	importer.Contents

	Questions questions `json:"questions,omitempty"`
	// Changes lists the decisions that would change. It is set only for dry runs.
	Changes *importer.Changes `json:"changes,omitempty"`
	// IgnoredOptOuts is set if undated opt-outs had no effect, and may leave a person allowed.
	IgnoredOptOuts *importer.IgnoredOptOuts `json:"ignored_opt_outs,omitempty"`

	// MissedPhones is the number of rows whose opt-out lacks a readable phone number.
	MissedPhones int   `json:"missed_phones,omitempty"`
	missedPhone  error // error for the first unreadable phone number
	// WithoutSaleDay is the number of rows with an undated sale.
	WithoutSaleDay int `json:"without_sale_day,omitempty"`

	isRestored       bool   // a backup was restored during the import
	firstLost        string // file:line of the first lost opt-out
	firstMissedPhone string // file:line of missedPhone
}

// lostOptOuts returns an error if any opt-out may not have been recorded.
func (out *ImportOutput) lostOptOuts() error {
	if out.LostOptOuts == 0 {
		return nil
	}
	return fmt.Errorf("%s may have an opt-out that isn't recorded (first at %s): correct the "+
		"reported rows, and import the list again. A birth date or a link counts as an opt-out",
		wording.CountOf(out.LostOptOuts, "row"), out.firstLost)
}

// ignoredOptOuts returns an error for each cause that left an opt-out without effect.
func (i *importRun) ignoredOptOuts() error {
	out := &i.out
	var causes []error
	if i.flags.options.MayUsePhones() {
		causes = append(causes, i.missedPhones())
	}
	if out.StillRetracted > 0 {
		causes = append(causes, fmt.Errorf("the opt-out in %s stays retracted: run the command "+
			"shown for each real opt-out, and remove the other rows",
			wording.CountOf(out.StillRetracted, "row")))
	}
	if found := out.IgnoredOptOuts; found != nil && !i.flags.oldOptOuts {
		causes = append(causes, fmt.Errorf("the undated opt-out in %s has no effect, and may be "+
			"new: add its time, or add --old-opt-outs if the list is a full export",
			wording.CountOf(found.Allowed+found.Unchecked, "row")))
	}

	// In a zone west of UTC, these opt-outs may be later than the consents that supersede them.
	mayBeMisdated := i.flags.options.NewOptOuts && i.flags.times.AssumesUTC(i.flags.at)
	if mayBeMisdated && out.Superseded > 0 {
		causes = append(causes, fmt.Errorf("newer events supersede %s, but --at has no time zone, "+
			"and was read as UTC: add --timezone, and import the list again",
			wording.CountOf(out.Superseded, "row")))
	}
	return errors.Join(causes...)
}

// missedPhones returns an error if an opt-out also applies to a phone number that can't be read.
func (i *importRun) missedPhones() error {
	out := &i.out
	if out.MissedPhones == 0 || i.flags.options.IgnoreBought {
		return nil
	}
	return fmt.Errorf("opt-out not recorded for the phone number in %s (first at %s): %w",
		wording.CountOf(out.MissedPhones, "row"), out.firstMissedPhone,
		withMissingFlag(out.missedPhone))
}

// rejectOutput describes a rejected row.
type rejectOutput struct {
	File    string `json:"file"`
	Line    int    `json:"line"`
	Reason  string `json:"reason"`
	Message string `json:"message"`
}

// importRun imports a list, and reports the results.
type importRun struct {
	cli             *cli.Context
	flags           *importFlags
	list            *lists.Reader
	failOnQuestions bool // fail if a consent is skipped because of a missing flag
	progress        *cli.Progress
	out             ImportOutput
	proofGaps       proofGaps
	replays         importer.Replays
	unversioned     int // consents without a notice version, where the policy may need one
	withoutEvent    int // usable rows with neither a consent nor an opt-out
	ignored         int // rows with lists.Row.Ignored
}

// errRestored is returned if a backup was restored during the import.
var errRestored = errors.New("a backup was restored during the import, so some consents are " +
	"missing: import the list again (duplicates are skipped)")

// run prints how the files are interpreted, imports the rows and prints the summary.
func (i *importRun) run(ctx context.Context, server *client.Client) error {
	out := &i.out
	dryRun := i.flags.dryRun

	if err := showFiles(i.cli, out.Lists, i.list, !dryRun); err != nil {
		return err
	}
	if err := i.printBlockedSubscribers(ctx, server); err != nil {
		return err
	}
	if err := i.warnUnknownIDs(ctx, server); err != nil {
		return err
	}

	summary, failed := importer.Import(ctx, server, i.list, importer.Options{
		Tenant:       i.cli.NamedTenant(),
		ValidateOnly: dryRun,
		OldOptOuts:   i.flags.oldOptOuts,
		Interrupted: func(error) {
			i.progress.Messagef("consentd: connection lost, resuming at row %d. Rows that were "+
				"written just before count as unchanged", out.Rows+1)
		},
	}, i.add)
	out.Counts = summary.Counts
	out.Contents = summary.Contents
	out.Uncovered = summary.Uncovered
	out.isRestored = summary.IsRestored
	i.progress.Clear()

	i.reportUncovered()
	if failed != nil {
		i.reportFailure(summary.IsInDoubt)
		return failed
	}

	if out.WithoutSaleDay > 0 {
		i.cli.Messagef("warning: %s without a sale date. A policy with customer_for won't treat "+
			"these people as existing customers until you record last_sale",
			wording.CountOf(out.WithoutSaleDay, "row"))
	}
	if err := i.missedPhones(); err != nil && !i.flags.options.MayUsePhones() {
		i.cli.Messagef("warning: %v", err)
	}
	out.Questions.addNotes(i.list, i.flags.answers)
	i.warnIgnoredOptOuts(ctx, server)
	i.warnNewProof(ctx, server)
	i.unversioned = i.countUnversioned(ctx, server)
	if dryRun {
		changes, err := i.compareAnswers(ctx, server)
		if err != nil {
			return err
		}
		out.Changes = changes
	}
	if err := i.cli.Print(out, i.table); err != nil {
		return err
	}
	return i.exitError()
}

// reportUncovered reports each name in the events that no policy defines.
func (i *importRun) reportUncovered() {
	for _, name := range i.out.Uncovered {
		if name.Kind == uncoveredTenant {
			i.cli.Messagef("consentd: %s", cli.NoPolicyText(name.Name))
			continue
		}

		misspelled := cli.UncoveredText(name.Kind, name.Name, name.IsDenied) +
			": correct its spelling and rerun the import"
		i.cli.Messagef("consentd: %s (%s, first at %s:%d)", cmp.Or(name.Message, misspelled),
			wording.CountOf(name.Rows, "row"), name.File, name.Line)
	}
}

// reportFailure prints how far a failed import got, and how to retry or undo it.
func (i *importRun) reportFailure(isInDoubt bool) {
	out := &i.out
	doubt := ""
	if isInDoubt {
		doubt = "more rows may have been written, opt-outs may be missing, and "
	}
	if isInDoubt || (out.Rows > 0 && !i.flags.dryRun) {
		i.cli.Messagef("consentd: import failed (rows processed: %d, written: %d): %sit is safe "+
			"to retry", out.Rows, out.Written, doubt)
	}
	if out.Number != 0 {
		i.cli.Messagef("consentd: to undo the partial import, run the command again with "+
			"--undo %d", out.Number)
	}
}

// exitError returns an error if a completed import still requires user action.
func (i *importRun) exitError() error {
	out := &i.out

	// A name that the policy doesn't define, such as a misspelled purpose, fails the import if a
	// blocking event uses it, or with --strict.
	failsImport := func(name importer.UncoveredName) bool { return name.IsDenied || i.flags.strict }

	ignored := i.ignoredOptOuts()
	switch {
	case out.isRestored:
		return errors.Join(errRestored, out.lostOptOuts(), ignored, out.Questions.err())
	case len(out.Questions) > 0:
		return errors.Join(out.lostOptOuts(), ignored, out.Questions.err())
	case out.Rows > 0 && out.Rejected == out.Rows:
		return errors.New("all rows were rejected")
	case out.LostOptOuts > 0, ignored != nil:
		return errors.Join(out.lostOptOuts(), ignored)
	case slices.ContainsFunc(out.Uncovered, failsImport):
		return cli.SilentExit(cli.ExitUncovered)
	}
	return nil
}

// printBlockedSubscribers prints the existing subscribers who will be opted out by importing a
// purchased list. A failed lookup doesn't stop the import.
func (i *importRun) printBlockedSubscribers(ctx context.Context, server *client.Client) error {
	if o := &i.flags.options; !o.IsBought() || o.IgnoreBought {
		return nil
	}
	if err := i.list.Reset(); err != nil {
		return err
	}

	// Dry-run each row to compare the decisions before and after it.
	var unknown error
	for row, err := i.list.Next(); err == nil; row, err = i.list.Next() {
		if len(row.Events) == 0 {
			continue
		}

		reply, err := server.Write(cli.ExtraCall(ctx), &consentv1.WriteEventsRequest{
			Tenant:       i.cli.NamedTenant(),
			Events:       row.Events,
			ValidateOnly: true,
			Compare:      true,
		})
		unknown = cmp.Or(answerdiff.RequireAllChecks(reply.GetComparison()), unknown)
		if reply.GetComparison() == nil {
			unknown = cmp.Or(err, errors.New("the lookup requires valid ids and the check or "+
				"read role"))
		}
		if err != nil && !errors.Is(err, client.ErrInvalid) {
			break
		}

		for _, person := range reply.GetComparison().GetSubjects() {
			if losesPermission(person) {
				id := cmp.Or(person.GetSubject(), "under an id linked to "+row.Subject)
				i.cli.Messagef("%s:%d: row opts out existing subscriber %s",
					row.File, row.Line,
					cli.OneLine(id))
			}
		}
	}

	if unknown != nil {
		i.cli.Messagef("warning: failed to list all existing subscribers that this import opts "+
			"out: %v", unknown)
	}
	return i.list.Reset()
}

// losesPermission reports whether a write removes a permission from an existing subject.
func losesPermission(person *consentv1.ComparedSubject) bool {
	return !person.GetIsNew() && slices.ContainsFunc(person.GetAnswers(), answerdiff.Loses)
}

// countUnversioned returns the number of a list's consents that lack a notice version which the
// policy needs. If the policy can't be read, it counts all consents without a version.
func (i *importRun) countUnversioned(ctx context.Context, server *client.Client) (count int) {
	// The count is used to suggest --notice-version, which is done for lists but not event files.
	if len(i.out.Lists) == 0 || len(i.proofGaps.unversioned) == 0 {
		return 0
	}

	ctx, cancel := context.WithTimeout(cli.ExtraCall(ctx), i.cli.Timeout)
	defer cancel()
	tenant := people.Tenant{Client: server, Name: i.cli.NamedTenant()}
	policy, _ := tenant.ReadPolicy(ctx, 0)

	for name, consents := range i.proofGaps.unversioned {
		if rules := policy.Permission(name); rules == nil || rules.NoticeMin > 0 {
			count += consents
		}
	}
	return count
}

// warnIgnoredOptOuts warns about the undated opt-outs that had no effect, and may leave a person
// allowed.
func (i *importRun) warnIgnoredOptOuts(ctx context.Context, server *client.Client) {
	i.progress.Wait("checking the repeated opt-outs")
	found, err := i.replays.Check(cli.ExtraCall(ctx), server, i.cli.NamedTenant())
	i.progress.Clear()
	if found == nil {
		return
	}
	i.out.IgnoredOptOuts = found
	if i.flags.oldOptOuts {
		return
	}

	first := fmt.Sprintf(" (first at %s:%d)", cli.OneLine(found.File), found.Line)
	if found.Allowed > 0 {
		i.cli.Messagef("warning: the person has consented again or is still allowed in %s with "+
			"an undated opt-out%s, because it repeats an earlier import",
			wording.CountOf(found.Allowed, "row"), first)
		first = ""
	}
	if found.Unchecked > 0 {
		cause, _ := i.cli.ErrorText(err)
		i.cli.Messagef("warning: skipped the check whether the person is still allowed in %s "+
			"with a repeated, undated opt-out%s. Cause: %s",
			wording.CountOf(found.Unchecked, "row"), first, cause)
	}

	hint := "hint: to record a second opt-out, add its time in a column unsubscribed_at, and " +
		"import the list again. Use withdrawn_at for a permission without messages, and " +
		"occurred_at in NDJSON"
	if len(i.flags.columns) > 0 {
		hint += ". If --map names an opt-out column, put the time in that column instead"
	}
	i.cli.Messagef("%s", hint)

	// A list with consents is probably a full export, and the flag doesn't apply to erasures.
	mayBeNew := i.out.Events["GRANTED"] == 0 && i.out.Events["ERASED"] == 0
	if mayBeNew && !i.flags.options.NewOptOuts {
		i.cli.Messagef("hint: if the list has only those who opted out since the last import, " +
			"you can instead add --new-opt-outs, and --at with the time of the export. Never do " +
			"so for a full export, whose old opt-outs would cancel newer consents")
	}
}

// warnNewProof warns if an earlier import recorded the same consents with a different proof. It
// samples one person's history, which needs the read role.
func (i *importRun) warnNewProof(ctx context.Context, server *client.Client) {
	if i.out.Number == 0 || i.proofGaps.sample == "" {
		return
	}
	ctx, cancel := context.WithTimeout(cli.ExtraCall(ctx), i.cli.Timeout) // histories can be long
	defer cancel()
	tenant := people.Tenant{Client: server, Name: i.cli.NamedTenant()}
	history, _, err := tenant.Events(ctx, i.proofGaps.sample, people.AtLeast(i.out.Revision), false)
	if err != nil {
		cause, _ := i.cli.ErrorText(err)
		i.cli.Messagef("warning: skipped the check for an earlier import of these consents with "+
			"another --proof. Cause: %s", cause)
		return
	}

	earlier := map[event.ID]string{} // proof references from other imports
	for _, e := range history {
		ev := people.EventOf(e.GetEvent())
		proof := ev.Evidence.Reference
		if ev.Evidence.Reference = ""; ev.Undated {
			ev.OccurredAt = 0 // from --at
		}
		switch before := earlier[ev.ID()]; {
		case e.GetImportNumber() == 0:
		case e.GetImportNumber() != i.out.Number:
			earlier[ev.ID()] = proof
		case before != "":
			i.cli.Messagef("warning: these consents were already imported with proof %s. A "+
				"different --proof records a new consent for every person: use the same --proof "+
				"each time", before)
			return
		}
	}
}

// table prints the summary of an import.
func (i *importRun) table(w io.Writer) {
	would := ""
	if i.flags.dryRun {
		would = "would be "
	}

	i.printTotals(w)
	i.printUndoAdvice(w)
	i.printRecorded(w, would)
	printChanges(w, i.out.Changes)
	i.printShortfalls(w)
	i.printProofAdvice(w)

	if !i.flags.dryRun && i.out.Number != 0 && len(i.out.Lists) > 0 {
		fmt.Fprintln(w, "hint: to see who may be contacted, rerun with 'audit --format auto' "+
			"instead of 'import'")
	}
}

// printTotals prints the row counts by outcome, and the revision.
func (i *importRun) printTotals(w io.Writer) {
	out := &i.out
	written := "written"
	if i.flags.dryRun {
		written = "to write"
		fmt.Fprintln(w, "dry run:\tnothing was written")
	}

	fmt.Fprintf(w, "rows:\t%d (%d %s, %d unchanged, %d superseded, %d rejected",
		out.Rows, out.Written, written, out.Unchanged, out.Superseded, out.Rejected)
	if out.Partial > 0 {
		fmt.Fprintf(w, ", %d partly used", out.Partial)
	}
	fmt.Fprintln(w, ")")

	if out.Revision != "" {
		fmt.Fprintf(w, "revision:\t%s\n", out.Revision)
	}
}

// printUndoAdvice prints how to undo the import, or why it can't be undone.
func (i *importRun) printUndoAdvice(w io.Writer) {
	out := &i.out
	switch {
	case i.flags.dryRun || out.Revision == "":
		// Nothing was written, so there is nothing to undo.
	case out.Number == 0:
		fmt.Fprintln(w, "import:\tcan't be undone, because a disk is nearly full, or a backup is "+
			"being restored")
	default:
		fmt.Fprintf(w, "import:\t%d (to undo it, add --undo %[1]d)\n", out.Number)
	}
}

// printRecorded prints the recorded events by kind and channel, and the rows that recorded nothing.
func (i *importRun) printRecorded(w io.Writer, would string) {
	out := &i.out

	// The event counts cover all valid rows, so print them only if all those rows were written.
	allWritten := out.Written > 0 && !out.isRestored && out.Unchanged+out.Superseded == 0
	if counts := eventCounts(out.Events).text(); counts != "" && allWritten {
		fmt.Fprintf(w, "%srecorded:\t%s\n", would, counts)
	}

	if len(out.OtherChannels) > 0 {
		fmt.Fprintf(w, "other channels:\t%s\n", otherChannelsText(out.OtherChannels))
	}
	if i.withoutEvent > 0 && !i.flags.options.IsBought() && len(i.list.Unread()) == 0 {
		fmt.Fprintf(w, "unanswered:\t%s with neither a consent nor an opt-out\n",
			wording.CountOf(i.withoutEvent, "row"))
	}
	if out.Rejected > 0 {
		fmt.Fprintln(w, "rejected:")
		cli.PrintCounts(w, out.ByReason)
	}
	if len(out.UnknownChannels) > 0 {
		fmt.Fprintf(w, "warning: the policy has no permission for %s. Add one for these opt-outs "+
			"to take effect\n", strings.Join(out.UnknownChannels, ", "))
	}
}

// printUndated warns about consents without a timestamp, and suggests a flag that supplies one.
func (out *ImportOutput) printUndated(w io.Writer) {
	isLastChange := func(c columnOutput) bool { return c.Meaning == "last change" }
	for _, file := range out.Lists {
		if at := slices.IndexFunc(file.Columns, isLastChange); at >= 0 {
			name := cli.OneLine(file.Columns[at].Column)
			fmt.Fprintf(w, "warning: %s without a timestamp can't override an opt-out, and may "+
				"have expired. If %q is the time of the consent, add --map %q\n",
				wording.CountOf(out.Undated, "consent"), name, "granted_at="+name)
			return
		}
	}

	fmt.Fprintf(w, "warning: %s without a timestamp can't override an opt-out. If these consents "+
		"were all given on the --at date, add "+
		"--new-consents\n", wording.CountOf(out.Undated, "consent"))
}

// printShortfalls warns about rows that had less effect than the user may expect.
func (i *importRun) printShortfalls(w io.Writer) {
	out := &i.out
	if i.flags.options.IsBought() {
		fmt.Fprintln(w, "warning:", boughtText(&i.flags.options, i.ignored))
		fmt.Fprintln(w, "hint: if you imported this list before without --method bought_list, "+
			"revert that import with --undo")
	}

	if out.Undated > 0 {
		out.printUndated(w)
	}

	if out.ByReason[leftOut] > 0 {
		fmt.Fprintln(w, "warning: some rows were skipped. Previously recorded consents and "+
			"opt-outs of those people remain in effect")
	}
}

// printProofAdvice warns about a list's consents that lack a proof or notice version. For an event
// file, it instead warns that only the seller may rely on address_from_sale=true.
func (i *importRun) printProofAdvice(w io.Writer) {
	out := &i.out
	var missingProof []string
	for n, flag := range proofFlags {
		if i.proofGaps.missing[n] > 0 {
			missingProof = append(missingProof, flag.usage)
		}
	}

	// Suggest the proof flags only for lists. Event files carry their own evidence.
	switch hasLists := len(out.Lists) > 0; {
	case hasLists && len(missingProof) > 0:
		fmt.Fprintf(w, "warning: %s with incomplete proof. If one proof covers the whole list, "+
			"import it again with %s\n", wording.CountOf(i.proofGaps.consents, "consent"),
			strings.Join(missingProof, " "))
	case !hasLists && out.FromSale > 0:
		fmt.Fprintf(w, "warning: found %s with address_from_sale=true. Only the seller may use "+
			"such addresses without consent. If you aren't the seller, record "+
			"address_from_sale=false\n",
			wording.CountOf(out.FromSale, "row"))
	}

	if i.unversioned > 0 {
		fmt.Fprintf(w, "warning: %s without a notice version (required if the policy sets "+
			"min_material). If you know the version, import the list again with --notice-version "+
			"N\n",
			wording.CountOf(i.unversioned, "consent"))
	}
}

// boughtText explains the effect of importing a purchased list, given the number of rows whose
// events were ignored.
func boughtText(o *lists.Options, ignored int) string {
	if !o.IgnoreBought {
		return "a bought list grants no consents. Its opt-outs and bounces apply, including to " +
			"your own subscribers"
	}
	return fmt.Sprintf("a bought list grants no consents. Ignored %s with an opt-out or a bounce. "+
		"If those also apply to you, record them with 'consentd import --method bought_list', "+
		"and use --dry-run first to see which of your subscribers would be blocked",
		wording.CountOf(ignored, "row"))
}

// add counts a row, and reports it if it was rejected or only partly used.
func (i *importRun) add(summary *importer.Summary, row *importer.Row) {
	if summary.Number != i.out.Number && i.out.Number != 0 {
		i.progress.Messagef("consentd: a backup was restored during the import: earlier rows "+
			"belong to import %d", i.out.Number)
	}
	i.out.Counts = summary.Counts
	i.progress.Show(uint64(summary.Rows), summary.Done, summary.Total)

	if len(row.Ignored) > 0 {
		i.ignored++
	}
	if row.MissedPhone != nil {
		i.out.MissedPhones++
	}
	if row.MissedPhone != nil && i.out.missedPhone == nil {
		i.out.missedPhone = row.MissedPhone
		i.out.firstMissedPhone = fmt.Sprintf("%s:%d", row.File, row.Line)
	}
	if row.LostOptOut && i.out.firstLost == "" {
		i.out.firstLost = fmt.Sprintf("%s:%d", row.File, row.Line)
	}

	if row.Err != nil || row.Refused != nil {
		i.addRejected(summary, row)
	} else {
		i.addUsable(summary, row)
	}
}

// addRejected reports a row that the parser or the server rejected.
func (i *importRun) addRejected(summary *importer.Summary, row *importer.Row) {
	reject := rejectOutput{File: row.File, Line: row.Line, Reason: row.Reason()}

	var shown bool
	if row.Err != nil {
		reject.Message = row.Err.Error()
		shown = reject.Reason != leftOut && i.addQuestion(row.Row, row.Err)
	} else {
		_, details := cli.StatusDetails(status.FromProto(row.Refused))
		reject.Message = row.Refused.GetMessage() + details

		// These errors reject every consent in the import, so print only the first few such rows.
		rejectsAll := slices.Contains([]string{"STORAGE_FULL", "RESTORING", "IMPORT_UNDONE"},
			reject.Reason)
		shown = !rejectsAll || summary.ByReason[reject.Reason] <= maxShownRows
	}

	if shown {
		i.progress.Messagef("%s:%d: rejected: %s (%s)", row.File, row.Line, reject.Message,
			reject.Reason)
	}
	if len(i.out.Rejects) < maxListed {
		i.out.Rejects = append(i.out.Rejects, reject)
	}
}

// addUsable counts the details that an accepted row is missing, such as proof. It also reports the
// row if part of it was skipped.
func (i *importRun) addUsable(summary *importer.Summary, row *importer.Row) {
	i.proofGaps.add(row.Events)
	// A full export repeats its opt-outs on purpose, so only the JSON has their count.
	if !i.flags.oldOptOuts || i.cli.Format != cli.FormatTable {
		i.replays.Add(row)
	}
	for _, text := range i.cli.RetractionWarnings(row.Events, row.StillRetracted) {
		i.progress.Messagef("%s:%d: %s", row.File, row.Line, text)
	}
	if len(row.Events) == 0 {
		i.withoutEvent++
	}
	if slices.ContainsFunc(row.Events, lacksSaleDay) {
		i.out.WithoutSaleDay++
	}
	if row.LeftOut == nil {
		return
	}

	// The row was only partly used, but its opt-outs are recorded. The user needs to act only if it
	// contains an unresolved value.
	shown := !i.failOnQuestions || summary.Partial <= maxShownRows
	reason := rowReason(row.LeftOut)
	if hasQuestion := reason == unknownStatus || (row.Undecided && reason != leftOut); hasQuestion {
		shown = i.addQuestion(row.Row, row.LeftOut)
	}
	if shown {
		i.progress.Messagef("%s", partialText(row.Row))
	}
}

// lacksSaleDay reports whether event sets address_from_sale without a sale date.
func lacksSaleDay(ev *consentv1.Event) bool {
	attributes := ev.GetAttributes()
	return ev.GetUndated() && attributes.GetAddressFromSale() && attributes.LastSale == nil
}

// rowReason returns the reason code for a row error.
func rowReason(err error) string {
	if unusable, ok := errors.AsType[*lists.RowError](err); ok {
		return unusable.Reason()
	}
	return "UNUSABLE_ROW"
}

// addQuestion counts a row that needs an additional flag. It returns false once the display limit
// for that problem is reached.
func (i *importRun) addQuestion(row lists.Row, err error) bool {
	if !i.failOnQuestions && rowReason(err) != unknownStatus {
		return true
	}
	return i.out.Questions.add(row, err, i.flags.answers) <= maxShownRows
}

// partialText returns the warning that only a row's blocking events were used.
func partialText(row lists.Row) string {
	return fmt.Sprintf("%s:%d: partly used (opt-out only): %s (%s)", row.File, row.Line,
		row.LeftOut, rowReason(row.LeftOut))
}

// uncoveredTenant is the kind of importer.UncoveredName that means that the tenant has no policy.
const uncoveredTenant = "tenant"
