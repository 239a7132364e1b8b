package linkgraph

import (
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/google/go-cmp/cmp"
)

// histories is a Source that counts its reads.
type histories struct {
	events map[Key][]event.Event
	reads  int
}

func (h *histories) Periods(key Key) []rules.LinkPeriod {
	h.reads++
	return rules.Record(nil).LinkPeriods(h.events[key])
}

func keyOf(letter rune) Key { return Key{uint64(letter)} }

// play builds histories from a script whose steps have the timestamps 1, 2, 3 and so on. "ab" links
// ids a and b, and "-a" unlinks a. All events arrive in order.
func play(story string) *histories {
	h := &histories{events: map[Key][]event.Event{}}
	for i, step := range strings.Fields(story) {
		letters, isUnlink := strings.CutPrefix(step, "-")
		var ids []Key
		for _, letter := range letters {
			ids = append(ids, keyOf(letter))
		}

		e := event.Event{
			Kind: event.Linked, OccurredAt: consent.Time(i + 1), Linked: ids, Anew: true,
		}
		if isUnlink {
			e.Kind, e.Linked, e.Prompt = event.Unlinked, []Key{ids[0], ids[0]}, true
		}
		for _, id := range ids {
			h.events[id] = append(h.events[id], e)
		}
	}
	return h
}

func TestLinks(t *testing.T) {
	now := func(letter rune) Link { return Link{keyOf(letter), event.MaxTime} }
	until := func(letter rune, at consent.Time) Link { return Link{keyOf(letter), at} }

	for _, tt := range []struct {
		name, story string
		want        []Link // the links of id a
	}{
		{"no link", "bc", nil},
		{"links add up", "ab bc", []Link{now('b'), now('c')}},
		{"a former link comes last", "ab ac -b", []Link{now('c'), until('b', 3)}},
		{"an id that has left still connects", "ab bc -b", []Link{now('c'), until('b', 3)}},
		{"the first to leave ends the link", "ab -b -a", []Link{until('b', 2)}},
		{"the latest end applies", "ab -b ab -b", []Link{until('b', 4)}},
		{"a login brings the group back", "ab bc -a ab", []Link{now('b'), now('c')}},
		{"a reunion doesn't restore the group", "ab bc -a -b ab", []Link{now('b'), until('c', 3)}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := New(play(tt.story)).AppendLinks(nil, keyOf('a'))
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("AppendLinks(a) mismatch (-want +got):\n%s", diff)
			}
			if !slices.IsSortedFunc(got, Compare) {
				t.Errorf("AppendLinks(a) = %v, want sorted links", got)
			}
		})
	}
}

func TestPeriods(t *testing.T) {
	g := New(play("ab -a ab -a ac -b"))
	if got, want := g.Ends(keyOf('b'), keyOf('a')), []consent.Time{4, 2}; !slices.Equal(got, want) {
		t.Errorf("Ends(b, a) = %v, want %v", got, want)
	}
	if got := g.LastLeaving(keyOf('a'), 1); got != 6 {
		t.Errorf("LastLeaving(a, 1) = %d, want 6", got)
	}
	if g.IsLinked(keyOf('a'), []Key{keyOf('a'), keyOf('b')}) {
		t.Error("IsLinked(a, b) after an unlink = true, want false")
	}
}

// TestGroupIsResolvedOnce checks that each history is read only once, even if an id was linked and
// unlinked 1,000 times.
func TestGroupIsResolvedOnce(t *testing.T) {
	h := play("bc" + strings.Repeat(" ab -a", 1000))
	g := New(h)
	for _, key := range g.Connected(keyOf('a')) {
		g.AppendLinks(nil, key)
	}

	if h.reads != 3 || g.searches > 10 {
		t.Errorf("got %d reads and %d searches, want 3 reads and at most 10 searches",
			h.reads, g.searches)
	}
}
