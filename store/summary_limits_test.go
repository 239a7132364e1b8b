package store

import (
	"errors"
	"fmt"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testlong"
)

// tooLongToFold is a number of uses that one command can't load and fold within its budget.
const tooLongToFold = maxCost/(costScanned+costLoaded+costFolded) + 1

// fromCRM returns an event that a CRM sends without a time.
func fromCRM(kind consent.EventKind, reference string, permissions ...string) consent.Event {
	e := event(kind, 0, permissions...)
	e.Evidence = consent.Evidence{Source: "crm", Reference: reference}
	return e
}

// addUses appends uses without a reference to the history.
func (l *longID) addUses(count int) {
	for ; count > 0; count -= 999 {
		uses := make([]consent.Event, min(count, 999))
		for i := range uses {
			uses[i] = event(consent.Used, l.stamp+1+consent.Time(i), "newsletter/email")
		}
		l.mustApply(l.command(nthKey(1), uses...))
	}
}

// mustSummarize builds the history's summary anew, as the background does after a start.
func (l *longID) mustSummarize() {
	l.tb.Helper()
	st := l.store.state.Load()
	st.histories.forget(nthKey(1))
	if err := l.store.buildSummary(l.tb.Context(), st, nthKey(1)); err != nil {
		l.tb.Fatal(err)
	}
}

// checkAccepted fails unless the leader proposes a write of some events with their dates.
func (l *longID) checkAccepted(name string, events ...consent.Event) {
	l.tb.Helper()
	sent := l.command(nthKey(1), events...)
	switch proposed, err := l.limit(sent); {
	case err != nil:
		l.tb.Errorf("%s is refused: %v", name, err)
	case proposed.Write != sent.Write:
		l.tb.Errorf("%s loses its date", name)
	}
}

// TestWritesThatNeedSummaries has a write for each part of a summary. The history is too long to
// fold, so the write is refused or loses its date if that part is missing.
func TestWritesThatNeedSummaries(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const email, post = "newsletter/email", "newsletter/post"

	sync := fromCRM(consent.AttributesSet, "")
	sync.Attributes.ContractActive = new(true)
	revocation := fromCRM(consent.ObjectionLifted, "", post)
	listed := fromCRM(consent.Refused, "", post)
	listed.Undated = true
	fromOtherSource := granted(0, email)
	fromOtherSource.Evidence.Source = "crm"

	l := newLongID(t, Options{}, "uses", 0, 0)
	for _, e := range []consent.Event{listed, sync, revocation} {
		l.mustApply(l.command(nthKey(1), e))
	}
	l.addUses(tooLongToFold)
	l.mustSummarize()

	// No summary serves a late consent, so its refusal shows that the history is long enough.
	late := l.stamp - 3*second
	_, err := l.limit(l.command(nthKey(1), form(1, late)))
	if !errors.Is(err, consent.ErrLongHistory) {
		t.Fatalf("a late consent: %v, want %v", err, consent.ErrLongHistory)
	}

	for name, e := range map[string]consent.Event{
		"a new consent":               form(1, 0),
		"a confirmation":              fromCRM(consent.Confirmed, "form-1", email),
		"a use of a submission":       fromCRM(consent.Used, "form-1", email),
		"an exact replay":             granted(0, email),
		"a replay by another source":  fromOtherSource,
		"an opt-out from an old list": listed,
		"a nightly sync":              sync,
		"a nightly revocation":        revocation,
		"a first proof":               fromCRM(consent.EvidenceAdded, "scan-1", email),
		"a late opt-out":              event(consent.Withdrawn, late, email),
		"a late use":                  event(consent.Used, late, post),
	} {
		l.checkAccepted(name, e)
	}

	l.stamp += second
	l.mustApply(longCommands["link"](l))
	l.checkAccepted("a consent that a login has overtaken", form(1, l.stamp-1))

	mistake := event(consent.Restricted, l.stamp+1)
	l.mustApply(l.command(nthKey(1), mistake))
	l.mustApply(l.command(nthKey(1), retractionOf(0, mistake)))
	l.mustSummarize()
	l.checkAccepted("a consent after a retraction", form(1, 0))
}

// TestSummaryOfLoadedHistory has a history at which a summaryBuilder fails, because a consent
// without a reference is replayed. Only summarizeLoaded lets a call with many consents fit.
func TestSummaryOfLoadedHistory(t *testing.T) {
	t.Parallel()
	l := newLongID(t, Options{}, "uses", 0, 0)
	unidentified := fromCRM(consent.Granted, "", "newsletter/post")
	for notice := range uint32(2) {
		unidentified.Evidence.NoticeVersion = notice
		l.mustApply(l.command(nthKey(1), unidentified))
	}
	l.addUses(2000)
	l.mustSummarize()
	if l.store.state.Load().histories.summaries[nthKey(1)] != nil {
		t.Fatal("the builder has summarized the history")
	}

	consents := make([]consent.Event, 100)
	for i := range consents {
		consents[i] = form(i, 0)
	}
	l.checkAccepted("a call with 100 consents", consents...)
}

// BenchmarkSummaryCost reports what a dry run charges for reading and folding in one write, with a
// summary and without. The cost is a count, so one iteration is enough.
func BenchmarkSummaryCost(b *testing.B) {
	sync := fromCRM(consent.AttributesSet, "")
	sync.Attributes.ContractActive = new(true)

	for _, uses := range []int{100, 1000, 9000, 30_000, 40_000} {
		b.Run(fmt.Sprint(uses), func(b *testing.B) {
			with := newLongID(b, Options{}, "uses", 0, 0)
			without := newLongID(b, Options{minSummarized: unlimited}, "uses", 0, 0)
			for _, l := range []*longID{with, without} {
				l.mustApply(l.command(nthKey(1), sync))
				l.addUses(uses)
			}
			with.mustSummarize()

			for b.Loop() {
				b.ReportMetric(with.costOf(form(1, 0)), "consent")
				b.ReportMetric(with.costOf(sync), "sync")
				b.ReportMetric(without.costOf(form(1, 0)), "consent-without")
				b.ReportMetric(without.costOf(sync), "sync-without")
			}
		})
	}
}

// costOf returns what a dry run charges for an event, before the changes are written.
func (l *longID) costOf(e consent.Event) float64 {
	l.tb.Helper()
	txn, err := l.store.beginDryRun(l.stamp+second, consent.NewestRules)
	if err != nil {
		l.tb.Fatal(err)
	}
	defer txn.endPreview()

	write := l.command(nthKey(1), e).Write
	writeLongHistories(txn, *write, Cost{Long: map[Key]bool{nthKey(1): true}})
	return float64(txn.budget.spent)
}
