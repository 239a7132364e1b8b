package console

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// eventData is an entry of the history.
type eventData struct {
	people.EventText
	Name  string // "REVISION/POSITION" of an event that can be corrected, for the form
	IsUse bool

	Denied  string    // uses only: why the use wasn't allowed
	Asks    []useLink // for a use event, links to the reports on its decisions
	Uses    []eventData
	Hidden  int  // number of uses that aren't in Uses
	Unclear bool // the use may have been allowed after all

	what string // uses only: the description without the evidence
	use  *consentv1.RecordedEvent
}

// deniedUses counts the uses that a history marks.
type deniedUses struct {
	Denied  int // uses that weren't allowed
	Unclear int // uses that may not have been allowed
}

func countDeniedUses(subject *people.Subject) (n deniedUses) {
	for _, use := range subject.Denied {
		if use.IsUnclear() {
			n.Unclear++
		} else {
			n.Denied++
		}
	}
	return n
}

// useLink links to the decision report for one permission.
type useLink struct{ Title, Path string }

// historyData is the history of a person, newest first.
type historyData struct {
	Shown   []eventData // entries to display, with similar use events collapsed
	Choices []historyChoice
}

// historyChoice is a filter for the history.
type historyChoice struct {
	Name     string // value of the "show" URL parameter
	Path     string // the current page with this filter
	Count    int
	IsChosen bool
}

const (
	historyAnswers = "answers" // all events except uses
	historyUses    = "uses"
	historyDenied  = "denied" // uses that weren't allowed
)

// describeEvent formats a history entry.
func describeEvent(words *people.Renderer, e *consentv1.RecordedEvent) eventData {
	entry := eventData{
		EventText: words.Event(e),
		IsUse:     e.GetEvent().GetKind() == consentv1.EventKind_EVENT_KIND_USED,
	}
	if e.Position != nil && e.GetRetractedAt() == nil && e.GetRetainedUntil() == nil {
		entry.Name = fmt.Sprintf("%s/%d", e.GetRevision(), e.GetPosition())
	}
	return entry
}

// Evidence returns the part of a use event's description that gives the evidence. The rest is in
// the heading shared by similar uses.
func (e eventData) Evidence() string { return strings.Trim(strings.TrimPrefix(e.Text, e.what), ".") }

// history returns a person's history, filtered as the URL specifies. denied contains the uses that
// weren't allowed.
func (r *request) history(
	words *people.Renderer, events []*consentv1.RecordedEvent,
	denied map[*consentv1.RecordedEvent]*people.DeniedUse,
) (data historyData) {
	query := r.URL.Query()
	chosen := query.Get("show")
	counts := map[string]int{}
	var shown []eventData
	for _, event := range slices.Backward(events) {
		entry := describeEvent(words, event)

		// Collect the filters that the entry matches. The empty filter matches everything.
		parts := []string{""}
		if entry.IsUse {
			r.describeUse(&entry, words, event)
			parts = append(parts, historyUses)
		} else {
			parts = append(parts, historyAnswers)
		}
		if use := denied[event]; use != nil {
			entry.Denied = words.DeniedUse(use)
			entry.Unclear = use.IsUnclear()
			parts = append(parts, historyDenied)
		}

		for _, part := range parts {
			counts[part]++
		}
		if slices.Contains(parts, chosen) {
			shown = append(shown, entry)
		}
	}
	data.Shown = groupUses(words, shown)

	// Offer filters only if the history contains use events.
	for _, part := range [...]string{"", historyAnswers, historyUses, historyDenied} {
		if counts[historyUses] > 0 && counts[part] > 0 {
			query.Set("show", part)
			data.Choices = append(data.Choices, historyChoice{
				Name:     part,
				Path:     r.URL.Path + "?" + query.Encode(),
				Count:    counts[part],
				IsChosen: part == chosen,
			})
		}
	}
	return data
}

// describeUse sets a use's grouping key, and adds links to the decision reports for its time.
func (r *request) describeUse(
	entry *eventData, words *people.Renderer, e *consentv1.RecordedEvent,
) {
	entry.use = e
	use := e.GetEvent()
	bare := &consentv1.Event{Kind: use.GetKind(), Scope: use.GetScope()}
	entry.what = strings.TrimSuffix(words.Event(&consentv1.RecordedEvent{Event: bare}).Text, ".")

	for _, name := range use.GetScope().GetPermissions() {
		link := useLink{words.Permission(name), r.who.reportPath(name, use.GetOccurredAt().AsTime())}
		entry.Asks = append(entry.Asks, link)
	}
}

const (
	fewUses     = 2   // up to this many uses are listed ungrouped
	fewDenied   = 5   // up to this many disallowed uses are listed ungrouped
	listedInUse = 200 // maximum uses listed in a group
)

// groupUses collapses consecutive uses of the same permissions into one entry. Uses that weren't
// allowed form separate, labeled groups.
func groupUses(words *people.Renderer, entries []eventData) (list []eventData) {
	for _, entry := range collectUses(entries) {
		few := fewUses
		if entry.Denied != "" {
			few = fewDenied
		}

		switch uses := entry.Uses; {
		case uses == nil:
			list = append(list, entry)
		case len(uses) <= few:
			list = append(list, uses...)
		default:
			newest, oldest := uses[0], uses[len(uses)-1]
			entry.At = newest.At
			entry.Text = words.Often(entry.what, len(uses), oldest.use, newest.use)
			entry.Hidden = len(uses) - listedInUse
			if entry.Hidden > 0 {
				entry.Uses = uses[:listedInUse]
			}
			list = append(list, entry)
		}
	}
	return list
}

// collectUses groups similar use events, even if a group has only one member. Any other event, or a
// use with details, remains a separate entry and ends the open groups.
func collectUses(entries []eventData) (list []eventData) {
	type group struct{ what, denied string }
	indexOf := map[group]int{}
	for _, entry := range entries {
		if !entry.IsUse || len(entry.Details) > 0 {
			clear(indexOf)
			list = append(list, entry)
			continue
		}

		key := group{entry.what, entry.Denied}
		index, found := indexOf[key]
		if !found {
			index = len(list)
			indexOf[key] = index
			list = append(list,
				eventData{what: entry.what, Denied: entry.Denied, Unclear: entry.Unclear})
		}
		list[index].Uses = append(list[index].Uses, entry)
	}
	return list
}

// reportPath returns the URL path of the decision report for permission at the given time. The zero
// time means now.
func (p person) reportPath(permission string, at time.Time) string {
	when := "now"
	if !at.IsZero() {
		when = at.UTC().Format(time.RFC3339Nano)
	}
	// Encode the permission's slash as a colon to keep it in one path segment. Permission names
	// can't contain colons.
	return p.Path + "/allowed/" + strings.Replace(permission, "/", ":", 1) + "/" + when
}
