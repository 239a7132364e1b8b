package store

import (
	"errors"
	"fmt"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testlong"
)

// tooLongToFold is a history length that exceeds one command's budget for loading and folding.
const tooLongToFold = maxCost/(costScanned+costLoaded+costFolded) + 1

// fromCRM returns an event with source "crm" and no timestamp.
func fromCRM(kind event.Kind, reference string, permissions ...string) event.Event {
	e := eventAt(kind, 0, permissions...)
	e.Evidence = event.Evidence{Source: "crm", Reference: reference}
	return e
}

// addUses appends count Used events, which have no proof reference.
func (l *longID) addUses(count int) {
	for ; count > 0; count -= 999 {
		uses := make([]event.Event, min(count, 999))
		for i := range uses {
			uses[i] = eventAt(event.Used, l.stamp+1+consent.Time(i), "newsletter/email")
		}
		l.mustApply(l.command(nthKey(1), uses...))
	}
}

// mustSummarize rebuilds the history's summary, as the background job does after a restart.
func (l *longID) mustSummarize() {
	l.tb.Helper()
	st := l.store.state.Load()
	st.histories.forget(nthKey(1))
	if err := l.store.buildSummary(l.tb.Context(), st, nthKey(1)); err != nil {
		l.tb.Fatal(err)
	}
}

// checkAccepted checks that the leader proposes the events without rejecting them or dropping their
// timestamps.
func (l *longID) checkAccepted(name string, events ...event.Event) {
	l.tb.Helper()
	sent := l.command(nthKey(1), events...)
	switch proposed, err := l.limit(sent); {
	case err != nil:
		l.tb.Errorf("limit(%s) = %v, want nil", name, err)
	case proposed.Write != sent.Write:
		l.tb.Errorf("limit(%s) dropped the timestamp, want the write unchanged", name)
	}
}

// TestWritesThatNeedSummaries exercises each part of a summary with one write. The history is too
// long to fold, so without that part the write would be rejected or lose its timestamp.
func TestWritesThatNeedSummaries(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const email, post = "newsletter/email", "newsletter/post"

	sync := fromCRM(event.AttributesSet, "")
	sync.Attributes.ContractActive = new(true)
	revocation := fromCRM(event.ObjectionLifted, "", post)
	listed := fromCRM(event.Refused, "", post)
	listed.Undated = true
	fromOtherSource := granted(0, email)
	fromOtherSource.Evidence.Source = "crm"

	l := newLongID(t, Options{}, "uses", 0, 0)
	for _, e := range []event.Event{listed, sync, revocation} {
		l.mustApply(l.command(nthKey(1), e))
	}
	l.addUses(tooLongToFold)
	l.mustSummarize()

	// A backdated consent can't use the summary, so its rejection confirms that the history is long
	// enough.
	late := l.stamp - 3*second
	_, err := l.limit(l.command(nthKey(1), form(1, late)))
	if !errors.Is(err, consent.ErrLongHistory) {
		t.Fatalf("limit(backdated consent) = %v, want %v", err, consent.ErrLongHistory)
	}

	for name, e := range map[string]event.Event{
		"a new consent":               form(1, 0),
		"a confirmation":              fromCRM(event.Confirmed, "form-1", email),
		"a use of a submission":       fromCRM(event.Used, "form-1", email),
		"an exact replay":             granted(0, email),
		"a replay by another source":  fromOtherSource,
		"an opt-out from an old list": listed,
		"a nightly sync":              sync,
		"a nightly revocation":        revocation,
		"a first proof":               fromCRM(event.EvidenceAdded, "scan-1", email),
		"a late opt-out":              eventAt(event.Withdrawn, late, email),
		"a late use":                  eventAt(event.Used, late, post),
	} {
		l.checkAccepted(name, e)
	}

	l.stamp += second
	l.mustApply(longCommands["link"](l))
	l.checkAccepted("a consent dated before the last login", form(1, l.stamp-1))

	mistake := eventAt(event.Restricted, l.stamp+1)
	l.mustApply(l.command(nthKey(1), mistake))
	l.mustApply(l.command(nthKey(1), retractionOf(0, mistake)))
	l.mustSummarize()
	l.checkAccepted("a consent after a retraction", form(1, 0))
}

// TestSummaryOfLoadedHistory uses a history that summaryBuilder can't handle, because it contains a
// replayed consent without a reference. A write of many consents then depends on summarizeLoaded to
// stay within the budget.
func TestSummaryOfLoadedHistory(t *testing.T) {
	t.Parallel()
	l := newLongID(t, Options{}, "uses", 0, 0)
	unidentified := fromCRM(event.Granted, "", "newsletter/post")
	for notice := range uint32(2) {
		unidentified.Evidence.NoticeVersion = notice
		l.mustApply(l.command(nthKey(1), unidentified))
	}
	l.addUses(2000)
	l.mustSummarize()
	if l.store.state.Load().histories.summaries[nthKey(1)] != nil {
		t.Fatal("buildSummary() produced a summary, want none for this history")
	}

	consents := make([]event.Event, 100)
	for i := range consents {
		consents[i] = form(i, 0)
	}
	l.checkAccepted("a call with 100 consents", consents...)
}

// BenchmarkSummaryCost reports the dry-run cost of reading and folding for one write, with and
// without a summary. The cost is a deterministic count, so one iteration is enough.
func BenchmarkSummaryCost(b *testing.B) {
	sync := fromCRM(event.AttributesSet, "")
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

// costOf returns the dry-run cost of e, excluding the cost of writing the changes.
func (l *longID) costOf(e event.Event) float64 {
	l.tb.Helper()
	txn, err := l.store.beginDryRun(l.stamp+second, version.NewestRules)
	if err != nil {
		l.tb.Fatal(err)
	}
	defer txn.endPreview()

	write := l.command(nthKey(1), e).Write
	writeLongHistories(txn, *write, Cost{Long: map[Key]bool{nthKey(1): true}})
	return float64(txn.budget.spent)
}
