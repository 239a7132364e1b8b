package enumerate

import (
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/store"
)

// bug is a defect that is deliberately injected at the store's API boundary.
type bug string

const (
	replayIsNew      bug = "an event that is replayed gets a new reference"
	erasureKeepsAge  bug = "an erasure keeps a child's age"
	revocationIsLost bug = "the revocation of an objection is lost"
	retractionIsLost bug = "a retraction is lost"
	datesAreIgnored  bug = "events apply in the order of arrival"
	restartIsStale   bug = "a restart loses the last write"
	consentIsShared  bug = "the consent of an alias allows"
	pastIsToday      bug = "a past answer is today's"
	previewIsEmpty   bug = "a preview changes nothing"
	snapshotIsStale  bug = "a snapshot lacks the last write"
	writeIsCut       bug = "a write keeps only its first event"
	summaryForgets   bug = "a summary forgets references"
	raceIsLost       bug = "a deletion misses an opt-out that has arrived since the choice"
)

// bugs maps each property to an injected bug and the shortest history that exposes the bug.
var bugs = map[string]struct {
	bug  bug
	want string
}{
	"reason":     {replayIsNew, "grant a; withdraw a; nightly#1"},
	"consent":    {erasureKeepsAge, "child a; erase a; grant a"},
	"basis":      {revocationIsLost, "sale a; object a; lift a"},
	"harmless":   {replayIsNew, "lift a; object a; nightly#1"},
	"correction": {retractionIsLost, "grant a; retract#1"},
	"order":      {datesAreIgnored, "withdraw a dated; grant a before#1"},
	"operation":  {restartIsStale, "grant a; restart"},
	"also":       {consentIsShared, "grant b"},
	"past":       {pastIsToday, "grant a; withdraw a"},
	"preview":    {previewIsEmpty, "grant a"},
	"replica":    {snapshotIsStale, "object b"},
	"together":   {writeIsCut, "grant a dated; withdraw a dated"},
	"summaries":  {summaryForgets, "grant a; withdraw a; nightly#1"},
	"forgetting": {raceIsLost, "grant a dated; wait; withdraw a"},
}

// TestDeliberateBugs checks that each property can fail. It enumerates histories built from the
// steps of the property's example and checks only that property, first without and then with an
// injected bug.
func TestDeliberateBugs(t *testing.T) {
	skipForSingleHistory(t)

	for _, p := range promises {
		t.Run(p.name, func(t *testing.T) {
			if found := shortestCounterexample(t, p, ""); found != "" {
				t.Fatalf("shortestCounterexample(no injected bug) = %q, want none", found)
			}

			c := bugs[p.name]
			if found := shortestCounterexample(t, p, c.bug); found == "" || found != c.want {
				t.Errorf("shortestCounterexample(bug %q) = %q, want %q", c.bug, found, c.want)
			}
		})
	}
}

func shortestCounterexample(t *testing.T, p *promise, b bug) string {
	t.Helper()
	example, _, _ := strings.Cut(p.example, " => ")
	topic, _, err := parseHistory(example)
	must(t, err)
	topic.length = 3

	s := newSearch(t, topic)
	s.promises = []*promise{p}
	s.bug = b
	s.run()

	if len(s.patterns) == 0 {
		return ""
	}
	return strings.TrimPrefix(s.format(s.patterns[0].history), s.name+": ")
}

// buggyReplica wraps a replica and injects a bug into its commands or responses.
type buggyReplica struct {
	replica
	bug             bug
	summarizes      bool
	beforeLastWrite []byte // a snapshot
	chosen          []store.Key
}

func (r *buggyReplica) alter(now consent.Time, w *store.WriteCommand) {
	if r.bug == writeIsCut {
		w.Events = w.Events[:1]
	}

	for i := range w.Events {
		switch e := &w.Events[i].Event; {
		case r.bug == replayIsNew, r.bug == summaryForgets && r.summarizes:
			e.Evidence.Reference = timeText(now)
		case r.bug == datesAreIgnored:
			e.OccurredAt = 0
		case r.bug == erasureKeepsAge && e.Kind == event.Erased:
			e.Kind = event.Withdrawn
		case r.bug == revocationIsLost && e.Kind == event.ObjectionLifted,
			r.bug == retractionIsLost && e.Kind == event.Retracted:
			*e = event.Event{Kind: event.Unrestricted} // a no-op event
		}
	}
}

func (r *buggyReplica) apply(now consent.Time, commands ...store.Command) {
	if commands[0].Write != nil {
		r.beforeLastWrite = r.snapshot()
		for _, c := range commands {
			r.alter(now, c.Write)
		}
	}
	r.replica.apply(now, commands...)
}

func (r *buggyReplica) preview(now consent.Time, w store.WriteCommand) store.Result {
	if r.bug == previewIsEmpty {
		return store.Result{}
	}
	r.alter(now, &w)
	return r.replica.preview(now, w)
}

func (r *buggyReplica) withAlias(own, alias rules.Record) rules.Record {
	if r.bug == consentIsShared && len(own) == 0 {
		return alias
	}
	return r.replica.withAlias(own, alias)
}

func (r *buggyReplica) pastRecord(key store.Key, at consent.Time) (rules.Record, bool) {
	if r.bug == pastIsToday {
		return r.record(key), true
	}
	return r.replica.pastRecord(key, at)
}

func (r *buggyReplica) chooseExpired(now consent.Time) []store.Command {
	deletions := r.replica.chooseExpired(now)
	for _, c := range deletions {
		if isOfForgetting(c) {
			r.chosen = append(r.chosen, c.Retention.Subjects...)
		}
	}
	return deletions
}

func (r *buggyReplica) record(key store.Key) rules.Record {
	record := r.replica.record(key)
	if r.bug == raceIsLost && record.HasOptOut() && slices.Contains(r.chosen, key) {
		return nil
	}
	return record
}

func (r *buggyReplica) install(snapshot []byte) {
	if r.bug == snapshotIsStale && r.beforeLastWrite != nil {
		r.revert()
		return
	}
	r.replica.install(snapshot)
}

func (r *buggyReplica) open(files vfs.FS, summarizes bool) {
	r.summarizes = summarizes
	r.replica.open(files, summarizes)
	if r.bug == restartIsStale && r.beforeLastWrite != nil {
		r.revert()
	}
}

// revert replaces the store with a new store restored from the snapshot taken before the last
// write.
func (r *buggyReplica) revert() {
	r.close()
	r.replica.open(vfs.NewMem(), r.summarizes)
	r.replica.install(r.beforeLastWrite)
}
