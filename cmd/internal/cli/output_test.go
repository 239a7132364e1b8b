package cli

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

func TestEnumNames(t *testing.T) {
	for value, want := range map[protoreflect.Enum]string{
		consentv1.Reason_REASON_NO_CONSENT:                   "NO_CONSENT",
		consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED:      "OBJECTION_LIFTED",
		consentv1.Basis_BASIS_UNSPECIFIED:                    "UNSPECIFIED",
		consentv1.PermissionState_PERMISSION_STATE_WITHDRAWN: "WITHDRAWN",
		consentv1.Reason(200):                                "200",
	} {
		if got := NameOf(value); got != want {
			t.Errorf("NameOf(%v) = %s, want %s", value, got, want)
		}
	}
	for _, name := range []string{"web_form", "WEB_FORM", "web-form"} {
		if got, err := ParseEnum[consentv1.Method](name); err != nil ||
			got != consentv1.Method_METHOD_WEB_FORM {
			t.Errorf("ParseEnum(%q) = %v, %v, want METHOD_WEB_FORM", name, got, err)
		}
	}
}

func TestOutputFormats(t *testing.T) {
	yes := true
	country := "NO"
	event := &consentv1.Event{
		Subject: "a: b & <c>", Kind: consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET,
		OccurredAt: timestamppb.New(time.Unix(1, 5e6)),
		Scope:      &consentv1.Scope{Channels: []string{"email"}},
		Evidence:   &consentv1.Evidence{NoticeHash: []byte{1, 255}},
		Attributes: &consentv1.Attributes{Country: &country, ContractActive: &yes},
		Terms:      &consentv1.GrantTerms{},
	}
	out := Object{
		{"event", MessageOutput(event)},
		{
			"age",
			MessageOutput(&consentv1.CheckResponse{Age: durationpb.New(1750 * time.Millisecond)}),
		},
		{"version", "3"}, {"none", nil},
	}
	json, err := ToJSON(out)
	if err != nil {
		t.Fatal(err)
	}
	wantJSON := `{
  "event": {
    "subject": "a: b & <c>",
    "kind": "ATTRIBUTES_SET",
    "occurred_at": "1970-01-01T00:00:01.005Z",
    "scope": {
      "channels": [
        "email"
      ],
      "everything": false
    },
    "evidence": {
      "notice_hash": "01ff"
    },
    "terms": {
      "explicit": false,
      "overrides_restriction": false
    },
    "attributes": {
      "country": "NO",
      "contract_active": true
    },
    "undated": false,
    "stamped": false,
    "sale_day_assumed": false
  },
  "age": {
    "age": "1.75s"
  },
  "version": "3",
  "none": null
}
`
	if diff := cmp.Diff(wantJSON, string(json)); diff != "" {
		t.Errorf("JSON output mismatch (-want +got):\n%s", diff)
	}
	yaml, err := toYAML(out)
	if err != nil {
		t.Fatal(err)
	}
	wantYAML := `event:
  subject: 'a: b & <c>'
  kind: ATTRIBUTES_SET
  occurred_at: "1970-01-01T00:00:01.005Z"
  scope:
    channels:
      - email
    everything: false
  evidence:
    notice_hash: 01ff
  terms:
    explicit: false
    overrides_restriction: false
  attributes:
    country: "NO"
    contract_active: true
  undated: false
  stamped: false
  sale_day_assumed: false
age:
  age: 1.75s
version: "3"
none: null
`
	if diff := cmp.Diff(wantYAML, string(yaml)); diff != "" {
		t.Errorf("YAML output mismatch (-want +got):\n%s", diff)
	}
}

func TestDurationsInLogs(t *testing.T) {
	var log bytes.Buffer
	slog.New(new(Context).logFormat()(&log, nil)).Warn("late", "given", 10*time.Second)
	if got := log.String(); !strings.Contains(got, `"given":"10s"`) {
		t.Errorf("log = %q, want it to contain %q", got, `"given":"10s"`)
	}
}
