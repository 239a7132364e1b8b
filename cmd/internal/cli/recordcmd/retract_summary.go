package recordcmd

import (
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/answerdiff"
	"github.com/consentd/consentd/internal/lib/wording"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// retractSummary is the output of record retract --events.
type retractSummary struct {
	DryRun bool `json:"dry_run,omitzero"`

	// These fields count the events that the run retracts, and their ids.
	Events   int            `json:"events"`
	IDs      int            `json:"ids"`
	Kinds    map[string]int `json:"kinds"`
	OptOuts  int            `json:"opt_outs"` // without erasures
	Erasures int            `json:"erasures"`

	AlreadyRetracted int `json:"already_retracted"`

	Allowed changedIDs `json:"become_allowed"`
	Denied  changedIDs `json:"become_denied"`
	// Incomplete is set if more answers may change.
	Incomplete bool `json:"incomplete,omitzero"`

	notCompared int // the number of ids whose answers are unknown
}

// changedIDs counts the ids whose answers change in one direction, including linked ids.
type changedIDs struct {
	IDs         int            `json:"ids"`
	Permissions map[string]int `json:"permissions"`
}

// add counts one id, if any of its answers changes.
func (c *changedIDs) add(
	answers []*consentv1.ComparedAnswer, changes func(*consentv1.ComparedAnswer) bool,
) {
	for _, answer := range answers {
		if changes(answer) {
			c.Permissions[answer.GetPermission()]++
		}
	}
	if slices.ContainsFunc(answers, changes) {
		c.IDs++
	}
}

func newRetractSummary(isDryRun bool) *retractSummary {
	return &retractSummary{
		DryRun:  isDryRun,
		Allowed: changedIDs{Permissions: map[string]int{}},
		Denied:  changedIDs{Permissions: map[string]int{}},
	}
}

// countEvents sets the counts of events and their ids.
func (s *retractSummary) countEvents(targets []*target) {
	ids := map[string]bool{}
	pending := map[eventKey]consentv1.EventKind{}
	retracted := map[eventKey]bool{}
	for _, t := range targets {
		for _, event := range t.events {
			if event.isRetracted {
				retracted[keyOf(t, event)] = true
			} else {
				ids[normalizedID(t.id)] = true
				pending[keyOf(t, event)] = event.kind
			}
		}
	}

	s.Kinds, s.OptOuts, s.Erasures = map[string]int{}, 0, 0
	for key, kind := range pending {
		delete(retracted, key) // a link may be retracted under only one of its ids
		s.Kinds[cli.NameOf(kind)]++
		switch kind {
		case consentv1.EventKind_EVENT_KIND_REFUSED, consentv1.EventKind_EVENT_KIND_WITHDRAWN,
			consentv1.EventKind_EVENT_KIND_OBJECTED, consentv1.EventKind_EVENT_KIND_SUPPRESSED:
			s.OptOuts++
		case consentv1.EventKind_EVENT_KIND_ERASED:
			s.Erasures++
		}
	}
	s.Events, s.IDs, s.AlreadyRetracted = len(pending), len(ids), len(retracted)
}

// eventKey is equal for the copies of a link under its ids, and for an event that is listed under
// several spellings of its id.
type eventKey struct {
	id  string
	ref eventRef

	link  string
	stamp consent.Time
}

func keyOf(t *target, event targetEvent) eventKey {
	if event.link != "" {
		return eventKey{link: event.link, stamp: event.stamp}
	}
	return eventKey{id: normalizedID(t.id), ref: event.eventRef}
}

// addPreview counts the changed answers of a group of ids. The comparison may be nil.
func (s *retractSummary) addPreview(ids int, comparison *consentv1.Comparison) {
	if comparison == nil {
		s.notCompared += ids
		s.Incomplete = true
	}

	for _, id := range comparison.GetSubjects() {
		s.Allowed.add(id.GetAnswers(), answerdiff.Gains)
		s.Denied.add(id.GetAnswers(), answerdiff.Loses)
	}
}

// warn reports the effects that the counts leave out.
func (s *retractSummary) warn(c *cli.Context) {
	if s.notCompared > 0 {
		c.Messagef("consentd: warning: more answers may change: failed to compare %s. An id is "+
			"invalid for checks, the server is overloaded, or a person's events need several "+
			"writes, between which checks see a partial repair",
			wording.CountOf(s.notCompared, "id"))
	}
	if s.Erasures > 0 {
		c.Messagef("consentd: warning: retractions don't restore erased data: record birth dates " +
			"and countries again, or children are treated as adults")
	}
}

// count formats a number of changed ids, which may be a lower bound.
func (s *retractSummary) count(changed changedIDs) string {
	if s.Incomplete {
		return fmt.Sprintf("at least %d", changed.IDs)
	}
	return strconv.Itoa(changed.IDs)
}

// question returns the prompt before the first write.
func (s *retractSummary) question() string {
	return fmt.Sprintf("Retract %s of %s, including %s and %s? Ids that become allowed: %s, "+
		"denied: %s.", wording.CountOf(s.Events, "event"), wording.CountOf(s.IDs, "id"),
		wording.CountOf(s.OptOuts, "opt-out"), wording.CountOf(s.Erasures, "erasure"),
		s.count(s.Allowed), s.count(s.Denied))
}

func (s *retractSummary) printTable(w io.Writer) {
	label := "retracted"
	if s.DryRun {
		label = "to retract"
	}
	fmt.Fprintf(w, "%s:\t%s of %s\n", label, wording.CountOf(s.Events, "event"),
		wording.CountOf(s.IDs, "id"))
	cli.PrintCounts(w, s.Kinds)
	fmt.Fprintf(w, "opt-outs:\t%d\nerasures:\t%d\n", s.OptOuts, s.Erasures)
	fmt.Fprintf(w, "already retracted:\t%d\n", s.AlreadyRetracted)

	fmt.Fprintf(w, "ids that become allowed:\t%s\n", s.count(s.Allowed))
	cli.PrintCounts(w, s.Allowed.Permissions)
	fmt.Fprintf(w, "ids that become denied:\t%s\n", s.count(s.Denied))
	cli.PrintCounts(w, s.Denied.Permissions)
}
