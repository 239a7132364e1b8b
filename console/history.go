package console

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/people"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// eventData is an entry of the history.
type eventData struct {
	people.EventText
	Name  string // "REVISION/POSITION" of an event that can be corrected, for the form
	IsUse bool

	Denied  string    // of a use that wasn't allowed: why
	Asks    []useLink // of a use: pages that say whether it was allowed
	Uses    []eventData
	Hidden  int  // number of uses that aren't in Uses
	Unclear bool // the use may have been allowed after all

	what string    // of a use: the text without its evidence
	at   time.Time // the same
}

// useLink leads to the page that says whether one permission was given.
type useLink struct{ Title, Path string }

// historyData is the history of a person, newest first.
type historyData struct {
	Shown   []eventData // similar uses are one entry
	Choices []historyChoice
}

// historyChoice shows a part of the history.
type historyChoice struct {
	Name     string // in the address
	Count    int
	IsChosen bool
}

const (
	historyAnswers = "answers" // what the person said, and whatever else isn't a use
	historyUses    = "uses"
	historyDenied  = "denied" // uses that weren't allowed
)

// describeEvent returns an entry of the history in words.
func describeEvent(words *people.Words, e *consentv1.RecordedEvent) eventData {
	entry := eventData{
		EventText: words.Event(e), IsUse: e.GetEvent().GetKind() == consentv1.EventKind_EVENT_KIND_USED,
	}
	if e.Position != nil && e.GetRetractedAt() == nil && e.GetRetainedUntil() == nil {
		entry.Name = fmt.Sprintf("%s/%d", e.GetRevision(), e.GetPosition())
	}
	return entry
}

// Evidence returns the text of a use without the part that its group has already said.
func (e eventData) Evidence() string { return strings.Trim(strings.TrimPrefix(e.Text, e.what), ".") }

// history returns the part of a person's history that the address names. Denied are the uses that
// weren't allowed.
func (r *request) history(
	words *people.Words, events []*consentv1.RecordedEvent,
	denied map[*consentv1.RecordedEvent]*people.Verdict,
) (h historyData) {
	chosen, counts := r.URL.Query().Get("show"), map[string]int{}
	var shown []eventData
	for _, e := range slices.Backward(events) {
		entry, kinds := describeEvent(words, e), []string{"", historyAnswers}
		if entry.IsUse {
			scope := e.GetEvent().GetScope()
			kinds[1], entry.at = historyUses, e.GetEvent().GetOccurredAt().AsTime()
			entry.what = strings.TrimSuffix(words.Event(&consentv1.RecordedEvent{
				Event: &consentv1.Event{Kind: e.GetEvent().GetKind(), Scope: scope},
			}).Text, ".")
			for _, name := range scope.GetPermissions() {
				entry.Asks = append(entry.Asks,
					useLink{words.Permission(name), r.who.rulingPath(name, entry.at)})
			}
		}
		if v := denied[e]; v != nil {
			entry.Denied, entry.Unclear, kinds = words.Verdict(v), v.Unclear, append(kinds, historyDenied)
		}
		for _, kind := range kinds {
			counts[kind]++
		}
		if slices.Contains(kinds, chosen) {
			shown = append(shown, entry)
		}
	}
	h.Shown = groupUses(words, shown)
	for _, name := range [...]string{"", historyAnswers, historyUses, historyDenied} {
		if counts[historyUses] > 0 && counts[name] > 0 {
			h.Choices = append(h.Choices, historyChoice{name, counts[name], name == chosen})
		}
	}
	return h
}

const (
	fewUses     = 2   // are listed one by one
	fewDenied   = 5   // the same for uses that weren't allowed
	listedInUse = 200 // uses of an entry for many
)

// groupUses makes one entry of the uses for the same purpose between two other events. Uses that
// weren't allowed are never in a group with others, and theirs says so.
func groupUses(words *people.Words, entries []eventData) (list []eventData) {
	type group struct{ what, denied string }
	groups := map[group]int{} // of the current run of uses: the index in list
	for _, e := range entries {
		if !e.IsUse || len(e.Details) > 0 {
			clear(groups)
			list = append(list, e)
			continue
		}
		at, found := groups[group{e.what, e.Denied}]
		if !found {
			at = len(list)
			groups[group{e.what, e.Denied}] = at
			list = append(list, eventData{what: e.what, Denied: e.Denied, Unclear: e.Unclear})
		}
		list[at].Uses = append(list[at].Uses, e)
	}
	var all []eventData
	for _, e := range list {
		few := fewUses
		if e.Denied != "" {
			few = fewDenied
		}
		switch uses := e.Uses; {
		case uses == nil:
			all = append(all, e)
		case len(uses) <= few:
			all = append(all, uses...)
		default:
			last := len(uses) - 1
			e.At, e.Text = uses[0].At, words.Often(e.what, len(uses), uses[last].at, uses[0].at)
			if e.Hidden = len(uses) - listedInUse; e.Hidden > 0 {
				e.Uses = uses[:listedInUse]
			}
			all = append(all, e)
		}
	}
	return all
}

// rulingPath returns the path of the page about a permission at a time. The zero time is now.
func (p person) rulingPath(permission string, at time.Time) string {
	when := "now"
	if !at.IsZero() {
		when = at.UTC().Format(time.RFC3339Nano)
	}
	// A slash would begin another part of the path, and no name has a colon.
	return p.Path + "/allowed/" + strings.Replace(permission, "/", ":", 1) + "/" + when
}
