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
		{"too many opt-outs", 0, 65, 0, true, true},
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
