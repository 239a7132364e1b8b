package store

import (
	"strconv"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testlong"
)

// linkStory runs scripted steps such as "link a b" or "unlink a", with timestamps two seconds
// apart.
//
//   - The suffix "~3" backdates a step to between steps 3 and 4, so that it arrives late.
//   - The suffix "dated" gives an unlink an explicit timestamp.
//   - "retract 3" retracts step 3, which must be a link of a and b.
//   - "old" switches to the rules of release 0.4.0, and "upgrade" switches back an hour later.
//   - "import" imports a link of a and b, and "undo" undoes the first import.
//   - "restore" restores the backup.
type linkStory struct {
	*feeder
	rules   version.Rules
	times   []consent.Time // the timestamp of each step so far
	imports []uint64
	backup  []byte
}

func storyKey(id string) Key { return nthKey(uint64(id[0])) }

// timeOf returns the timestamp of the given 1-based step.
func (s *linkStory) timeOf(number string) consent.Time {
	s.tb.Helper()
	n, err := strconv.Atoi(number)
	if err != nil {
		s.tb.Fatal(err)
	}
	return s.times[n-1]
}

func (s *linkStory) write(step string) {
	s.tb.Helper()
	s.stamp += 2 * second
	at := s.stamp
	step, after, isLate := strings.Cut(step, " ~")
	if isLate {
		at = s.timeOf(after) + second
	}
	s.times = append(s.times, at)

	var events []KeyedEvent
	switch words := strings.Fields(step); words[0] {
	case "old":
		s.rules = version.SharedUnlinkRules
		return
	case "upgrade":
		s.rules = version.NewestRules
		s.stamp += hour
		return
	case "import":
		s.importLink(at)
		return
	case "undo":
		s.undoImport(s.imports[0])
		return
	case "restore":
		s.replaceKeeping(s.tb, 1, s.backup)
		return
	case "link":
		events = linkEvents(at, storyKey(words[1]), storyKey(words[2]))
	case "unlink":
		unlink := eventAt(event.Unlinked, at)
		unlink.Stamped = !strings.HasSuffix(step, " dated")
		events = []KeyedEvent{{storyKey(words[1]), unlink}}
	case "retract":
		for _, link := range linkEvents(s.timeOf(words[1]), storyKey("a"), storyKey("b")) {
			events = append(events, KeyedEvent{link.Key, retractionOf(at, link.Event)})
		}
	case "object":
		events = []KeyedEvent{{storyKey(words[1]), eventAt(event.Objected, at, "games")}}
	}

	c := s.command(Key{})
	c.Write.Events = events
	c.Rules = s.rules
	s.mustApply(c)
}

func (s *linkStory) importLink(at consent.Time) {
	s.tb.Helper()
	number := s.beginImport()
	s.imports = append(s.imports, number)

	c := s.importRows(number, Key{})
	c.Write.Events = linkEvents(at, storyKey("a"), storyKey("b"))
	c.Write.Rows = []uint64{1, 1}
	s.mustApply(c)
}

// TestReunion unlinks and relinks ids a and b. It checks whether a is affected by an objection of
// c, which was previously linked to b.
func TestReunion(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const linked = "link b c, link a b, "
	for name, tt := range map[string]struct {
		story     string
		isAllowed bool
	}{
		"c stays out": {
			linked + "unlink a, unlink b, link a b, object c", true,
		},
		"after further logins": {
			linked + "unlink a, unlink b, link a b, link a b, link a b, object c", true,
		},
		"c came after a had left": {
			"link a b, unlink a, link b c, object c, unlink b, link a b", true,
		},
		"c has objected while it was linked with a": {
			linked + "object c, unlink a, unlink b, link a b", false,
		},
		"a came back before b left": {
			linked + "unlink a, link a b, unlink b, link a b, object c", false,
		},
		"an unlink has a date of its own": {
			linked + "unlink a dated, unlink b, link a b, object c", false,
		},

		// In the remaining cases, id a was relinked before b was unlinked, but a's history lacks
		// that link event.
		"both unlinks are late": {
			linked + "link a b, link a b, unlink a ~2, unlink b ~3, object c", false,
		},
		"a late link hides the gap": {
			linked + "link a b, unlink b, link a b, unlink a ~2, object c, link a b ~4", false,
		},
		"the original is retracted": {
			linked + "unlink a, link a b, link a b, unlink b, link a b, link a b ~6, retract 4, " +
				"object c", false,
		},
		"the original and the newest replay are retracted": {
			linked + "link a b, unlink b, link a b, retract 5, retract 2, unlink a, link a b, " +
				"object c", false,
		},
		"a restore leaves the retracted original out": {
			linked + "unlink a, link a b, link a b, unlink b, import, link a b, retract 4, " +
				"object c, restore", false,
		},
		"the original is undone": {
			linked + "unlink a, import, link a b, unlink b, import, link a b, object c, undo",
			false,
		},
		"the original is undone, and a late link hides the gap": {
			linked + "unlink a, import, link a b, unlink b, link a b, link a b ~6, object c, undo",
			false,
		},
		"an outdated log has the replay": {
			"old, " + linked + "link a b, upgrade, unlink a ~3, unlink b, link a b, object c",
			false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
			f.mustPutPolicy([]byte(newOwnerPolicy), "")

			s := linkStory{feeder: f, rules: version.NewestRules, backup: snapshotOf(t, f.store)}
			for step := range strings.SplitSeq(tt.story, ", ") {
				s.write(step)
			}

			if got := f.allows(storyKey("a"), "games"); got != tt.isAllowed {
				t.Errorf("allows(a, games) = %t, want %t", got, tt.isAllowed)
			}
			if !f.replaysAlike() {
				t.Error("replaying the log produced a different state")
			}
		})
	}
}
