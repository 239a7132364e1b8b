package checkcmd

import (
	"context"
	"encoding/binary"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
)

// fakePerson is a server that allows everything and returns a configurable Considered field.
type fakePerson struct {
	consentv1.UnimplementedPermissionServiceServer
	considered *consentv1.Considered
	signals    *consentv1.Signals // from the last request
	also       []string
}

var allowed = &consentv1.Answer{
	Decision: consentv1.Decision_DECISION_ALLOW, Reason: consentv1.Reason_REASON_CONSENT,
}

func (f *fakePerson) Check(
	_ context.Context, r *consentv1.CheckRequest,
) (*consentv1.CheckResponse, error) {
	f.signals, f.also = r.GetSignals(), r.GetAlsoKnownAs()
	return &consentv1.CheckResponse{Considered: f.considered, Results: []*consentv1.CheckResult{{
		Permission: "ads/web", Result: &consentv1.CheckResult_Answer{Answer: allowed},
	}}}, nil
}

func (f *fakePerson) Explain(
	_ context.Context, r *consentv1.ExplainRequest,
) (*consentv1.ExplainResponse, error) {
	f.signals, f.also = r.GetSignals(), r.GetAlsoKnownAs()
	explanation := &consentv1.Explanation{
		Permission: "ads/web", Answer: allowed, DeniedBy: r.GetAlsoKnownAs(),
	}
	return &consentv1.ExplainResponse{
		Considered: f.considered, Explanations: []*consentv1.Explanation{explanation},
	}, nil
}

// TestCheckFailsIfServerIgnoresFields checks that the command fails if the server ignores part of
// the request.
func TestCheckFailsIfServerIgnoresFields(t *testing.T) {
	t.Parallel()
	all := &consentv1.Considered{AlsoKnownAs: 2, TcString: true, Gpp: true, Gpc: true}
	vendors := &consentv1.Considered{Vendors: proto.Uint32(2)}
	for _, tt := range []struct {
		name, flags string
		considered  *consentv1.Considered
		counts      bool
	}{
		{"nothing asked", "", nil, true},
		{"all", "--also a --also b --tc-string C --gpp D --gpc", all, true},
		{"release 0.1.0", "--also a --also b --tc-string C --gpp D --gpc", nil, false},
		{"one of two ids", "--also a --also b", &consentv1.Considered{AlsoKnownAs: 1}, false},
		{"other signals", "--tc-string C --gpc", &consentv1.Considered{Gpc: true}, false},
		{"no GPP", "--gpp D", nil, false},
		{"vendors", "--vendor 12,755", vendors, true},
		{"no vendors", "--vendor 12", nil, false},
		{"other vendors", "--vendor 12", vendors, false},
		{"no GPC", "--gpc", nil, false},
		{"another question", "--also a", &consentv1.Considered{AlsoKnownAs: 2}, false},
	} {
		for _, explain := range []string{"--explain=false", "--explain"} {
			t.Run(tt.name+" "+explain, func(t *testing.T) {
				fake := &fakePerson{considered: tt.considered}
				addr := clitest.StartFake(t, func(s *grpc.Server) {
					consentv1.RegisterPermissionServiceServer(s, fake)
				})
				args := append([]string{"check", "anna", "ads/web", "--addr", addr, explain},
					strings.Fields(tt.flags)...)
				got := clitest.Run(t, args...)
				switch {
				case tt.counts:
					if got.Code != cli.ExitDone {
						t.Errorf("check %s = %+v, want success", tt.flags, got)
					}
				case got.Code != cli.ExitFailed || got.Stdout != "" ||
					!strings.Contains(got.Stderr, "upgrade the replicas"):
					t.Errorf("check %s = %+v, want ExitFailed with an upgrade hint", tt.flags, got)
				}
			})
		}
	}
}

