package importer

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func TestLimitEvents(t *testing.T) {
	t.Parallel()
	events := func(kind consentv1.EventKind, n int) []*consentv1.Event {
		return slices.Repeat([]*consentv1.Event{{Kind: kind}}, n)
	}
	for _, tt := range []struct {
		name                    string
		consents, optOuts, sent int
		isRejected, isLost      bool
	}{
		{"at the limit", 32, 32, 64, false, false},
		{"the opt-outs fit", 1, 64, 64, false, false},
		{"only consents", 65, 0, 0, true, false},
		{"too many opt-outs", 0, 65, 64, false, true},
	} {
		row := lists.Row{Events: slices.Concat(
			events(consentv1.EventKind_EVENT_KIND_GRANTED, tt.consents),
			events(consentv1.EventKind_EVENT_KIND_WITHDRAWN, tt.optOuts))}
		limitEvents(&row)

		isRight := len(row.Events) == tt.sent && (row.Err != nil) == tt.isRejected
		if !isRight || row.LostOptOut != tt.isLost {
			t.Errorf("limitEvents(%s) = %d events, error %v, lost %t, want %+v",
				tt.name, len(row.Events), row.Err, row.LostOptOut, tt)
		}
	}
}

// TestLimitEventsPrefersOwnID has an opt-out of the row's own id after the copies for other ids,
// where the opt-outs from other channels are.
func TestLimitEventsPrefersOwnID(t *testing.T) {
	t.Parallel()
	optOut := func(id string) []*consentv1.Event {
		return []*consentv1.Event{{Subject: id, Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN}}
	}
	own := slices.Concat(optOut("anna"), optOut("anna"))
	row := lists.Row{
		Subject: "anna",
		Events:  slices.Concat(own[:1], slices.Repeat(optOut("alias"), 70), own[1:]),
	}
	limitEvents(&row)

	if !isSendable(row) || !slices.Equal(row.Events[:2], own) {
		t.Errorf("limitEvents() = %v, error %v, want anna's opt-outs first", row.Events, row.Err)
	}
	if row.LeftOut == nil || !row.LostOptOut {
		t.Errorf("limitEvents() = left out %v, lost %t, want both set", row.LeftOut, row.LostOptOut)
	}
}
