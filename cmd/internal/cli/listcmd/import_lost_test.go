package listcmd

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// wantAttribute checks that an id's history has the attribute kept, and no attribute that allows.
// If kept is empty, the history must have no attributes.
func wantAttribute(t *testing.T, addr, id, kept string) {
	t.Helper()
	history := clitest.Ask(t, addr, "subject", "history", id, "-o", "json").Stdout
	hasAttributes := strings.Contains(history, `"attributes"`)
	hasOthers := strings.Contains(history, `"country"`) || strings.Contains(history, "birth_date")
	if hasAttributes != (kept != "") || !strings.Contains(history, kept) || hasOthers {
		t.Errorf("history of %s = %s, want only the attribute %q", id, history, kept)
	}
}

func TestRejectedRowKeepsBlockingAttributes(t *testing.T) {
	t.Parallel()
	addr := startRecommender(t)
	const header = "id,guardian,contract,born,country,changed,agreed\n"
	const mapping = "--permission newsletter/email --map subject=id --map country=country " +
		"--map guardian_authorised=guardian --map contract_active=contract " +
		"--map birth_date=born --map facts_at=changed --map granted_at=agreed"

	for _, tt := range []struct {
		id, cells, kept string
		code            int
	}{
		{"refusal-bad-country", "no,,,USA,2024-03-01,", "guardian_authorised", cli.ExitDone},
		{"end-bad-consent", ",no,,DE,2024-03-01,31.02.2024", "contract_active", cli.ExitDone},
		{"refusal-bad-time", "no,,,DE,31.02.2024,", "guardian_authorised", cli.ExitDone},
		{"refusal-future-time", "no,,,DE,2099-03-01,", "guardian_authorised", cli.ExitDone},
		{"refusal-without-time", "no,,,DE,,", "", cli.ExitFailed},
		{"refusal-and-birth", "no,,2016-05-01,USA,2024-03-01,", "guardian_auth", cli.ExitFailed},
		{"birth-bad-country", ",,2016-05-01,USA,2024-03-01,", "", cli.ExitFailed},
		{"birth-bad-time", ",,2016-05-01,DE,31.02.2024,", "", cli.ExitFailed},
		{"unreadable-birth", ",,31.02.2016,DE,2024-03-01,", "", cli.ExitFailed},
		{"unreadable-guardian", "revoked?,,,DE,2024-03-01,", "", cli.ExitFailed},
		{"unset-birth", ",,0000-00-00,DE,2024-03-01,", "", cli.ExitDone},
		{"only-bad-country", "yes,yes,,USA,2024-03-01,", "", cli.ExitDone},
		{"only-bad-consent", ",,,,,31.02.2024", "", cli.ExitDone},
		{"customer-undefined", "no,,,DE,2024-03-01,", "guardian_authorised", cli.ExitFailed},
	} {
		other := "beside-" + tt.id + "-1"
		rows := header + tt.id + "," + tt.cells + "\n" + other + ",,no,,,2024-03-01,\n"
		args := append([]string{"import", clitest.WriteFile(t, "people.csv", rows)},
			strings.Fields(mapping)...)

		got := clitest.Ask(t, addr, args...)
		if got.Code != tt.code || !strings.Contains(got.Stderr, "people.csv:2") {
			t.Errorf("import of %s = %+v, want exit code %d, and line 2 named", tt.id, got, tt.code)
		}
		wantAttribute(t, addr, tt.id, tt.kept)
		wantAttribute(t, addr, other, "contract_active")
	}
}

// TestLostEventFailsFileAndStream sends each event in a file and in a stream, after a valid one.
func TestLostEventFailsFileAndStream(t *testing.T) {
	t.Parallel()
	addr := startRecommender(t)
	const (
		at         = `"occurred_at": "2024-03-01T10:00:00Z", `
		attributes = `"kind": "ATTRIBUTES_SET", "attributes": `
		done       = cli.ExitDone
		failed     = cli.ExitFailed
	)

	for _, tt := range []struct {
		id, fields, kept string
		file, stream     int
	}{
		{"null-link", at + `"kind": "LINKED", "linked": ["al", null]`, "", failed, failed},
		{"unset-link", at + `"kind": "LINKED", "linked": ["al", "null"]`, "", failed, failed},
		{"bad-birth", at + attributes + `{"birth_date": "2016-02-31"}`, "", failed, failed},
		{"numeric-birth", at + attributes + `{"birth_date": 2016}`, "", failed, failed},
		{"untimed-refusal", attributes + `{"guardian_authorised": false}`, "", failed, failed},
		{
			"birth-and-end",
			at + attributes + `{"birth_date": "2016-02-31", "contract_active": false}`,
			"contract_active", failed, failed,
		},
		{
			"future-refusal",
			strings.Replace(at, "2024", "2099", 1) + attributes + `{"guardian_authorised": false}`,
			"guardian_authorised", done, failed,
		},
		// A stream also stops at a lost country, because it never sees the line again.
		{
			"end-bad-country", at + attributes + `{"country": "USA", "contract_active": false}`,
			"contract_active", done, failed,
		},
		{
			"customer-undefined", at + attributes + `{"guardian_authorised": false}`,
			"guardian_authorised", failed, failed,
		},
		{"undefined@example.com", `"kind": "OBJECTED"`, "", failed, failed},
		{"user-null", `"kind": "ERASED"`, "", failed, failed},
		{"bad-consent", at + `"kind": "GRANTED", "scope": {"permissions": ["x"]}`, "", done, done},
		{
			"visitor-undefined",
			at + `"kind": "GRANTED", "scope": {"permissions": ["newsletter/email"]}`,
			"", done, done,
		},
	} {
		const valid = `{"subject": "al", "kind": "OBJECTED"}`
		event := `{"subject": "` + tt.id + `", ` + tt.fields + `}`

		got := clitest.Ask(t, addr, "import", clitest.WriteFile(t, "events", event+"\n"+valid))
		if got.Code != tt.file {
			t.Errorf("import of %s = %+v, want exit code %d", event, got, tt.file)
		}
		wantAttribute(t, addr, tt.id, tt.kept)

		follow := startFollow(t, addr)
		follow.send(t, `{"position": "1", "event": `+valid+`}`)
		follow.want(t, "1")
		follow.send(t, event)
		if code, stderr := follow.finish(); code != tt.stream {
			t.Errorf("import --follow of %s exits with %d, want %d:\n%s",
				event, code, tt.stream, stderr)
		}
	}
}

func TestListWithOptOutOfPlaceholder(t *testing.T) {
	t.Parallel()
	addr := startRecommender(t)
	for id, want := range map[string]int{
		"undefined": cli.ExitFailed, "customer-undefined": cli.ExitFailed,
		"undefined@example.com": cli.ExitFailed, "jennifer-null": cli.ExitDone,
	} {
		path := clitest.WriteFile(t, "people.csv", "id\ncustomer-1\n"+id+"\ncustomer-2\n")
		got := clitest.Ask(t, addr, "import", path, "--permission", "newsletter/email",
			"--map", "subject=id", "--all-rows", "withdrawn")
		if got.Code != want {
			t.Errorf("import of %s = %+v, want exit code %d", id, got, want)
		}
	}
}
