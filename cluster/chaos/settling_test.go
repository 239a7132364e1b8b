package chaos

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
)

// settled returns a history with a state transfer from index 20 to 22. It includes a grant before
// the transfer, a grant retried across it, and a concurrent withdrawal.
func settled(more ...Op) *History {
	repeated := with(write(Grant, 0, 140, 20), func(o *Op) { o.Stamp = 4 })
	h := historyOf(
		inEpoch(2, repeated),
		write(Grant, 0, 10, 5),
		write(Withdraw, 60, 70, 21),
		check(Full, 80, 81, 21, false),
		inEpoch(2, check(Full, 130, 131, 22, false)),
	)
	h.MaySettle = true
	h.Ops = append(h.Ops, more...)

	for _, recorded := range h.Recorded {
		for i := range recorded["anna"] {
			e := &recorded["anna"][i]
			e.Revision = consent.Revision{Epoch: 2, Index: max(e.Revision.Index, 20)}
		}
	}
	return h
}

func TestCheckersAcceptSettling(t *testing.T) {
	if err := CheckHistory(settled()); err != nil {
		t.Error(err)
	}
}

func TestCheckersFindFaultsOfSettling(t *testing.T) {
	unexpected := settled()
	unexpected.MaySettle = false
	misplaced := settled()
	misplaced.Recorded["a"]["anna"][1].Revision.Index++
	backdated := with(write(Grant, 150, 160, 25), func(o *Op) { o.Stamp = 3 })

	tests := []struct {
		name    string
		history *History
		want    string
	}{
		{"no older release took part", unexpected, "different epoch"},
		{"an event has another index", misplaced, "different revision"},
		{"a write of the old epoch is lost", settled(write(Withdraw, 20, 30, 7)), "is lost on"},
		{"a withdrawal is ignored", settled(inEpoch(2, check(Fast, 300, 301, 22, true))), "no state"},
		{"the old epoch continues", settled(check(Fast, 150, 151, 23, false)), "overlaps"},
		{"an index has two epochs", settled(check(Fast, 150, 151, 22, false)), "overlaps"},
		{"a later write is backdated", withRecorded(settled(), inEpoch(2, backdated)), "is stamped"},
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