// TestSignalFlags checks how signal flags map to the request, and which flags are rejected.
func TestSignalFlags(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		flags []string
		want  *consentv1.Signals
		fault string
	}{
		{"none", nil, nil, ""},
		{"GPC denied by flag", []string{"--gpc=false"}, nil, ""},
		{"all", []string{"--tc-string", " C ", "--gpp", "D", "--gpp-sid", "2,7", "--gpc"},
			&consentv1.Signals{TcString: "C", Gpp: "D", GppSid: []int32{2, 7}, Gpc: true}, ""},
		{"standard input", []string{"--gpp", "-", "--tc-string", "C"},
			&consentv1.Signals{TcString: "C", Gpp: "typed"}, ""},
		{"twice from standard input", []string{"--gpp", "-", "--tc-string", "-"}, nil,
			"only one of"},
		{"an empty variable", []string{"--tc-string", ""}, nil, "--tc-string: the string is empty"},
		{"sections as apps store them", []string{"--gpp", "D", "--gpp-sid", "2_7", "--gpp-sid", "8, 9"},
			&consentv1.Signals{Gpp: "D", GppSid: []int32{2, 7, 8, 9}}, ""},
		{"no section is in force", []string{"--gpp", "D", "--gpp-sid", "-1"},
			&consentv1.Signals{Gpp: "D", GppSid: []int32{-1}}, ""},
		{"no section, and no string", []string{"--gpp-sid", "-1", "--vendor", "12"},
			&consentv1.Signals{GppSid: []int32{-1}, Vendors: []uint32{12}}, ""},
		{"no sections", []string{"--gpp", "D", "--gpp-sid", ""}, nil, "omit the flag"},
		{"sections by name", []string{"--gpp", "D", "--gpp-sid", "usnat"}, nil,
			`invalid section "usnat": use numbers, such as 2,7`},
		{"sections without GPP", []string{"--gpp-sid", "2"}, nil, "--gpp-sid requires --gpp"},
		{"vendors", []string{"--vendor", "12, 755", "--vendor", "2"},
			&consentv1.Signals{Vendors: []uint32{12, 755, 2}}, ""},
		{"no vendor", []string{"--vendor", "0"}, nil, `invalid vendor id "0": use ids`},
		{"a vendor by name", []string{"--vendor", "google"}, nil, `invalid vendor id "google"`},
		{"an empty id", []string{"--also", ""}, nil, "an alias is empty"},
		{"too many ids", strings.Fields(strings.Repeat("--also a ", 8)), nil, "the limit is 7"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			all := wire.ConsideredAll(0, wire.SignalsOf(tt.want))
			fake := &fakePerson{considered: all.Message()}
			addr := clitest.StartFake(t, func(s *grpc.Server) {
				consentv1.RegisterPermissionServiceServer(s, fake)
			})
			got := clitest.Call{
				Args:  append([]string{"check", "anna", "ads/web", "--addr", addr}, tt.flags...),
				Stdin: "typed\n",
			}.Run(t)
			if tt.fault != "" {
				if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, tt.fault) {
					t.Errorf("check %q = %+v, want a usage error containing %q",
						tt.flags, got, tt.fault)
				}
				return
			}
			if diff := cmp.Diff(tt.want, fake.signals, protocmp.Transform()); diff != "" ||
				got.Code != cli.ExitDone {
				t.Errorf("check = %+v, want success; signals mismatch (-want +got):\n%s", got, diff)
			}
		})
	}
}

// TestSignalFiles reads a TC string in common file encodings and with different line endings.
func TestSignalFiles(t *testing.T) {
	t.Parallel()
	wide := func(text string, order binary.AppendByteOrder) string {
		var encoded []byte
		for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
			encoded = order.AppendUint16(encoded, unit)
		}
		return string(encoded)
	}
	for name, file := range map[string]string{
		"without a newline": "CQ.I", "Windows": "CQ.I\r\n", "Notepad": "\ufeffCQ.I\r\n",
		"PowerShell": wide("CQ.I\r\n", binary.LittleEndian), "big-endian": wide("CQ.I", binary.BigEndian),
		"a value of JSON": "\"CQ.I\"\n",
	} {
		fake := &fakePerson{considered: &consentv1.Considered{TcString: true}}
		addr := clitest.StartFake(t, func(s *grpc.Server) {
			consentv1.RegisterPermissionServiceServer(s, fake)
		})
		got := clitest.Call{
			Args:  []string{"check", "anna", "ads/web", "--addr", addr, "--tc-string", "-"},
			Stdin: file,
		}.Run(t)
		if got.Code != cli.ExitDone || fake.signals.GetTcString() != "CQ.I" {
			t.Errorf("%s: check sent TC string %q and returned %+v, want \"CQ.I\" and success",
				name, fake.signals.GetTcString(), got)
		}
	}
}

// TestDeniedBy checks that the explanation lists the aliases that caused a denial.
func TestDeniedBy(t *testing.T) {
	t.Parallel()
	addr := clitest.StartFake(t, func(s *grpc.Server) {
		consentv1.RegisterPermissionServiceServer(s, &fakePerson{
			considered: &consentv1.Considered{AlsoKnownAs: 2},
		})
	})
	args := []string{"check", "anna", "ads/web", "--addr", addr, "--explain", "--also", "1001",
		"--also", "a,b"}
	if got := clitest.Run(t, args...); !strings.Contains(got.Stdout,
		"Recorded under: 1001, a,b\n") {
		t.Errorf("check --explain = %+v, want \"Recorded under: 1001, a,b\"", got)
	}
	out := clitest.Decode[Output](t, clitest.Run(t, append(args, "-o", "json")...).Stdout)
	if diff := cmp.Diff([]string{"1001", "a,b"}, out.Decisions[0].DeniedBy); diff != "" {
		t.Errorf("check DeniedBy mismatch (-want +got):\n%s", diff)
	}
}

// TestExplainSignals checks that an explanation reports the GPP section that caused a denial, and
// any signal that the policy ignores.
func TestExplainSignals(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	clitest.Must(t, addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", `
purposes:
  ads: {bases: [consent], gpc: objection}
  letters: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}
`))
	for _, tt := range []struct {
		args []string
		want string
	}{
		{[]string{"ads", "--gpp", "DBABLA~ZVVaAAAAAABA.QA"}, "  Signal: section 7 of the GPP string: "},
		{[]string{"letters", "--gpc"}, "  Ignored: Global Privacy Control, because the purpose has " +
			"no gpc: objection\n"},
	} {
		got := clitest.Ask(t, addr, append([]string{"check", "anna", "--explain"}, tt.args...)...)
		if !strings.Contains(got.Stdout, tt.want) {
			t.Errorf("check --explain %q = %+v, want stdout to contain %q", tt.args, got, tt.want)
		}
	}
}
