package console

import (
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// move links the person's new address. Opt-outs then apply to both ids, but consents aren't
// transferred.
//
// Messages to the old id stop only if the new one replaces it. A phone number doesn't replace an
// email address, and a customer number doesn't tell which address is the old one.
func (r *request) move() ([]*consentv1.Event, error) {
	address, err := r.newAddress()
	if err != nil {
		return nil, err
	}

	// The form carries the lookup from the preview to the confirmation, so that both have the same
	// events.
	if !r.PostForm.Has(fieldStranger) {
		if err := r.lookUpNewAddress(address); err != nil {
			return nil, err
		}
	}

	events := []*consentv1.Event{{
		Subject: r.who.ID,
		Kind:    consentv1.EventKind_EVENT_KIND_LINKED,
		Linked:  []string{address},
	}}

	kinds := kindsOf(address)
	channels := &consentv1.Scope{Channels: r.channels(kinds)}
	givenUp := &consentv1.Evidence{Source: people.ChangeOfAddress}
	isReplaced := slices.Equal(kindsOf(r.who.ID), kinds)
	if isReplaced && slices.Contains(kinds, event.KindPhone) {
		// Invalidate the old number's consents, because the number may be reassigned.
		events = append(events, &consentv1.Event{
			Subject:  r.who.ID,
			Kind:     consentv1.EventKind_EVENT_KIND_INVALIDATED,
			Scope:    &consentv1.Scope{Everything: true},
			Evidence: givenUp,
		})
	}
	if isReplaced {
		events = append(events, &consentv1.Event{
			Subject:  r.who.ID,
			Kind:     consentv1.EventKind_EVENT_KIND_UNDELIVERABLE,
			Scope:    channels,
			Evidence: givenUp,
		})
	}

	// Anna moves from A to B, and later back. The first move has made A undeliverable.
	if r.PostForm.Get(fieldBounced) == "true" {
		works, err := r.eventFromForm(consentv1.EventKind_EVENT_KIND_DELIVERABLE)
		works.Subject = address
		works.Scope = channels
		return append(events, works), err
	}
	return events, nil
}

// newAddress returns the email address or phone number in the form.
func (r *request) newAddress() (string, error) {
	ids, err := parseID(r.PostFormValue("address"), r.console.o.Country)

	// A national number such as 690 29 66 07 is also read as a customer number.
	ids = slices.DeleteFunc(ids, func(id string) bool { return kindsOf(id) == nil })

	switch {
	case err != nil || len(ids) == 0:
		return "", r.mistake("address",
			"Write one e-mail address, or one phone number as +49 30 12345678",
			"Bitte eine E-Mail-Adresse oder eine Telefonnummer als +49 30 12345678 schreiben")
	case len(ids) > 1:
		question := whichOne(ids)
		return "", r.mistake("address", question[0], question[1])
	case strings.EqualFold(ids[0], r.who.ID):
		return "", r.mistake("address", "This is the old address", "Das ist die alte Adresse")
	}
	return ids[0], nil
}

// The boolean form fields that describe the new address.
const (
	fieldBounced  = "bounced"  // its history has a bounce
	fieldStranger = "stranger" // it has a history, but no link with the person's id
)

// lookUpNewAddress sets the form fields that describe the new address.
func (r *request) lookUpNewAddress(address string) error {
	if r.isUnknown(address) {
		r.PostForm.Set(fieldStranger, "false")
		return nil
	}

	file, err := r.tenant().Read(r.Context(), r.who.ID, address)
	if err != nil {
		return err
	}
	own, other := &file.Subjects[0], &file.Subjects[1]

	ownLinks := linksIn(own.Events)
	isShared := func(link string) bool { return slices.Contains(ownLinks, link) }
	isLinked := slices.ContainsFunc(linksIn(other.Events), isShared)
	r.PostForm.Set(fieldStranger, strconv.FormatBool(!isLinked))

	isBounce := func(mark *consentv1.Mark) bool {
		return mark.GetKind() == consentv1.EventKind_EVENT_KIND_UNDELIVERABLE
	}
	hasBounced := slices.ContainsFunc(other.Record.GetMarks(), isBounce)
	r.PostForm.Set(fieldBounced, strconv.FormatBool(hasBounced))
	return nil
}

// linksIn returns the identifiers of the links in a history that still apply.
func linksIn(history []*consentv1.RecordedEvent) (links []string) {
	for _, recorded := range history {
		switch kind := recorded.GetEvent().GetKind(); {
		case recorded.GetRetractedAt() != nil:
		case kind == consentv1.EventKind_EVENT_KIND_LINKED:
			links = append(links, recorded.GetLink())
		case kind == consentv1.EventKind_EVENT_KIND_UNLINKED:
			links = nil
		}
	}
	return links
}

// mayLinkStranger reports whether the form's new address may belong to somebody else, so that the
// user has to confirm it. A link shares the opt-outs, restrictions and erasures of both ids.
func (r *request) mayLinkStranger() bool {
	return r.PostForm.Get(fieldStranger) == "true"
}

// moveData is the template data for the events of a move.
type moveData struct {
	person        // the new address
	StopsOld bool // messages to the old id stop
}

// describeMove returns nil if the events aren't those of a move.
func (r *request) describeMove(events []*consentv1.Event) *moveData {
	linked := events[0].GetLinked()
	if len(linked) == 0 {
		return nil
	}
	return &moveData{
		person:   person{linked[0], r.pathOf(linked[0], linked[0])},
		StopsOld: slices.ContainsFunc(events, isBlocking),
	}
}
