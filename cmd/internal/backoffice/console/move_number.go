package console

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
	"uuid"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// A phone number goes to a new owner, so a move invalidates and unlinks the old one, as docs/ids.md
// describes. Otherwise that owner's opt-outs would apply to this person.

// The form fields of a move between phone numbers.
const (
	fieldLinkedAt = "linked_at" // the time of the link
	fieldGivenUp  = "given_up"  // set if an earlier move has unlinked the page's number
	fieldUnlink   = "unlink"    // the unlink with which the person once gave up the new number
	// fieldLasting has the channels on which a reassignment alone doesn't stop every message.
	fieldLasting = "lasting"
)

// lookUpNumbers sets the form fields of a move from the page's number to another.
func (r *request) lookUpNumbers(number string, channels []string) error {
	events, _, err := r.tenant().Events(r.Context(), r.who.ID, current(), false)
	if err != nil && !errors.Is(err, consent.ErrUnknownTenant) {
		return err
	}

	// Staff may correct a typo on the old number's page. Only a link from before its unlink still
	// connects the right number with the person's other ids.
	at, isGivenUp := linkOfLastMove(events)
	switch {
	case isGivenUp && hasOptOutSinceUnlink(events):
		return r.mistake("address",
			"This number was given up, and has an opt-out since, which may be a next owner's. "+
				"Record the new number on the page of another id of the person, and repeat the "+
				"opt-out there if it is theirs",
			"Diese Nummer wurde aufgegeben und hat seitdem einen Widerspruch, der von jemand "+
				"anderem sein kann. Bitte die neue Nummer auf der Seite einer anderen Kennung der "+
				"Person erfassen und den Widerspruch dort wiederholen, wenn er von ihr ist")
	case isGivenUp:
		r.PostForm.Set(fieldGivenUp, "true")
	default:
		if at, err = r.timeBeforeWrite(number); err != nil {
			return err
		}
	}
	r.PostForm.Set(fieldLinkedAt, at.Format(time.RFC3339Nano))
	r.PostForm[fieldLasting] = r.lastingChannels(channels)

	if len(events) == 0 || !r.mayLinkStranger() {
		return nil
	}
	return r.findOwnUnlink(number)
}

// linkOfLastMove returns the time of the link with which a number was given up. It finds none if
// the number has had an owner since.
func linkOfLastMove(history []*consentv1.RecordedEvent) (at time.Time, found bool) {
	isUnlinked, isMove := false, false
	for _, recorded := range slices.Backward(history) {
		switch e := people.EventOf(recorded.GetEvent()); {
		case recorded.GetRetractedAt() != nil && !isMove:
			// The move's own link gives the time even if staff have retracted it as a typo.
		case e.Kind == event.Unlinked:
			isUnlinked = true
		case isUnlinked && e.Evidence.Source == people.ChangeOfAddress:
			isMove = true
		case e.Kind == event.Linked:
			return e.OccurredAt.Std(), isMove
		case !isUnlinked && (e.Kind == event.Granted || e.Kind == event.AttributesSet):
			return time.Time{}, false
		}
	}
	return time.Time{}, false
}

// hasOptOutSinceUnlink reports whether an event that linked ids share follows the last unlink.
func hasOptOutSinceUnlink(history []*consentv1.RecordedEvent) bool {
	for _, recorded := range slices.Backward(history) {
		switch e := people.EventOf(recorded.GetEvent()); {
		case recorded.GetRetractedAt() != nil:
		case e.Kind == event.Unlinked:
			return false
		case e.CountsForLinked():
			return true
		}
	}
	return false
}

// timeBeforeWrite returns a time that precedes the form's write by the servers' clock. The link
// needs such a time, because the old number passes to a new owner only if it was linked before its
// invalidation.
func (r *request) timeBeforeWrite(number string) (time.Time, error) {
	reply, _, err := r.write(r.Context(), &consentv1.WriteEventsRequest{
		Events:       []*consentv1.Event{r.linkTo(number)},
		ValidateOnly: true,
	})
	return reply.GetStamp().AsTime().Add(-time.Millisecond), err
}

// lastingChannels returns the phone channels with a legal basis that needs nothing on record. Only
// a bounce stops their messages, but it also blocks the next owner's consents.
func (r *request) lastingChannels(channels []string) (names []string) {
	policy := r.words(0).Policy()
	if policy == nil {
		return channels
	}

	lasting := []consent.Basis{
		consent.BasisLegitimateInterest, consent.BasisLegalObligation, consent.BasisVitalInterest,
		consent.BasisPublicTask,
	}
	for i := range policy.Permissions {
		p := &policy.Permissions[i]
		isNew := slices.Contains(channels, p.Channel) && !slices.Contains(names, p.Channel)
		if isNew && slices.ContainsFunc(lasting, p.HasBasis) {
			names = append(names, p.Channel)
		}
	}
	return names
}

// findOwnUnlink sets fieldUnlink if the person has had the new number before, and has opted out
// under it. Giving it up has removed those opt-outs from the number.
func (r *request) findOwnUnlink(number string) error {
	ctx, tenant := r.Context(), r.tenant()
	lastShared, err := tenant.LastSharedEvent(ctx, r.who.ID, number)
	if err != nil || lastShared.IsZero() {
		return err
	}

	events, _, err := tenant.Events(ctx, number, current(), false)
	for _, recorded := range events {
		e := recorded.GetEvent()
		isLater := !e.GetOccurredAt().AsTime().Before(lastShared)
		if isUnlink(e) && isLater && recorded.GetRetractedAt() == nil {
			name := fmt.Sprintf("%s/%d", recorded.GetRevision(), recorded.GetPosition())
			r.PostForm.Set(fieldUnlink, name)
			break
		}
	}
	return err
}

// changeNumber returns the events of a move between phone numbers.
func (r *request) changeNumber(number string) []*consentv1.Event {
	link := r.linkTo(number)
	if at, err := time.Parse(time.RFC3339Nano, r.PostForm.Get(fieldLinkedAt)); err == nil {
		link.OccurredAt = timestamppb.New(at)
	}
	events := []*consentv1.Event{link}

	if unlink := retractionOf(r.PostForm.Get(fieldUnlink)); unlink != nil {
		unlink.Reason, unlink.Author = "the person has this number again", "console"
		events = append(events, &consentv1.Event{
			Subject:    number,
			Kind:       consentv1.EventKind_EVENT_KIND_RETRACTED,
			Retraction: unlink,
		})
	}
	if r.PostForm.Has(fieldGivenUp) {
		return events
	}

	events = append(events,
		r.givenUp(consentv1.EventKind_EVENT_KIND_INVALIDATED, &consentv1.Scope{Everything: true}),
		&consentv1.Event{Subject: r.who.ID, Kind: consentv1.EventKind_EVENT_KIND_UNLINKED})
	if lasting := r.PostForm[fieldLasting]; len(lasting) > 0 {
		scope := &consentv1.Scope{Channels: lasting}
		events = append(events, r.givenUp(consentv1.EventKind_EVENT_KIND_UNDELIVERABLE, scope))
	}
	return events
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
