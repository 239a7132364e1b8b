// Package testhistory generates random histories of the replicated state, and validates a cache's
// answers against them.
package testhistory

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// History is a sequence of states, oldest first. Subjects are identified by number. It isn't safe
// for concurrent use.
type History struct{ States []State }

// State is the replicated state at a revision.
type State struct {
	At         consent.Revision
	Changed    []int // the subjects that changed at this revision
	AckedAt    time.Time
	Policy     int64    // the tenant's policy version
	lastChange []uint64 // log index of each subject's last change, or 0
}

// New returns an empty history that starts at the given revision.
func New(at consent.Revision, subjects int) *History {
	return &History{States: []State{{
		At:         at,
		AckedAt:    time.Now(),
		Policy:     1,
		lastChange: make([]uint64, subjects),
	}}}
}

// Newest returns the newest state.
func (h *History) Newest() *State { return &h.States[len(h.States)-1] }

// Add advances the log index by the given amount, and appends a state in which the given subjects
// changed.
func (h *History) Add(indexes uint64, changed ...int) *State {
	next := *h.Newest()
	next.At.Index += indexes
	next.AckedAt = time.Now()
	next.Changed = changed
	next.lastChange = slices.Clone(next.lastChange)
	for _, subject := range changed {
		next.lastChange[subject] = next.At.Index
	}
	h.States = append(h.States, next)
	return h.Newest()
}

// AddRandom appends a random write or, less often, a policy update or a restore.
func (h *History) AddRandom(random *rand.Rand) *State {
	indexes := 1 + random.Uint64N(3)
	switch r := random.Float64(); {
	case r < 0.01:
		restored := h.States[random.IntN(len(h.States))]
		next := h.Add(indexes)
		next.At.Epoch++
		next.lastChange = restored.lastChange
	case r < 0.15:
		h.Add(indexes).Policy++
	default:
		var changed []int
		for range 1 + random.IntN(2) {
			changed = append(changed, random.IntN(len(h.Newest().lastChange)))
		}
		h.Add(indexes, changed...)
	}
	return h.Newest()
}

// Find returns the position of a revision in States, and whether it exists.
func (h *History) Find(at consent.Revision) (i int, found bool) {
	i, found = slices.BinarySearchFunc(h.States, at.Index, func(s State, index uint64) int {
		return int(int64(s.At.Index) - int64(index))
	})
	return i, found && h.States[i].At == at
}

// Record returns a subject's record, which is nil before the first change.
func (s *State) Record(subject int) rules.Record {
	if s.lastChange[subject] == 0 {
		return nil
	}
	ev := event.Event{Kind: event.Erased, OccurredAt: consent.TimeOf(time.Unix(1.7e9, 0))}
	record, _ := rules.Fold(nil, ev, rules.FoldContext{
		Tenant: 1,
		Index:  s.lastChange[subject],
	})
	return record
}

// Tenant returns the test tenant, with this state's epoch and policy version.
func (s *State) Tenant() *policy.Tenant {
	return &policy.Tenant{
		Name:   "shop",
		Number: 1,
		Epoch:  s.At.Epoch,
		Policy: &policy.Policy{Version: s.Policy},
	}
}

// JudgeView verifies that v matches a state in the history, and that no later state was
// acknowledged before v.FreshAsOf.
func (h *History) JudgeView(v backend.View) error {
	i, found := h.Find(v.Revision)
	if !found {
		return fmt.Errorf("revision %+v not found in the history", v.Revision)
	}
	if got, want := v.Tenants["shop"].Policy.Version, h.States[i].Policy; got != want {
		return fmt.Errorf("policy version at %+v = %d, want %d", v.Revision, got, want)
	}
	if i+1 < len(h.States) && h.States[i+1].AckedAt.Before(v.FreshAsOf) {
		return fmt.Errorf("view at %+v has FreshAsOf = %v, but misses %+v, acknowledged at %v",
			v.Revision, v.FreshAsOf, h.States[i+1].At, h.States[i+1].AckedAt)
	}
	return nil
}

// JudgeRecord returns an error unless record was the subject's record at some revision between from
// and to, within from's epoch.
func (h *History) JudgeRecord(from, to consent.Revision, subject int, record rules.Record) error {
	first, _ := h.Find(from)
	last, _ := h.Find(to)
	for i := first; i <= last; i++ {
		s := &h.States[i]
		if s.At.Epoch == from.Epoch && s.lastChange[subject] == record.Index() {
			return nil
		}
	}
	return fmt.Errorf("subject %d: record index = %d, want one in the revision range (at %+v: %d)",
		subject, record.Index(), to, h.States[last].lastChange[subject])
}
