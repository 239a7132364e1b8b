package console

import (
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/people"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// hindrances are the reasons that the wish to get something again lifts, with the name of the lift.
// A consent overrides most of them by itself, but not where the policy asks for none.
var hindrances = map[consentv1.Reason]string{
	consentv1.Reason_REASON_OBJECTED_MARKETING: "objection",
	consentv1.Reason_REASON_OBJECTED:           "objection",
	consentv1.Reason_REASON_WITHDRAWN:          "objection",
	consentv1.Reason_REASON_REFUSED:            "objection",
	consentv1.Reason_REASON_UNDELIVERABLE:      "bounce",
	consentv1.Reason_REASON_RESTRICTED:         "restriction",
}

// consentAgain returns a new consent, and the events that lift what blocks it.
func (r *request) consentAgain() ([]*consentv1.Event, error) {
	scope, err := r.scope()
	if err != nil {
		return nil, err
	}
	given, err := r.said(consentv1.EventKind_EVENT_KIND_GRANTED)
	if err != nil {
		return nil, err
	}
	given.Scope, given.Evidence.Source = scope, strings.TrimSpace(r.PostFormValue("source"))
	version, err := strconv.ParseUint(strings.TrimSpace(r.PostFormValue("notice")), 10, 32)
	given.Evidence.NoticeVersion = uint32(version)
	if err != nil || given.Evidence.Method == 0 || given.Evidence.Source == "" ||
		given.Evidence.Reference == "" {
		return nil, &mistakeError{
			"A consent needs its proof: fill in each field",
			"Eine Einwilligung braucht ihren Nachweis: bitte alle Felder ausfüllen",
		}
	}
	if r.PostFormValue("lifts") != "" { // the preview keeps them for the form that records
		return r.withLifts(given), nil
	}
	// What blocks the consent goes into the form: the server says what would be denied if the
	// consent were recorded and confirmed.
	confirmed := &consentv1.Event{
		Subject: given.GetSubject(), Kind: consentv1.EventKind_EVENT_KIND_CONFIRMED,
		OccurredAt: given.GetOccurredAt(), Scope: given.GetScope(),
		Evidence: &consentv1.Evidence{
			Method: consentv1.Method_METHOD_IN_PERSON, Reference: given.GetEvidence().GetReference(),
		},
	}
	for isNew := true; isNew; {
		isNew = false
		reply, _, err := r.write(r.Context(), &consentv1.WriteEventsRequest{
			Events: append(r.withLifts(given), confirmed), ValidateOnly: true, Compare: true,
		})
		if err != nil {
			return nil, err
		}
		for _, a := range denied(reply, given) {
			hindrance := hindrances[a.GetAfter().GetReason()]
			lift := hindrance + " " + a.GetPermission()
			if hindrance != "" && !slices.Contains(r.PostForm["lift"], lift) {
				r.PostForm.Add("lift", lift)
				isNew = true
			}
		}
	}
	r.PostForm.Set("lifts", "found")
	return r.withLifts(given), nil
}

// withLifts returns a consent behind the events that lift what blocks it.
func (r *request) withLifts(given *consentv1.Event) (events []*consentv1.Event) {
	lifted := func(kind consentv1.EventKind, scope *consentv1.Scope) {
		events = append(events, &consentv1.Event{
			Subject: given.GetSubject(), Kind: kind, OccurredAt: given.GetOccurredAt(), Scope: scope,
			Evidence: given.GetEvidence(),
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

// denied returns the answers that are still denials after a consent or its confirmation.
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

// missing is what a new consent still lacks.
type missing struct {
	Permission, Title string
	Why               string // empty for the confirmation
}

// findMissing returns what the consents among some events still lack.
func findMissing(
	words *people.Words, reply *consentv1.WriteEventsResponse, events []*consentv1.Event,
) (list []missing) {
	for _, e := range events {
		isGrant := e.GetKind() == consentv1.EventKind_EVENT_KIND_GRANTED
		if !isGrant && e.GetKind() != consentv1.EventKind_EVENT_KIND_CONFIRMED {
			continue
		}
		for _, a := range denied(reply, e) {
			m := missing{Permission: a.GetPermission(), Title: words.Permission(a.GetPermission())}
			reason := a.GetAfter().GetReason()
			p := words.Policy().Permission(a.GetPermission())
			waits := reason == consentv1.Reason_REASON_UNCONFIRMED
			if isGrant && p != nil && p.DoubleOptIn { // it overrides these once it is confirmed
				waits = waits || hindrances[reason] != "" || reason == consentv1.Reason_REASON_SUPPRESSED
			}
			if !waits {
				m.Why = words.Answer(people.Answer{
					Permission: m.Permission, Usual: a.GetAfter(), Widest: a.GetAfter(),
				}).Why
			}
			list = append(list, m)
		}
	}
	return list
}

// wish is a permission that the person may want again.
type wish struct {
	people.AnswerText
	IsChosen bool
}

// wishes returns the permissions that are denied, and that a consent may allow.
func (r *request) wishes(words *people.Words) (list []wish, err error) {
	answers, _, err := r.tenant().Answers(r.Context(), &consentv1.ExplainRequest{
		Subject: r.who.ID, Consistency: current(),
	})
	for _, a := range answers {
		p := words.Policy().Permission(a.Permission)
		if a.Usual.GetAllowed() || hindrances[a.Usual.GetReason()] == "" &&
			p != nil && !p.HasBasis(consent.BasisConsent) {
			continue
		}
		list = append(list, wish{words.Answer(a), slices.Contains(r.Form["scope"], a.Permission)})
	}
	return list, err
}
