package consent

import (
	"fmt"
	"testing"
)

// formOn returns a proven consent whose reference is "forms/" followed by the form number.
func formOn(day Time, form int) Event {
	return Event{
		Kind: Granted, OccurredAt: genStart + day*genDay,
		Scope: Scope{Permissions: []string{email}},
		Evidence: Evidence{
			Method: MethodWebForm, Source: "shop", Reference: fmt.Sprint("forms/", form),
		},
	}
}

func TestMergeKeepsFirstTimeOfSubmission(t *testing.T) {
	withdrawn := Event{Kind: Withdrawn, OccurredAt: genStart + 9*genDay}
	first := FoldHistory([]Event{formOn(1, 1), withdrawn}, genContext)
	second := FoldHistory([]Event{formOn(5, 1), withdrawn}, genContext)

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
	var consents []Event
	for i := range maxGrants + 1 {
		e := formOn(Time(2*i), i)
		e.Evidence.NoticeVersion = uint32(maxGrants + 1 - i)
		consents = append(consents, e)
	}
	weakest := consents[maxGrants]
	weakest.Evidence.Method = MethodUnknown
	use := Event{Kind: Used, OccurredAt: weakest.OccurredAt + genDay, Scope: weakest.Scope}

	full := FoldHistory(consents[:maxGrants], genContext)
	merged := full.Merge(FoldHistory([]Event{weakest, use}, genContext), genContext.Names)

	var uses uint8
	for _, g := range merged.limitedGrants(nil, genContext.Names.ID(PermissionName, email)) {
		uses += g.uses
	}
	if uses != 1 {
		t.Errorf("the merged record has %d uses, want 1", uses)
	}
}
