package store

import (
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
)

// linkStory writes steps such as "link a b" or "unlink a", an hour apart. A step that ends in
// "dated" has a time of its own, and the others are stamped.
type linkStory struct {
	*feeder
	steps []string
}

func storyKey(id string) Key { return nthKey(uint64(id[0])) }

// write writes the step at an index.
func (s linkStory) write(index int) {
	s.tb.Helper()
	step, isDated := strings.CutSuffix(s.steps[index], " dated")
	words := strings.Fields(step)
	key := storyKey(words[1])
	at := firstStamp - 100*hour + consent.Time(index)*hour

	c := s.command(key, event(consent.Objected, at, "games"))
	switch words[0] {
	case "link":
		c.Write.Events = linkEvents(at, key, storyKey(words[2]))
	case "unlink":
		c = s.command(key, event(consent.Unlinked, at))
		c.Write.Events[0].Event.Stamped = !isDated
	}
	s.mustApply(c)
}

// The ids a and b part, and are linked again. The id c was linked with b before.
func TestReunion(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		story     string
		late      []int // the indexes of the steps that arrive last
		isAllowed bool
	}{
		"c stays out": {
			story:     "link a b, link b c, unlink a, unlink b, link a b, object c",
			isAllowed: true,
		},
		"after further logins": {
			story:     "link a b, link b c, unlink a, unlink b, link a b, link a b, link a b, object c",
			isAllowed: true,
		},
		"c came after a had left": {
			story:     "link a b, unlink a, link b c, object c, unlink b, link a b",
			isAllowed: true,
		},
		"c has objected while it was linked with a": {
			story: "link a b, link b c, object c, unlink a, unlink b, link a b",
		},
		"a came back before b left": {
			story: "link a b, link b c, unlink a, link a b, unlink b, link a b, object c",
		},
		"the history has dropped the link by which a came back": {
			story: "link a b, link b c, unlink a, link a b, unlink b, link a b, object c",
			late:  []int{2, 4},
		},
		"an unlink has a date of its own": {
			story: "link a b, link b c, unlink a dated, unlink b, link a b, object c",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
			f.mustPutPolicy([]byte(newOwnerPolicy), "")

			s := linkStory{f, strings.Split(tt.story, ", ")}
			for i := range s.steps {
				if !slices.Contains(tt.late, i) {
					s.write(i)
				}
			}
			for _, i := range tt.late {
				s.write(i)
			}

			if got := f.allows(storyKey("a"), "games"); got != tt.isAllowed {
				t.Errorf("games under a: allowed %t", got)
			}
			if !f.replaysAlike() {
				t.Error("the same log led to another state")
			}
		})
	}
}
