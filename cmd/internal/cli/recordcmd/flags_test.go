package recordcmd

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/listcmd"
	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestFactFormats sets attributes in different input formats and checks the resulting request.
func TestFactFormats(t *testing.T) {
	t.Parallel()
	addr, records := startFakeRecords(t)
	yes := true
	text := func(s string) *string { return &s }
	tests := map[string]*consentv1.Attributes{
		"last_sale=24.07.2026": {LastSale: text("2026-07-24")},
		"last_sale=none birth_date=1.2.1950": {
			LastSale: text("none"), BirthDate: text("1950-02-01"),
		},
		"country=de":   {Country: text("DE")},
		"country=None": {Country: text("none")},
		"country=UK":   {Country: text("UK")},
		"News/Email,ads, guardian_authorised=true": {GuardianAuthorised: &yes},
	}
	for args, attributes := range tests {
		want := &consentv1.Event{Attributes: attributes}
		if attributes.GuardianAuthorised != nil {
			want.Scope = &consentv1.Scope{Permissions: []string{"news/email", "ads"}}
		}
		got := clitest.Ask(t, addr, append([]string{"record", "set", "anna"},
			strings.Fields(args)...)...)
		want.Subject, want.Kind = "anna", consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET
		withoutTime := protocmp.IgnoreFields(want, "occurred_at", "stamped")
		if diff := cmp.Diff(want, records.last(t), protocmp.Transform(), withoutTime); diff != "" {
			t.Errorf("record set %s: event mismatch (-want +got):\n%s", args, diff)
		}
		if explained := strings.Contains(got.Stderr, "ISO 3166"); got.Code != cli.ExitDone ||
			explained != (args == "country=UK") {
			t.Errorf("record set %s = %+v, want success, with an ISO 3166 hint only for UK",
				args, got)
		}
	}
}

// TestAttributeWithTruncatedTimestamp sets an attribute with the current time truncated to seconds,
// as a script would. The event must sort after earlier events, even if a second boundary passes
// while the command starts.
func TestAttributeWithTruncatedTimestamp(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		fraction   time.Duration
		age        time.Duration
		movesToNow bool
	}{
		"of this second":     {0, 900 * time.Millisecond, true},
		"of the last second": {0, 1100 * time.Millisecond, true},
		"older":              {0, 2100 * time.Millisecond, false},
		"with milliseconds":  {250 * time.Millisecond, 900 * time.Millisecond, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				// The synctest clock starts on a whole second.
				typed := time.Now().Add(tt.fraction).UTC().Format(time.RFC3339Nano)
				time.Sleep(tt.age)

				var flags recordFlags
				event := &consentv1.Event{
					Kind:       consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET,
					Attributes: &consentv1.Attributes{Country: new("PL")},
				}
				if err := flags.at.Set(typed); err != nil {
					t.Fatal(err)
				}
				if err := flags.setTime(event); err != nil {
					t.Fatal(err)
				}

				got := event.GetOccurredAt().AsTime()
				if got.Equal(time.Now()) != tt.movesToNow {
					t.Errorf("setTime(--at %s) at %s = %s: moved to now = %t, want %t",
						typed, time.Now().UTC(), got, !tt.movesToNow, tt.movesToNow)
				}
			})
		})
	}
}

// TestAllFlagSetsScope checks that --all sets Scope.Everything for every event kind that supports
// it. The server rejects an empty scope on an event that revokes an opt-out.
func TestAllFlagSetsScope(t *testing.T) {
	t.Parallel()
	addr, records := startFakeRecords(t)
	want := &consentv1.Scope{Everything: true}
	for _, v := range verbs() {
		if v.scope != anyScope {
			continue
		}
		clitest.Ask(t, addr, "record", v.name, "anna", "--all")
		if diff := cmp.Diff(want, records.last(t).GetScope(), protocmp.Transform()); diff != "" {
			t.Errorf("record %s --all: scope mismatch (-want +got):\n%s", v.name, diff)
		}
	}
}

// TestObjectionKinds checks how the arguments of object and lift-objection map to an objection
// kind.
func TestObjectionKinds(t *testing.T) {
	t.Parallel()
	addr, records := startFakeRecords(t)
	for args, want := range map[string]consentv1.ObjectionKind{
		"--all":                      consentv1.ObjectionKind_OBJECTION_KIND_UNSPECIFIED,
		"--all --marketing":          consentv1.ObjectionKind_OBJECTION_KIND_MARKETING,
		"ads objection=marketing":    consentv1.ObjectionKind_OBJECTION_KIND_MARKETING,
		"--all objection=processing": consentv1.ObjectionKind_OBJECTION_KIND_PROCESSING,
		"objection=profiling --all":  consentv1.ObjectionKind_OBJECTION_KIND_PROFILING,
	} {
		for _, verb := range []string{"object", "lift-objection"} {
			line := append([]string{"record", verb, "anna"}, strings.Fields(args)...)
			got := clitest.Ask(t, addr, line...)
			if kind := records.last(t).GetObjection(); got.Code != cli.ExitDone || kind != want {
				t.Errorf("record %s %s: objection kind = %v, want %v; result: %+v",
					verb, args, kind, want, got)
			}
		}
	}
	got := clitest.Ask(t, addr, "record", "object", "anna", "--all", "--marketing",
		"objection=profiling")
	if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, "conflicts with --marketing: "+
		"remove one of the two") {
		t.Errorf("record object --marketing objection=profiling = %+v, want a usage error", got)
	}
}

