package enumerate

import (
	"slices"
	"strconv"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/store"
)

// events returns the step's events in the form that the server passes to the store. For links and
// retractions, the caller must fill in the fields that depend on the store.
func (s *step) events() []event.Event {
	e := s.event
	if s.form != 0 {
		e.Evidence.Reference = "forms/" + strconv.Itoa(s.form)
	}
	s.setTime(&e)

	switch {
	case s.has(ended):
		e.Terms.ExpiresAt = s.firstAt + 60*second
	case s.has(assumed):
		e.SaleDayAssumed = true
	case s.is("sale"):
		y, m, d := s.saleDay().Std().UTC().Date()
		e.Attributes.LastSale = &event.Date{Year: uint16(y), Month: uint8(m), Day: uint8(d)}
	case s.is("grant") && s.has(tcString):
		s.setDatesOfString(&e)
	}

	companion := e
	switch {
	case s.has(confirmed):
		companion.Kind = event.Confirmed
		companion.Terms = event.Terms{}
	case s.is("gpc"):
		companion.Objection = event.ObjectionProfiling
	default:
		return []event.Event{e}
	}
	return []event.Event{e, companion}
}

func (s *step) setTime(e *event.Event) {
	switch {
	case s.hasTime:
		e.OccurredAt = s.at
	case s.written.has(lag):
		e.OccurredAt, e.Stamped = s.at, true
	case s.isUndatedRow() && s.isBlocking:
		e.Undated = true
	case s.isUndatedRow(): // the file slightly predates its import
		e.OccurredAt, e.Undated = s.importStart()-10, true
	}
}

// setDatesOfString sets the dates of a consent derived from a TC string, as described in
// internal/rules/decide_recorded_string.go.
func (s *step) setDatesOfString(e *event.Event) {
	date := startOfDay(s.firstAt)
	switch {
	case s.has(after):
		date = startOfDay(s.arrived)
		e.Terms.ValidFrom = date
	case !s.hasTime:
		e.OccurredAt, e.Undated = date, true
	}
	e.Terms.ExpiresAt = consent.TimeOf(date.Std().AddDate(0, 13, 0))
}

// importStart returns the start time of the step's import, which also serves as the import number.
func (s *step) importStart() consent.Time { return s.arrived - 10 }

// write returns a single write command for the steps in told[from:]. A retraction step adds no
// events if there is nothing to retract.
func (b *batch) write(person int, told story, from int) store.WriteCommand {
	w := store.WriteCommand{Tenant: tenant}
	for _, s := range told[from:] {
		switch s.verb {
		case "link":
			w.Events = append(w.Events, b.linkEvents(person, s)...)
		case "retract", "never":
			w.Events = append(w.Events, b.retractions(person, told, s)...)
		default:
			for _, e := range s.events() {
				w.Events = append(w.Events, store.KeyedEvent{Key: b.key(person, s.id), Event: e})
			}
		}
	}

	if s := told[from]; s.written.has(imported) {
		w.Import = true
		w.ImportNumber = uint64(s.importStart())
		w.Rows = slices.Repeat([]uint64{1}, len(w.Events))
	}
	return w
}

func (b *batch) linkEvents(person int, s *step) (events []store.KeyedEvent) {
	e := s.events()[0]
	for _, id := range s.ids {
		e.Linked = append(e.Linked, b.key(person, id))
	}
	slices.SortFunc(e.Linked, func(x, y store.Key) int { return slices.Compare(x[:], y[:]) })

	for _, key := range e.Linked {
		events = append(events, store.KeyedEvent{Key: key, Event: e})
	}
	return events
}

// retractions looks up the target events in the stored history, as the CLI does, and returns a
// retraction for each.
func (b *batch) retractions(person int, told story, s *step) (events []store.KeyedEvent) {
	key := b.key(person, s.id)
	recorded := b.replica.history(key)

	var mistakes []event.ID
	if s.is("never") {
		mistakes = linksWith(recorded, b.key(person, s.ids[1]))
	} else {
		mistake := told[s.target]
		for _, r := range recorded {
			if r.Stamp == mistake.arrived && r.Event.Kind == mistake.event.Kind {
				mistakes = append(mistakes, r.Event.ID())
			}
		}
	}

	for _, id := range mistakes {
		events = append(events, store.KeyedEvent{Key: key, Event: event.Event{
			Kind:       event.Retracted,
			Retraction: event.Retraction{Of: id, Reason: "a mistake", Author: "desk"},
		}})
	}
	return events
}

// linksWith returns the IDs of the unretracted events that link to other.
func linksWith(recorded []backend.RecordedEvent, other store.Key) (ids []event.ID) {
	retracted := map[event.ID]bool{}
	for _, r := range recorded {
		retracted[r.Event.Retraction.Of] = true
	}

	for _, r := range recorded {
		switch id := r.Event.ID(); {
		case retracted[id]:
		case slices.Contains(r.Event.Linked, other):
			ids = append(ids, id)
		}
	}
	return ids
}
