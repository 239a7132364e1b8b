package console

import (
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/internal/api/answerdiff"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/table/idcell"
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
	kinds := kindsOf(address)
	isReplaced := slices.Equal(kindsOf(r.who.ID), kinds)
	replacesNumber := isReplaced && slices.Contains(kinds, event.KindPhone)

	// The form carries the lookups from the preview to the confirmation, so that both have the same
	// events.
	if !r.PostForm.Has(fieldChannels) {
		names := r.channels(kinds)
		if err := r.lookUpNewAddress(address); err != nil {
			return nil, err
		}
		if replacesNumber {
			if err := r.lookUpNumbers(address, names); err != nil {
				return nil, err
			}
		}
		r.PostForm[fieldChannels] = names
	}

	channels := &consentv1.Scope{Channels: r.PostForm[fieldChannels]}
	events := []*consentv1.Event{r.linkTo(address)}
	switch {
	case replacesNumber:
		events = r.changeNumber(address)
	case isReplaced:
		events = append(events, r.givenUp(consentv1.EventKind_EVENT_KIND_UNDELIVERABLE, channels))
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

func (r *request) linkTo(address string) *consentv1.Event {
	return &consentv1.Event{
		Subject: r.who.ID,
		Kind:    consentv1.EventKind_EVENT_KIND_LINKED,
		Linked:  []string{address},
	}
}

// givenUp returns a blocking event for the old id, marked as the result of a move.
func (r *request) givenUp(kind consentv1.EventKind, scope *consentv1.Scope) *consentv1.Event {
	return &consentv1.Event{
		Subject:  r.who.ID,
		Kind:     kind,
		Scope:    scope,
		Evidence: &consentv1.Evidence{Source: people.ChangeOfAddress},
	}
}

// newAddress returns the email address or phone number in the form.
func (r *request) newAddress() (string, error) {
	ids, err := parseID(r.PostFormValue("address"), r.console.o.Country)

	// A national number such as 690 29 66 07 is also read as a customer number.
	ids = slices.DeleteFunc(ids, func(id string) bool { return kindsOf(id) == nil })

	// An id may have any form, but messages need a complete address.
	usable := slices.DeleteFunc(slices.Clone(ids), func(id string) bool {
		isComplete := slices.Equal(idcell.FindAddresses(id), []string{id}) &&
			!idcell.HasUnknownEnding(id)
		return strings.Contains(id, "@") && !isComplete
	})

	switch {
	case err != nil || len(usable) == 0:
		return "", r.mistake("address",
			"Write one complete e-mail address, or one phone number as +49 30 12345678",
			"Bitte eine ganze E-Mail-Adresse oder eine Telefonnummer als +49 30 12345678 schreiben")
	case len(ids) > 1:
		question := whichOne(usable)
		return "", r.mistake("address", question[0], question[1])
	case strings.EqualFold(ids[0], r.who.ID):
		return "", r.mistake("address", "This is the old address", "Das ist die alte Adresse")
	}
	return ids[0], nil
}

// The form fields that describe the new address.
const (
	fieldChannels = "channels" // the policy's channels of its kind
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
	IsSecond bool // an earlier move has given up the old number
	// Stranded has the titles of the permissions that stop under the old id, and are denied under
	// the new one.
	Stranded []string
}

// describeMove returns nil if the events aren't those of a move.
func (r *request) describeMove(
	words *people.Renderer, events []*consentv1.Event, compared *consentv1.Comparison,
) *moveData {
	linked := events[0].GetLinked()
	if len(linked) == 0 {
		return nil
	}
	move := &moveData{
		person:   person{linked[0], r.pathOf(linked[0], linked[0])},
		StopsOld: slices.ContainsFunc(events, isBlocking),
	}
	move.IsSecond = !move.StopsOld && slices.Equal(kindsOf(r.who.ID), kindsOf(move.ID))

	isAllowedUnderNew := map[string]bool{}
	for _, subject := range compared.GetSubjects() {
		for _, a := range subject.GetAnswers() {
			_, widest := answerdiff.Widest(a)
			if subject.GetSubject() == move.ID && (a.GetAfter().GetAllowed() || widest.GetAllowed()) {
				isAllowedUnderNew[a.GetPermission()] = true
			}
		}
	}
	for _, changed := range describeChanges(words, events, compared) {
		for _, c := range changed.Answers {
			isStopped := changed.ID == r.who.ID && !c.After.Allowed && !c.After.Partly
			if isStopped && !isAllowedUnderNew[c.After.Permission] {
				move.Stranded = append(move.Stranded, c.After.Title)
			}
		}
	}
	return move
}
