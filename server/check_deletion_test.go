package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func ownerOf(subject string, aliases ...string) *consentv1.DataOwner {
	return &consentv1.DataOwner{Subject: subject, AlsoKnownAs: aliases}
}

func deletionRequest(owners ...*consentv1.DataOwner) *consentv1.CheckDeletionRequest {
	return &consentv1.CheckDeletionRequest{Permission: "recommendations/web", Owners: owners}
}

func TestCheckDeletion(t *testing.T) {
	r := newRig(t)
	r.write(t, eventOf(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, "recommendations/web"),
		eventOf("NA", consentv1.EventKind_EVENT_KIND_WITHDRAWN, "recommendations/web"),
		eventOf("held", consentv1.EventKind_EVENT_KIND_RESTRICTED),
		eventOf("?", consentv1.EventKind_EVENT_KIND_RESTRICTED))
	cookies := slices.Repeat([]string{"cookie"}, checkcore.MaxDeletionAliases)

	const deleted, unanswered = "true REASON_WITHDRAWN", "false REASON_UNSPECIFIED"
	for name, tt := range map[string]struct {
		owner *consentv1.DataOwner
		want  string
	}{
		"opt-out":          {ownerOf(strings.ToUpper(anna)), deleted},
		"opt-out of alias": {ownerOf("cookie", anna), deleted},
		"unknown id":       {ownerOf("cookie"), "false REASON_NO_CONSENT"},
		"restricted alias": {ownerOf(anna, "held"), "false REASON_RESTRICTED"},
		"missing aliases":  {ownerOf(anna, "", " ", "undefined"), deleted},
		"marker":           {ownerOf("cookie", "NA"), "false REASON_NO_CONSENT"},
		"held marker":      {ownerOf(anna, "?"), "false REASON_RESTRICTED"},
		"most aliases":     {ownerOf(anna, cookies...), deleted},
		"too many aliases": {ownerOf(anna, append(cookies, "more")...), unanswered},
		"rounded alias":    {ownerOf(anna, "1.23457E+17"), unanswered},
		"long alias":       {ownerOf(anna, strings.Repeat("x", 257)), unanswered},
		"missing subject":  {ownerOf("", anna), unanswered},
		"placeholder":      {ownerOf("undefined", anna), unanswered},
	} {
		response, err := r.permissions.CheckDeletion(background(t), deletionRequest(tt.owner))
		if err != nil || len(response.GetDeletions()) != 1 || response.GetRevision() == "" {
			t.Fatalf("%s: CheckDeletion() = %v, %v, want one deletion", name, response, err)
		}
		d := response.GetDeletions()[0]
		if got := fmt.Sprint(d.GetAll(), d.GetReason()); got != tt.want || d.GetUpTo() != nil {
			t.Errorf("%s: CheckDeletion() = %v, want %s", name, d, tt.want)
		}
	}

	full := slices.Repeat([]*consentv1.DataOwner{ownerOf(anna, cookies...)}, 10)
	for _, owners := range [][]*consentv1.DataOwner{nil, full} {
		_, err := r.permissions.CheckDeletion(background(t), deletionRequest(owners...))
		wantViolation(t, err, "owners")
	}
}

func TestMatchKeys(t *testing.T) {
	r := newRig(t)
	r.write(t, eventOf("?", consentv1.EventKind_EVENT_KIND_RESTRICTED))

	for want, ids := range map[string][]string{
		"16": {"16", " 16", "16.00", "\ufeff16", "16\u200b"},
		"bo@bücher.example": {
			"Bo@xn--bcher-kva.example", "bo@bu\u0308cher.example", "Bo <bo@bücher.example>",
		},
		"":            {"", " ", "undefined", "0.0", "NA", "-", "unknown", "(not set)"},
		"?":           {"?"},
		"12.345":      {"12.345"},
		"1.23457E+17": {"1.23457E+17"},
	} {
		request := deletionRequest()
		request.IdsToMatch = ids
		response, err := r.permissions.CheckDeletion(background(t), request)

		got := response.GetMatchKeys()
		if err != nil || !slices.Equal(got, slices.Repeat([]string{want}, len(ids))) {
			t.Errorf("keys of %q = %q, %v, want %q for each", ids, got, err, want)
		}
	}
}

// racingState calls race before it reads the record of "late".
type racingState struct {
	State
	race func()
}

func (s *racingState) Record(
	ctx context.Context, t *policy.Tenant, subject string, buf *rules.Buffer,
) (rules.Record, error) {
	if race := s.race; race != nil && subject == "late" {
		s.race = nil
		race()
	}
	return s.State.Record(ctx, t, subject, buf)
}

// TestCheckDeletionReadsOneState restricts an id after its record was read, and then opts out under
// its alias. No state of the store deletes the data.
func TestCheckDeletionReadsOneState(t *testing.T) {
	state := new(racingState)
	r := newRig(t, func(o *Options) { state.State, o.State = o.State, state })
	state.race = func() {
		r.write(t, eventOf("early", consentv1.EventKind_EVENT_KIND_RESTRICTED))
		r.write(t, eventOf("late", consentv1.EventKind_EVENT_KIND_WITHDRAWN, "recommendations/web"))
	}

	response, err := r.permissions.CheckDeletion(background(t),
		deletionRequest(ownerOf("early", "late")))
	if err != nil || response.GetDeletions()[0].GetReason() != consentv1.Reason_REASON_RESTRICTED {
		t.Errorf("CheckDeletion() = %v, %v, want the restriction", response, err)
	}
}
