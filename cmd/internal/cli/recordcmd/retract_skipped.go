package recordcmd

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/wording"
)

// skippedEvents holds the events that can't be retracted, because their id's history is too long.
// Such an id is usually a made-up one, such as "guest", and must not block everybody else's repair.
type skippedEvents struct {
	mu   sync.Mutex
	byID map[string]*target
}

// add skips the events of t, and all events of that id that aren't written yet.
func (s *skippedEvents) add(t *target) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byID[t.id] = t.only(slices.Clone(t.events))[0]
}

// filter returns the group without the skipped ids, and adds their events to the skipped events.
func (s *skippedEvents) filter(group []*target) (rest []*target) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range group {
		if skipped, isSkipped := s.byID[t.id]; isSkipped {
			skipped.events = append(skipped.events, t.events...)
		} else {
			rest = append(rest, t)
		}
	}
	return rest
}

// without returns the ids without their skipped events.
func (s *skippedEvents) without(targets []*target) (rest []*target) {
	for _, t := range targets {
		isSkipped := map[eventRef]bool{}
		if skipped, found := s.byID[t.id]; found {
			for _, event := range skipped.events {
				isSkipped[event.eventRef] = true
			}
		}
		rest = append(rest, t.where(func(e targetEvent) bool { return !isSkipped[e.eventRef] })...)
	}
	return rest
}

// report prints each skipped id with its remedy, and returns an error if there is any.
func (s *skippedEvents) report(c *cli.Context, file string) error {
	if len(s.byID) == 0 {
		return nil
	}

	for _, id := range slices.Sorted(maps.Keys(s.byID)) {
		t := s.byID[id]
		c.Messagef("%s:%d: skipped %s of %s, whose history is too long for retractions "+
			"(HISTORY_TOO_LONG)", file, firstLine(t), wording.CountOf(len(t.events), "event"),
			wording.ShellQuote(id))
		printRemedies(c, t)
	}
	return fmt.Errorf("can't retract the events of %s, but the other ids aren't affected: follow "+
		"the remedies above instead of running this command again",
		wording.CountOf(len(s.byID), "id"))
}

// printRemedies prints the commands that take the place of an id's retractions.
func printRemedies(c *cli.Context, t *target) {
	command := func(verb string, args ...string) string {
		words := []string{"consentd record", verb}
		if c.Tenant() != cli.DefaultTenant {
			words = append(words, "--tenant", wording.ShellQuote(c.Tenant()))
		}
		if strings.HasPrefix(t.id, "-") {
			words = append(words, "--")
		}
		return strings.Join(append(words, args...), " ")
	}
	id := wording.ShellQuote(t.id)

	// A link can be retracted under either of its ids.
	if len(t.links) > 0 {
		c.Messagef("  First remove each remaining wrong link, which shares this id's opt-outs "+
			"and erasure. In the listing, the other id has an event with the same .link: %s",
			command("unlink", "OTHER_ID", id))
	}
	c.Messagef("  If the id is made up, erase it: %s", command("erase", id))
	c.Messagef("  If it is a person's id, a wrong refusal or withdrawal ends with their next "+
		"consent. For a wrong consent: %s",
		command("invalidate", id, "PERMISSION"))
}
