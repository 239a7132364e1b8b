package cli

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/consentd/consentd/internal/lib/wording"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// TimeCell formats a time for a table.
func TimeCell(at *timestamppb.Timestamp) string {
	if at == nil {
		return "-"
	}
	return TimeText(at.AsTime())
}

// ScopeText formats a scope for a table.
func ScopeText(scope *consentv1.Scope) string {
	covered := append([]string{}, scope.GetPermissions()...)
	for _, purpose := range scope.GetPurposes() {
		covered = append(covered, purpose+"/*")
	}
	for _, channel := range scope.GetChannels() {
		covered = append(covered, "*/"+channel)
	}
	if len(covered) == 0 {
		return "everything"
	}
	return strings.Join(covered, ", ")
}

// EventScope formats an event's scope. It returns "-" for retractions and links, and for attributes
// and confirmations that name no permission.
func EventScope(event *consentv1.Event) string {
	switch event.GetKind() {
	case consentv1.EventKind_EVENT_KIND_RETRACTED, consentv1.EventKind_EVENT_KIND_LINKED,
		consentv1.EventKind_EVENT_KIND_UNLINKED:
		return "-"
	case consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET, consentv1.EventKind_EVENT_KIND_CONFIRMED:
		if len(event.GetScope().GetPermissions()) == 0 {
			return "-"
		}
	}
	return ScopeText(event.GetScope())
}

// EventDetails formats an event's remaining fields as arguments to 'consentd record'.
func EventDetails(recorded *consentv1.RecordedEvent) string {
	event := recorded.GetEvent()
	var details Object
	var words []string

	switch event.GetKind() {
	case consentv1.EventKind_EVENT_KIND_OBJECTED, consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED:
		objection := "both"
		if event.GetObjection() != consentv1.ObjectionKind_OBJECTION_KIND_UNSPECIFIED {
			objection = NameOf(event.GetObjection())
		}
		details = Object{{"objection", objection}}
	case consentv1.EventKind_EVENT_KIND_LINKED:
		others := wording.CountOf(uint64(recorded.GetLinkedIds()), "other id")
		words = []string{"linked with " + others}
	}

	if at := event.GetGrantAt(); at != nil {
		details = append(details, Member{"grant_at", TimeCell(at)})
	}
	for _, m := range []proto.Message{
		event.GetEvidence(), event.GetTerms(), event.GetAttributes(),
	} {
		if m.ProtoReflect().IsValid() {
			details = append(details, MessageOutput(m)...)
		}
	}
	if r := event.GetRetraction(); r != nil {
		details = append(details, Member{"of", OrDash(NamedEvent(r.GetRevision(), r.Position))},
			Member{"reason", r.GetReason()}, Member{"author", r.GetAuthor()})
	}

	if at := recorded.GetRetractedAt(); at != nil {
		details = append(details, Member{"retracted_at", TimeCell(at)},
			Member{"retracted_by", recorded.GetRetractedBy()})
	}
	if caller := recorded.GetCaller(); caller != "" {
		details = append(details, Member{"caller", caller})
	}
	if until := recorded.GetRetainedUntil(); until != nil {
		details = append(details, Member{"retained_until", TimeCell(until)})
	}

	for _, m := range details {
		text := fmt.Sprint(m.Value)
		if strings.ContainsAny(text, " \t\"") {
			text = strconv.Quote(text)
		}
		words = append(words, m.Name+"="+text)
	}
	return strings.Join(words, " ")
}

// NamedEvent returns an event's REVISION/POSITION, or only the revision if position is nil.
func NamedEvent(revision string, position *uint32) string {
	if position == nil {
		return revision
	}
	return fmt.Sprintf("%s/%d", revision, *position)
}