// TestRecordedTimes checks every --at format. A notice is printed only if the time has no zone or
// is in the future.
func TestRecordedTimes(t *testing.T) {
	t.Parallel()
	addr, records := startFakeRecords(t)
	tests := []struct {
		name    string
		args    string // separated by |
		want    string
		message string
	}{
		{"date-only opt-out", "withdraw|anna|p|--at|2026-07-10", "2026-07-10T23:59:59.999Z",
			`--at 2026-07-10 is read as 2026-07-10T23:59:59Z, the end of that day, ` +
				`as for every opt-out (time zone UTC; set another one with --timezone`},
		{"date-only consent", "grant|anna|p|--at|2026-07-10", "2026-07-10T00:00:00Z",
			"--at 2026-07-10 is read as 2026-07-10T00:00:00Z (time zone"},
		{"the day of a void grant", "grant|anna|p|--method|pre_ticked|--at|10.07.2026",
			"2026-07-10T23:59:59.999Z", "the end of that day"},
		{"a zone in the time", "withdraw|anna|p|--at|2026-07-10T09:00:00+02:00",
			"2026-07-10T07:00:00Z", ""},
		{"a zone in the time, and another as a flag",
			"grant|anna|p|--at|2026-07-10T09:00:00Z|--timezone|Europe/Berlin",
			"2026-07-10T09:00:00Z", ""},
		{"a zone as a flag", "grant|anna|p|--timezone|europe/berlin|--at|10.07.2026 9:00",
			"2026-07-10T07:00:00Z",
			`"10.07.2026 9:00" is read as 2026-07-10T09:00:00+02:00 ` +
				`(time zone Europe/Berlin, from --timezone)`},
		{"the zone after the time", "grant|anna|p|--at|10.07.2026 9:00|--timezone|Europe/Berlin",
			"2026-07-10T07:00:00Z", "+02:00"},
		{"opt-out date with a zone", "object|anna|--all|--at|2026-07-10|--timezone|Europe/Berlin",
			"2026-07-10T21:59:59.999Z", "the end of that day"},
		{"consent in ambiguous DST hour",
			"grant|anna|p|--at|2026-10-25 02:30:00|--timezone|Europe/Berlin",
			"2026-10-25T00:30:00Z", "T02:30:00+02:00"},
		{"opt-out in ambiguous DST hour",
			"refuse|anna|p|--at|2026-10-25 02:30:00|--timezone|Europe/Berlin",
			"2026-10-25T01:30:00Z", "T02:30:00+01:00"},
		{"date-only guardian refusal", "set|anna|guardian_authorised=false|--at|2026-07-10",
			"2026-07-10T23:59:59.999Z", "the end of that day"},
		{"date-only guardian approval", "set|anna|guardian_authorised=true|--at|2026-07-10",
			"2026-07-10T00:00:00Z", "--at 2026-07-10 is read as 2026-07-10T00:00:00Z"},
		{"future opt-out", "withdraw|anna|p|--at|2062-07-10", "2062-07-10T23:59:59.999Z",
			"that time is in the future, so it applies from now"},
		{"future opt-out with a zone", "withdraw|anna|p|--at|2062-07-10T09:00:00Z",
			"2062-07-10T09:00:00Z", "that time is in the future, so it applies from now"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := clitest.Ask(t, addr, append([]string{"record"},
				strings.Split(tt.args, "|")...)...)
			if got.Code != cli.ExitDone {
				t.Fatalf("record exit code = %d, want 0:\n%s", got.Code, got.Stderr)
			}
			if at := cli.TimeText(records.last(t).GetOccurredAt().AsTime()); at != tt.want {
				t.Errorf("occurred_at = %s, want %s", at, tt.want)
			}
			message := strings.Contains(got.Stderr, "--at")
			if message != (tt.message != "") || !strings.Contains(got.Stderr, tt.message) {
				t.Errorf("record stderr = %q, want --at notice %q", got.Stderr, tt.message)
			}
		})
	}
}

