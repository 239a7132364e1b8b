package chaos

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
)

// inEpoch returns a copy of o with its revision in the given epoch.
func inEpoch(epoch uint64, o Op) Op { return with(o, func(o *Op) { o.Revision.Epoch = epoch }) }

// restored returns a history with a backup taken at 40-50 ms and restored at 100-120 ms. The backup
// contains the grant "kept" but not the later withdrawal "lost".
func restored(more ...Op) *History {
	kept, lost := write(Grant, 0, 10, 5), write(Withdraw, 60, 70, 7)
	h := historyOf(kept, lost)
	h.Ops = append(h.Ops, more...)
	h.Restore = &Restore{
		Began: ms(40), Ended: ms(50), Call: ms(100), Return: ms(120),
		Revision: consent.Revision{Epoch: 2, Index: 22},
	}
	for _, recorded := range h.Recorded {
		recorded["anna"] = []Event{
			{kept.Reference, consent.Revision{Epoch: 2, Index: 20}, kept.Stamp, kept.Stamp},
		}
	}
	return h
}

// withRecorded adds a new-epoch write to both the operations and the recorded events.
func withRecorded(h *History, o Op) *History {
	h.Ops = append(h.Ops, o)
	for _, recorded := range h.Recorded {
		recorded[o.Subject] = append(recorded[o.Subject], Event{
			o.Reference, o.Revision, o.Stamp, o.Stamp,
		})
	}
	return h
}

func TestCheckersAcceptRestore(t *testing.T) {
	tests := map[string]*History{
		"only writes in the backup survive": restored(
			check(Full, 80, 81, 7, false), // reads the old state
			// This check started before the restore was acknowledged.
			check(Fast, 119, 121, 7, false),
			inEpoch(2, check(Full, 130, 131, 22, true)),   // reads the new state
			inEpoch(2, check(Fast, 9000, 9001, 22, true)), // long after the lost withdrawal
			with(write(Withdraw, 90, 91, 0), func(o *Op) {
				o.Outcome, o.Reference = Unknown, "lost"
			}),
		),
		"writes continue": withRecorded(
			restored(inEpoch(2, check(Full, 150, 151, 25, false))),
			inEpoch(2, write(Withdraw, 130, 140, 25)),
		),
		"write retried across the restore": withRecorded(
			restored(check(Full, 96, 97, 9, true)), inEpoch(2, write(Grant, 95, 140, 25)),
		),
		"backed-up write retried across the restore": withRecorded(restored(),
			inEpoch(2, with(write(Grant, 30, 140, 20), func(o *Op) { o.Stamp = 6 }))),
		"late duplicate of an acknowledged write": func() *History {
			late := write(Grant, 80, 90, 9)
			h := withRecorded(
				restored(late, check(Full, 91, 92, 9, true)), inEpoch(2, write(Grant, 80, 90, 25)),
			)
			h.Ops = h.Ops[:len(h.Ops)-1] // the caller only saw the first acknowledgement
			for _, recorded := range h.Recorded {
				recorded["anna"][1].Reference = late.Reference
			}
			return h
		}(),
		"it was never acknowledged": func() *History {
			h := restored(inEpoch(2, check(Full, 130, 131, 22, true)))
			h.Restore.Return, h.Restore.Revision.Index = Never, 0
			return h
		}(),
	}
	for name, h := range tests {
		t.Run(name, func(t *testing.T) {
			if err := CheckHistory(h); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestCheckersFindFaultsOfARestore(t *testing.T) {
	changed := func(f func(h *History)) *History {
		h := restored()
		f(h)
		return h
	}
	tests := []struct {
		name    string
		history *History
		want    string
	}{
		{
			"backup lacks an earlier write",
			changed(func(h *History) { h.Restore.Began = ms(80); h.Restore.Ended = ms(90) }),
			"is missing from it",
		},
		{
			"backup contains a later write",
			changed(func(h *History) { h.Restore.Began, h.Restore.Ended = -ms(2), -ms(1) }),
			"is in it",
		},
		{
			"another stamp", changed(func(h *History) { h.Recorded["a"]["anna"][0].Stamp++ }),
			"different stamp",
		},
		{
			"a write to the new state is lost", restored(inEpoch(2, write(Grant, 130, 140, 25))),
			"is lost on",
		},
		{
			"allowed from the old state long after", restored(check(Fast, 221, 222, 5, true)),
			"more than the staleness bound",
		},
		{
			"old state reported as fresh",
			restored(with(check(Fast, 130, 131, 7, false), func(o *Op) { o.Age = ms(5) })),
			"lacks a restore",
		},
		{
			"fully consistent with the old state", restored(check(Full, 121, 122, 7, false)),
			"lacks a restore",
		},
		{
			"new state before the restore request",
			restored(inEpoch(2, check(Fast, 90, 91, 22, true))),
			"only requested",
		},
		{
			"the new state before the restore's index",
			restored(inEpoch(2, check(Fast, 130, 131, 19, true))), "precedes the restored events",
		},
		{
			"the old state after the restore's index", restored(check(Fast, 90, 91, 30, false)),
			"follows the restore",
		},
		{"written to the old state", restored(write(Grant, 130, 131, 21)), "written to a state"},
		{"a third epoch", restored(inEpoch(3, check(Fast, 90, 91, 7, false))), "different epoch"},
		{
			"denied though the backup grants it",
			restored(inEpoch(2, check(Full, 130, 131, 22, false))),
			"isn't linearizable",
		},
		{
			"allowed for too long in the new state",
			withRecorded(
				restored(inEpoch(2, check(Fast, 250, 251, 25, true))),
				inEpoch(2, write(Withdraw, 130, 140, 25)),
			),
			"stale: ",
		},
		{
			"the old state, wrong before the restore", restored(check(Full, 80, 81, 7, true)),
			"isn't linearizable",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			err := CheckHistory(tt.history)
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("CheckHistory() = %v, want an error containing %q", err, tt.want)
			}
		})
	}
}
