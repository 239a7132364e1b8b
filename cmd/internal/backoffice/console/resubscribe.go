package console

import (
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// revocableReasons maps each denial reason that resubscribing can clear to the kind of block to
// revoke. A new consent overrides most of these by itself, but permissions with another legal basis
// require an explicit revocation.
var revocableReasons = map[consentv1.Reason]string{
	consentv1.Reason_REASON_OBJECTED_MARKETING: "objection",
	consentv1.Reason_REASON_UNCLASSIFIED:       "objection",
	consentv1.Reason_REASON_OBJECTED:           "objection",
	consentv1.Reason_REASON_WITHDRAWN:          "objection",
	consentv1.Reason_REASON_REFUSED:            "objection",
	consentv1.Reason_REASON_UNDELIVERABLE:      "bounce",
	consentv1.Reason_REASON_RESTRICTED:         "restriction",
}

// resubscribe returns a new consent, preceded by the events that revoke whatever blocks it.
func (r *request) resubscribe() ([]*consentv1.Event, error) {
	given, err := r.consentFromForm()
	if err != nil {
		return nil, err
	}

	// Find the blocks to revoke once, during the preview. The form carries them over to the final
	// submission.
	if r.PostFormValue("lifts") == "" {
		if err := r.findRevocations(given); err != nil {
			return nil, err
		}
		r.PostForm.Set("lifts", "found")
	}
	return r.withRevocations(given), nil
}

// consentFromForm returns the consent in the form. Its proof must be complete.
func (r *request) consentFromForm() (*consentv1.Event, error) {
	scope, err := r.scope()
	if err != nil {
		return nil, err
	}
	given, err := r.eventFromForm(consentv1.EventKind_EVENT_KIND_GRANTED)
	if err != nil {
		return nil, err
	}
	given.Scope = scope

	evidence := given.Evidence
	evidence.Source = strings.TrimSpace(r.PostFormValue("source"))
	version, err := strconv.ParseUint(strings.TrimSpace(r.PostFormValue("notice")), 10, 32)
	evidence.NoticeVersion = uint32(version)

	for _, field := range []struct {
		name      string
		isMissing bool
	}{
		{"method", evidence.Method == 0},
		{"source", evidence.Source == ""},
		{"proof", evidence.Reference == ""},
		{"notice", err != nil},
	} {
		if field.isMissing {
			return nil, r.mistake(field.name, "A consent needs its proof: fill in each field",
				"Eine Einwilligung braucht ihren Nachweis: bitte alle Felder ausfüllen")
		}
	}
	return given, nil
}

// findRevocations finds the blocking events that would still apply after the given consent is
// confirmed, and adds a "lift" value to the form for each. A decision reports only one reason, so
// it repeats a dry run of the write until no new reason appears.
func (r *request) findRevocations(given *consentv1.Event) error {
	for {
		answers, err := r.deniedOnceConfirmed(given)
		if err != nil {
			return err
		}

		known := len(r.PostForm["lift"])
		for _, answer := range answers {
			name := revocableReasons[answer.GetAfter().GetReason()]
			lift := name + " " + answer.GetPermission()
			if name != "" && !slices.Contains(r.PostForm["lift"], lift) {
				r.PostForm.Add("lift", lift)
			}
		}
		if len(r.PostForm["lift"]) == known {
			return r.findOutdated(given, answers)
		}
	}
}

// findOutdated adds an "outdated" value to the form for each of the denials that the same consent
// would avoid if it were given now.
//
// Anna opts out at 9:00. Her consent with only that day's date counts from 00:00, because it may
// have come first.
func (r *request) findOutdated(given *consentv1.Event, denials []*consentv1.ComparedAnswer) error {
	if len(denials) == 0 || timeIn(r.PostForm) == "" {
		return nil
	}

	fresh := proto.CloneOf(given)
	fresh.OccurredAt = timestamppb.Now()
	lasting, err := r.deniedOnceConfirmed(fresh)
	if err != nil {
		return err
	}

	for _, denial := range denials {
		name := denial.GetPermission()
		isSame := func(a *consentv1.ComparedAnswer) bool { return a.GetPermission() == name }
		if !slices.ContainsFunc(lasting, isSame) {
			r.PostForm.Add("outdated", name)
		}
	}
	return nil
}

// deniedOnceConfirmed returns the consent's permissions that are denied after a dry run of the
// form's revocations, the consent and its confirmation.
func (r *request) deniedOnceConfirmed(given *consentv1.Event) ([]*consentv1.ComparedAnswer, error) {
	confirmed := &consentv1.Event{
		Subject:    given.GetSubject(),
		Kind:       consentv1.EventKind_EVENT_KIND_CONFIRMED,
		OccurredAt: given.GetOccurredAt(),
		Scope:      given.GetScope(),
		Evidence: &consentv1.Evidence{
			Method:    consentv1.Method_METHOD_IN_PERSON,
			Reference: given.GetEvidence().GetReference(),
		},
	}
	reply, _, err := r.write(r.Context(), &consentv1.WriteEventsRequest{
		Events:       append(r.withRevocations(given), confirmed),
		ValidateOnly: true,
		Compare:      true,
	})
	if err != nil {
		return nil, err
	}

	// The revocations would apply although the consent doesn't.
	if repeatsReference(reply) {
		return nil, r.mistake("proof",
			"This ticket or file belongs to an earlier consent: enter the new one's",
			"Dieses Ticket oder Aktenzeichen gehört zu einer früheren Einwilligung: bitte "+
				"das der neuen angeben")
	}
	return denied(reply, given), nil
}

// withRevocations returns the form's revocation events, followed by the consent.
func (r *request) withRevocations(given *consentv1.Event) (events []*consentv1.Event) {
	lifted := func(kind consentv1.EventKind, scope *consentv1.Scope) {
		events = append(events, &consentv1.Event{
			Subject:    given.GetSubject(),
			Kind:       kind,
			OccurredAt: given.GetOccurredAt(),
			Scope:      scope,
			Evidence:   given.GetEvidence(),
		})
	}
	if r.PostFormValue("unsuppress") != "" {
		lifted(consentv1.EventKind_EVENT_KIND_UNSUPPRESSED, nil)
	}
	for _, lift := range r.PostForm["lift"] {
		hindrance, permission, _ := strings.Cut(lift, " ")
		scope := &consentv1.Scope{Permissions: []string{permission}}
		switch hindrance {
		case "objection":
			lifted(consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED, scope)
		case "bounce":
			lifted(consentv1.EventKind_EVENT_KIND_DELIVERABLE, scope)
		case "restriction":
			given.Terms = &consentv1.GrantTerms{OverridesRestriction: true}
		}
	}
	return append(events, given)
}

// denied returns the decisions for e's subject and permissions that are still denials after the
// write.
func denied(reply *consentv1.WriteEventsResponse, e *consentv1.Event) []*consentv1.ComparedAnswer {
	for _, s := range reply.GetComparison().GetSubjects() {
		if s.GetSubject() == e.GetSubject() {
			return slices.DeleteFunc(slices.Clone(s.GetAnswers()), func(a *consentv1.ComparedAnswer) bool {
				return a.GetAfter().GetAllowed() ||
					!slices.Contains(e.GetScope().GetPermissions(), a.GetPermission())
			})
		}
	}
	return nil
}

// missing describes a permission that is still denied after a new consent.
type missing struct {
	Permission, Title string
	Why               string // the cause; empty if only double opt-in is pending
	IsOutdated        bool   // a later time would allow the permission
}

// findMissing returns the permissions that remain denied despite ev, if it is a consent or a
// confirmation. outdated is the result of findOutdated.
func findMissing(
	words *people.Renderer, reply *consentv1.WriteEventsResponse, ev *consentv1.Event,
	outdated []string,
) (list []missing) {
	if !isConsent(ev) && ev.GetKind() != consentv1.EventKind_EVENT_KIND_CONFIRMED {
		return nil
	}

	for _, answer := range denied(reply, ev) {
		name, after := answer.GetPermission(), answer.GetAfter()
		lack := missing{
			Permission: name,
			Title:      words.Permission(name),
			IsOutdated: slices.Contains(outdated, name),
		}

		isPending := isConsent(ev) && !lack.IsOutdated && awaitsConfirmation(answer)
		if !isPending {
			denial := people.Answer{Permission: name, Usual: after, Widest: after}
			lack.Why = words.Answer(denial).Why
		}
		list = append(list, lack)
	}
	return list
}

// awaitsConfirmation reports whether a permission that is still denied after a consent only needs
// a double opt-in confirmation.
func awaitsConfirmation(answer *consentv1.ComparedAnswer) bool {
	reason := answer.GetAfter().GetReason()
	if reason == consentv1.Reason_REASON_UNCONFIRMED {
		return true
	}

	// A consent with double opt-in overrides an earlier opt-out only once it is confirmed.
	isOverridden := revocableReasons[reason] != "" || reason == consentv1.Reason_REASON_SUPPRESSED
	return answer.GetNeedsConfirmation() && isOverridden
}

// wish is a permission that the person can resubscribe to.
type wish struct {
	people.AnswerText
	IsChosen bool
}

// wishes returns the permissions that are denied, and that a consent may allow.
func (r *request) wishes(words *people.Renderer) (list []wish, err error) {
	answers, _, err := r.tenant().Answers(r.Context(), &consentv1.ExplainRequest{
		Subject:     r.who.ID,
		Consistency: current(),
	})
	for _, a := range answers {
		permission := words.Policy().Permission(a.Permission)
		mayConsent := permission == nil || permission.HasBasis(consent.BasisConsent)
		mayLift := revocableReasons[a.Usual.GetReason()] != ""
		if a.Usual.GetAllowed() || (!mayConsent && !mayLift) {
			continue
		}
		list = append(list, wish{words.Answer(a), slices.Contains(r.Form["scope"], a.Permission)})
	}
	return list, err
}
