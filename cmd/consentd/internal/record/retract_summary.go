package record

import (
	"fmt"
	"io"
	"slices"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/answerdiff"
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

	Allowed changedPeople `json:"become_allowed"`
	Denied  changedPeople `json:"become_denied"`

	// NotCompared counts the ids whose answers are unknown. NotAtomic counts those among them that
	// need several writes.
	NotCompared int `json:"ids_not_compared"`
	NotAtomic   int `json:"ids_not_atomic"`
	// PartlyCompared counts the ids that have a link to an id outside the file.
	PartlyCompared int `json:"ids_partly_compared"`

	isServerOld bool // some kinds of checks weren't compared
}

// changedPeople counts the people whose answers change in one direction.
type changedPeople struct {
	People      int            `json:"people"`
	Permissions map[string]int `json:"permissions"`
}

// add counts one person, given the answers under all of their ids.
func (p *changedPeople) add(
	answers []*consentv1.ComparedAnswer, changes func(*consentv1.ComparedAnswer) bool,
) {
	changed := map[string]bool{}
	for _, answer := range answers {
		if changes(answer) {
			changed[answer.GetPermission()] = true
		}
	}

	for permission := range changed {
		p.Permissions[permission]++
	}
	if len(changed) > 0 {
		p.People++
	}
}

// newRetractSummary counts the events of a file.
func newRetractSummary(targets []*target) *retractSummary {
	s := &retractSummary{
		Kinds:   map[string]int{},
		Allowed: changedPeople{Permissions: map[string]int{}},
		Denied:  changedPeople{Permissions: map[string]int{}},
	}

	ids := map[string]bool{}
	pending := map[eventKey]consentv1.EventKind{}
	skipped := map[eventKey]bool{}
	for _, t := range targets {
		for _, event := range t.events {
			ids[normalizedID(t.id)] = true
			pending[keyOf(t, event)] = event.kind
		}
		for _, event := range t.skipped {
			skipped[keyOf(t, event)] = true
		}
	}

	for key, kind := range pending {
		delete(skipped, key) // a link may be retracted under only one of its ids
		s.Kinds[cli.NameOf(kind)]++
		switch kind {
		case consentv1.EventKind_EVENT_KIND_REFUSED, consentv1.EventKind_EVENT_KIND_WITHDRAWN,
			consentv1.EventKind_EVENT_KIND_OBJECTED, consentv1.EventKind_EVENT_KIND_SUPPRESSED:
			s.OptOuts++
		case consentv1.EventKind_EVENT_KIND_ERASED:
			s.Erasures++
		}
	}
	s.Events, s.IDs, s.AlreadyRetracted = len(pending), len(ids), len(skipped)
	return s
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

// addPreview counts the changed answers of a group of linked ids.
func (s *retractSummary) addPreview(
	group []*target, comparison *consentv1.Comparison, isAtomic bool,
) {
	if !isAtomic {
		s.NotAtomic += len(group)
	}
	if comparison == nil {
		s.NotCompared += len(group)
		return
	}

	s.PartlyCompared += countLinkedToOthers(group)
	s.isServerOld = s.isServerOld || !comparison.GetAllChecksCompared()
	for _, answers := range answersByPerson(group, comparison) {
		s.Allowed.add(answers, answerdiff.Gains)
		s.Denied.add(answers, answerdiff.Loses)
	}
}

// answersByPerson returns the compared answers of each person in a group. The links that remain
// decide who is a person: customers who were linked to "guest" by mistake are many people.
func answersByPerson(
	group []*target, comparison *consentv1.Comparison,
) (byPerson [][]*consentv1.ComparedAnswer) {
	// The ids outside the file have no name, and share the key "".
	byID := map[string][]*consentv1.ComparedAnswer{}
	for _, compared := range comparison.GetSubjects() {
		byID[compared.GetSubject()] = append(byID[compared.GetSubject()], compared.GetAnswers()...)
	}

	for _, person := range groupByLinks(group, func(link targetLink) bool { return link.isKept }) {
		var answers []*consentv1.ComparedAnswer
		for _, t := range person {
			answers = append(answers, byID[t.id]...)
		}
		byPerson = append(byPerson, answers)
	}

	// If all links remain, the ids outside the file belong to the group's only person. Otherwise
	// they may be other people, whom their own groups already count.
	if !slices.ContainsFunc(group, (*target).retractsLink) {
		byPerson[0] = append(byPerson[0], byID[""]...)
	}
	return byPerson
}

func (t *target) retractsLink() bool {
	return slices.ContainsFunc(t.links, func(link targetLink) bool { return !link.isKept })
}

// countLinkedToOthers returns how many ids of a group have a link to an id outside it. That id may
// connect several groups. If each has a wrong opt-out, no preview shows the person as allowed.
func countLinkedToOthers(group []*target) (count int) {
	idsByLink := map[string]map[string]bool{}
	for _, t := range group {
		for _, link := range t.links {
			if idsByLink[link.name] == nil {
				idsByLink[link.name] = map[string]bool{}
			}
			idsByLink[link.name][normalizedID(t.id)] = true
		}
	}

	leavesGroup := func(link targetLink) bool { return len(idsByLink[link.name]) < link.size }
	for _, t := range group {
		if slices.ContainsFunc(t.links, leavesGroup) {
			count++
		}
	}
	return count
}

// warn reports what the counts of people leave out.
func (s *retractSummary) warn(c *cli.Context) {
	const incomplete = "consentd: warning: more answers may change: "
	if s.NotAtomic > 0 {
		c.Messagef(incomplete+"too many events to compare for %s. They need several writes, so "+
			"checks may briefly see a partial repair", cli.CountOf(s.NotAtomic, "id"))
	}
	if n := s.NotCompared - s.NotAtomic; n > 0 {
		c.Messagef(incomplete+"failed to compare %s: an id is invalid for checks, checks are "+
			"failing, or the server is overloaded", cli.CountOf(n, "id"))
	}
	if s.PartlyCompared > 0 {
		c.Messagef(incomplete+"ids outside the file are linked to %s in it",
			cli.CountOf(s.PartlyCompared, "id"))
	}
	if s.isServerOld {
		c.Messagef(incomplete+"%s", answerdiff.OldServer)
	}
}

// question returns the prompt before the first write.
func (s *retractSummary) question() string {
	return fmt.Sprintf("Retract %s of %s, including %s and %s? People who become allowed: %d, "+
		"denied: %d.", cli.CountOf(s.Events, "event"), cli.CountOf(s.IDs, "id"),
		cli.CountOf(s.OptOuts, "opt-out"), cli.CountOf(s.Erasures, "erasure"),
		s.Allowed.People, s.Denied.People)
}

func (s *retractSummary) printTable(w io.Writer) {
	label := "retracted"
	if s.DryRun {
		label = "to retract"
	}
	fmt.Fprintf(w, "%s:\t%s of %s\n", label, cli.CountOf(s.Events, "event"),
		cli.CountOf(s.IDs, "id"))
	cli.PrintCounts(w, s.Kinds)
	fmt.Fprintf(w, "already retracted:\t%d\n", s.AlreadyRetracted)

	fmt.Fprintf(w, "people who become allowed:\t%d\n", s.Allowed.People)
	cli.PrintCounts(w, s.Allowed.Permissions)
	fmt.Fprintf(w, "people who become denied:\t%d\n", s.Denied.People)
	cli.PrintCounts(w, s.Denied.Permissions)
}
