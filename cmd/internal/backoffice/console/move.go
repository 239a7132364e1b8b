package console

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"
	"uuid"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/answerdiff"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/table/idcell"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// move links the person's new address. Opt-outs then apply to both ids, but consents aren't
// transferred.
//
// Messages to the old id stop only if the new one replaces it. A phone number doesn't replace an
// email address, and a customer number doesn't tell which address is the old one.
//
// A phone number goes to a new owner, so the old one is invalidated and unlinked, as docs/ids.md
// describes. Otherwise that owner's opt-outs would apply to this person.
func (r *request) move() ([]*consentv1.Event, error) {
	address, err := r.newAddress()
	if err != nil {
		return nil, err
	}

	// The form carries the lookup from the preview to the confirmation, so that both have the same
	// events.
	if !r.PostForm.Has(fieldStranger) {
		if err := r.refuseIfGivenUp(); err != nil {
			return nil, err
		}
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
	if !r.PostForm.Has(fieldChannels) {
		r.PostForm[fieldChannels] = r.channels(kinds)
	}
	channels := &consentv1.Scope{Channels: r.PostForm[fieldChannels]}
	givenUp := &consentv1.Evidence{Source: people.ChangeOfAddress}
	isReplaced := slices.Equal(kindsOf(r.who.ID), kinds)
	mayBeReassigned := isReplaced && slices.Contains(kinds, event.KindPhone)
	if mayBeReassigned {
		if events[0].OccurredAt, err = r.timeBeforeWrite(events); err != nil {
			return nil, err
		}
		events = append(events, &consentv1.Event{
			Subject:  r.who.ID,
			Kind:     consentv1.EventKind_EVENT_KIND_INVALIDATED,
			Scope:    &consentv1.Scope{Everything: true},
			Evidence: givenUp,
		}, &consentv1.Event{
			Subject: r.who.ID,
			Kind:    consentv1.EventKind_EVENT_KIND_UNLINKED,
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

// timeBeforeWrite returns a time that precedes the form's write by the servers' clock, and saves it
// in the form. The link of a new number needs such a time, because the old number passes to a new
// owner only if it was linked before its invalidation.
func (r *request) timeBeforeWrite(events []*consentv1.Event) (*timestamppb.Timestamp, error) {
	const field = "linked_at"
	if at, err := time.Parse(time.RFC3339Nano, r.PostForm.Get(field)); err == nil {
		return timestamppb.New(at), nil
	}

	dryRun := &consentv1.WriteEventsRequest{Events: events, ValidateOnly: true}
	reply, _, err := r.write(r.Context(), dryRun)
	if err != nil {
		return nil, err
	}
	at := reply.GetStamp().AsTime().Add(-time.Millisecond)
	r.PostForm.Set(field, at.Format(time.RFC3339Nano))
	return timestamppb.New(at), nil
}

func isUnlink(e *consentv1.Event) bool {
	return e.GetKind() == consentv1.EventKind_EVENT_KIND_UNLINKED
}

// writeInSteps is like write, but sends an unlink and the events after it in a second write.
//
// An unlink applies from the time in its request id, and the form's id is as old as the preview. An
// opt-out that has arrived under the old number since would no longer reach the other ids.
func (r *request) writeInSteps(
	ctx context.Context, write *consentv1.WriteEventsRequest,
) (*consentv1.WriteEventsResponse, *people.Receipt, error) {
	split := slices.IndexFunc(write.GetEvents(), isUnlink)
	if split < 0 {
		return r.write(ctx, write)
	}

	second := proto.CloneOf(write)
	write.Events, second.Events = write.GetEvents()[:split], second.GetEvents()[split:]
	first, _, err := r.write(ctx, write)
	if err != nil {
		return nil, nil, err
	}

	// The local clock may be behind, so use the servers'.
	id := backend.RequestID(uuid.NewV7()).WithTime(consent.TimeOf(r.console.clock.now()) + 1)
	second.RequestId = uuid.UUID(id).String()
	reply, _, err := r.write(ctx, second)
	if err != nil {
		return nil, nil, &client.WriteError{RequestID: write.GetRequestId(), Unknown: true, Err: err}
	}

	if compared := reply.GetComparison(); compared != nil {
		compared.Subjects = append(first.GetComparison().GetSubjects(), compared.GetSubjects()...)
	}
	return reply, nil, nil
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

// refuseIfGivenUp returns an error if the page's number was given up, and has had no owner since.
// It is no longer linked, so a second move from it wouldn't link the new number with the person.
func (r *request) refuseIfGivenUp() error {
	events, _, err := r.tenant().Events(r.Context(), r.who.ID, current(), false)
	if err != nil && !errors.Is(err, consent.ErrUnknownTenant) {
		return err
	}

	isUnlinked := false
	for _, recorded := range slices.Backward(events) {
		switch kind := recorded.GetEvent().GetKind(); {
		case recorded.GetRetractedAt() != nil:
		case kind == consentv1.EventKind_EVENT_KIND_UNLINKED:
			isUnlinked = true
		case isUnlinked && recorded.GetEvent().GetEvidence().GetSource() == people.ChangeOfAddress:
			return r.mistake("address",
				"This number was given up already, and is no longer linked with the person. If the "+
					"new number was wrong, find that one, and record the right one there",
				"Diese Nummer wurde schon aufgegeben und ist nicht mehr mit der Person verknüpft. "+
					"War die neue Nummer falsch, bitte jene suchen und dort die richtige erfassen")
		case kind == consentv1.EventKind_EVENT_KIND_LINKED,
			kind == consentv1.EventKind_EVENT_KIND_GRANTED,
			kind == consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET:
			return nil
		}
	}
	return nil
}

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
