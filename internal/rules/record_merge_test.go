package rules

import (
	"fmt"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// formOn returns a proven consent whose reference is "forms/" followed by the form number.
func formOn(day consent.Time, form int) event.Event {
	return event.Event{
		Kind: event.Granted, OccurredAt: genStart + day*genDay,
		Scope: event.Scope{Permissions: []string{email}},
		Evidence: event.Evidence{
			Method: event.MethodWebForm, Source: "shop", Reference: fmt.Sprint("forms/", form),
		},
	}
}

func TestMergeKeepsFirstTimeOfSubmission(t *testing.T) {
	withdrawn := event.Event{Kind: event.Withdrawn, OccurredAt: genStart + 9*genDay}
	first := FoldHistory([]event.Event{formOn(1, 1), withdrawn}, genContext)
	second := FoldHistory([]event.Event{formOn(5, 1), withdrawn}, genContext)

	for _, merged := range []Record{
		first.Merge(second, genContext.Names), second.Merge(first, genContext.Names),
	} {
		if _, at := submissionOf(merged.submissionTimes()[0]); at != genStart+genDay {
			t.Errorf("submission time after Merge() = %v, want %v (the earliest)",
				at, genStart+genDay)
		}
	}
}

func TestMergeKeepsUsesOfEvictedGrant(t *testing.T) {
	// Each consent has an older notice version than the previous consent, so none supersedes
	// another.
	var consents []event.Event
	for i := range maxGrants + 1 {
		e := formOn(consent.Time(2*i), i)
		e.Evidence.NoticeVersion = uint32(maxGrants + 1 - i)
		consents = append(consents, e)
	}
	weakest := consents[maxGrants]
	weakest.Evidence.Method = event.MethodUnknown
	use := event.Event{
		Kind: event.Used, OccurredAt: weakest.OccurredAt + genDay, Scope: weakest.Scope,
	}

	full := FoldHistory(consents[:maxGrants], genContext)
	merged := full.Merge(FoldHistory([]event.Event{weakest, use}, genContext), genContext.Names)

	var uses uint8
	for _, g := range merged.limitedGrants(nil, genContext.Names.ID(event.PermissionName, email)) {
		uses += g.uses
	}
	if uses != 1 {
		t.Errorf("the merged record has %d uses, want 1", uses)
	}
}