// TestGrantTerms checks the parsing of valid_from and expires_at. A single notice explains how both
// were interpreted.
func TestGrantTerms(t *testing.T) {
	t.Parallel()
	addr, records := startFakeRecords(t)
	got := clitest.Ask(t, addr, "record", "grant", "anna", "p", "valid_from=2026-10-25 02:30",
		"expires_at=2036-10-26 02:30",
		"--timezone", "Europe/Berlin")
	terms := records.last(t).GetTerms()
	if from := cli.TimeText(terms.GetValidFrom().AsTime()); from != "2026-10-25T01:30:00Z" {
		t.Errorf("valid_from = %s, want 2026-10-25T01:30:00Z (the later ambiguous time)", from)
	}
	if until := cli.TimeText(terms.GetExpiresAt().AsTime()); until != "2036-10-26T00:30:00Z" {
		t.Errorf("expires_at = %s, want 2036-10-26T00:30:00Z (the earlier ambiguous time)", until)
	}
	if strings.Count(got.Stderr, "(time zone ") != 1 ||
		!strings.Contains(got.Stderr, `valid_from="2026-10-25 02:30" is read as`) {
		t.Errorf("record grant stderr = %q, want a single time zone notice that mentions "+
			"valid_from", got.Stderr)
	}
}

// TestWithdrawalOfToday checks that a date-only withdrawal overrides a consent given earlier on the
// same day.
func TestWithdrawalOfToday(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	clitest.Must(t, addr, "record", "grant", "anna@example.com", "newsletter/phone", "--method",
		"phone", "--source", "calls", "--proof", "c/1",
		"--notice-version", "3", "--at", time.Now().UTC().Format(time.RFC3339))
	clitest.Must(t, addr, "check", "anna@example.com", "newsletter/phone")
	clitest.Must(t, addr, "record", "withdraw", "anna@example.com", "newsletter/phone", "--at",
		time.Now().UTC().Format(time.DateOnly))
	if got := clitest.Ask(t, addr, "check", "anna@example.com", "newsletter/phone",
		"--fully-consistent"); got.Code != cli.ExitDenied {
		t.Errorf("check after a same-day withdrawal = %+v, want ExitDenied", got)
	}
}

// TestImportedTimes checks that import applies --timezone to local times and --at to undated rows.
func TestImportedTimes(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	grant := []string{"record", "grant", "anna@example.com", "newsletter/phone", "--method",
		"phone", "--source", "calls", "--proof", "c/1",
		"--notice-version", "3", "--at"}
	clitest.Must(t, addr, append(grant, "2026-07-10T07:00:00Z")...)
	list := clitest.WriteFile(t, "gone.csv", "Mail,Until\nanna@example.com,10.07.2026 08:30\n")
	args := []string{"import", list, "--format", "csv", "--permission", "newsletter/phone",
		"--map", "withdrawn_at=Until"}
	clitest.Must(t, addr, append(args, "--timezone", "Europe/Berlin")...)
	if got := clitest.Ask(t, addr, "check", "anna@example.com", "newsletter/phone",
		"--fully-consistent"); got.Code != cli.ExitDone {
		t.Errorf("check with a withdrawal at 08:30 and a consent at 09:00 Berlin time = %+v, "+
			"want ALLOW", got)
	}
	clitest.Must(t, addr, args...)
	if got := clitest.Ask(t, addr, "check", "anna@example.com", "newsletter/phone",
		"--fully-consistent"); got.Code != cli.ExitDenied {
		t.Errorf("check with a consent at 07:00 and a withdrawal at 08:30 UTC = %+v, want DENY",
			got)
	}

	events := clitest.WriteFile(t, "events.ndjson",
		`{"subject":"berta@example.com","kind":"EVENT_KIND_WITHDRAWN"}`+"\n")
	got := clitest.Ask(t, addr, "import", events, "--format", "ndjson", "--at", "2026-07-10")
	if got.Code != cli.ExitDone || !strings.Contains(got.Stderr,
		`is read as 2026-07-10T00:00:00Z, and for an opt-out the end of that day`) {
		t.Errorf("import --at 2026-07-10 = %+v, want success and an end-of-day notice", got)
	}
	if got := clitest.Must(t, addr, "subject", "history",
		"berta@example.com"); !strings.Contains(got,
		"2026-07-10T23:59:59.999Z") {
		t.Errorf("subject history = %q, want a withdrawal at 2026-07-10T23:59:59.999Z", got)
	}
}

// TestAuditedTimes checks that audit applies --at to undated rows.
func TestAuditedTimes(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	gone := clitest.WriteFile(t, "gone.csv", "Email Address,UNSUB_TIME\nanna@example.com,\n")
	got := clitest.Ask(t, addr, "audit", gone, "--format", "mailchimp", "--permission",
		"newsletter/email", "--at", "2026-07-10", "-o", "json")
	if out := clitest.Decode[listcmd.AuditOutput](t, got.Stdout); out.ByReason["WITHDRAWN"] != 1 ||
		out.Rejected != 0 {
		t.Errorf("audit --at = %+v, want 1 WITHDRAWN and 0 rejected; stderr:\n%s", out, got.Stderr)
	}
}

// timestampAt parses an RFC 3339 string into a protobuf timestamp.
func timestampAt(t *testing.T, text string) *timestamppb.Timestamp {
	t.Helper()
	at, err := time.Parse(time.RFC3339, text)
	if err != nil {
		t.Fatal(err)
	}
	return timestamppb.New(at)
}
