package privacysignal

import (
	"errors"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/tcf"
)

// evidenceString is a TC string that consents to everything. It is test vector N1 from package tcf.
const evidenceString = "CQlH_MAQlH_MAEsACBENAHEsAP_gAEPgAAYgF5wBAABAAgABoAvMC84AgAAgAQAA0AXmAAAA." +
	"IF5wBAABAAgABoAvMAAA"

func TestEvidence(t *testing.T) {
	const gpp = "DBACMMA~" + evidenceString + "~CVQVAAAAAACA.YA"
	for _, tt := range []struct {
		name    string
		request wire.Signals
		err     error
	}{
		{"a TC string", wire.Signals{TCString: evidenceString}, nil},
		{"a GPP string", wire.Signals{GPP: gpp}, nil},
		{"its section is in force", wire.Signals{GPP: gpp, GPPSID: []int32{2}}, nil},
		{"another section is in force", wire.Signals{GPP: gpp, GPPSID: []int32{7}}, ErrNoTCString},
		{"the TC string comes first", wire.Signals{TCString: evidenceString, GPP: "D"}, nil},
		{"nothing", wire.Signals{GPC: true}, ErrNoTCString},
		{"cut", wire.Signals{TCString: evidenceString[:40]}, tcf.ErrTruncated},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got, err := EvidenceOf(&tt.request)
			if !errors.Is(err, tt.err) {
				t.Fatalf("EvidenceOf() error = %v, want %v", err, tt.err)
			}
			if err == nil && (got.TCString != evidenceString || got.Source != "tcf/300" ||
				got.At.Format("2006-01-02") != "2026-06-01" ||
				!strings.HasPrefix(got.Reference, "sha256:") || len(got.Reference) != 7+64) {
				t.Errorf("EvidenceOf() = %+v, want the TC string, source tcf/300, date 2026-06-01 "+
					"and a SHA-256 reference", got)
			}
		})
	}
}

// FuzzEvidence checks that a TC string that EvidenceOf accepts can also be decoded for a check.
func FuzzEvidence(f *testing.F) {
	f.Add(evidenceString, "")
	f.Add("", "DBACMMA~"+evidenceString+"~CVQVAAAAAACA.YA")
	f.Add("", "DBABMA~C")
	f.Fuzz(func(t *testing.T, tc, gpp string) {
		request := wire.Signals{TCString: tc, GPP: gpp}
		evidence, err := EvidenceOf(&request)
		if err != nil {
			return
		}
		answers := Decode(&wire.Signals{TCString: evidence.TCString})
		p := policy.Policy{TCF: policy.TCF{Vendor: 755, Consent: 1 << 3}}
		signal := answers.Explain(&p, &policy.Permission{TCF: 1 << 3}, evidence.At)
		if strings.Contains(signal.Why, "is truncated") {
			t.Errorf("EvidenceOf() accepted %q, but Explain() = %+v, want no truncation error",
				evidence.TCString, signal)
		}
	})
}
