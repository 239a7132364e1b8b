package listcmd

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// startRecommender starts a server with one marketing and one non-marketing permission.
func startRecommender(t *testing.T) (addr string) {
	t.Helper()
	return clitest.StartServer(t, "--policy", clitest.WriteFile(t, "policy.yaml", `purposes:
  reco: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}
  newsletter: {bases: [consent], direct_marketing: true, channels: {email: }}
`))
}

// TestLostOptOutFails imports a valid and an invalid row, in both orders. The import must fail if
// the rejected row may be an opt-out.
func TestLostOptOutFails(t *testing.T) {
	t.Parallel()
	addr := startRecommender(t)
	long := strings.Repeat("0", 256<<10)

	type form struct{ header, usable, flags string }
	const event = `{"subject": "al", "kind": "OBJECTED"}`
	const table, row = "email,left\n", "al@example.com,2025-01-02"
	events := form{"", event, ""}
	ndjson := form{"", event, "--format ndjson"}
	auto := form{"email,unsubscribed_at\n", row, "--permission newsletter/email"}
	mapped := form{table, row, "--permission reco --map subject=email --map withdrawn_at=left"}
	plain := form{"email,name\n", "al@example.com,Al",
		"--permission newsletter/email --all-rows withdrawn"}
	mailchimp := form{"Email Address,UNSUB_TIME\n", row,
		"--permission newsletter/email --format mailchimp"}

	for _, tt := range []struct {
		name string
		form
		faulty string
		isLost bool
	}{
		{"a number as id", events, `{"subject": 3001, "kind": "OBJECTED"}`, true},
		{"an odd time", events, `{"subject": "b", "kind": "withdrawn", "occurred_at": 17}`, true},
		{"a further key", ndjson, `{"subject": "b", "kind": "OBJECTED", "x": 1}`, true},
		{"truncated end", events, `{"subject": "b", "ki`, true},
		{"truncated start", events, `ject": "b", "kind": "OBJECTED"}`, true},
		{"truncated consent", events, `{"subject": "b", "kind": "GRANTED", "sc` + event, true},
		{"two kinds", events, `{"subject": "b", "kind": "OBJECTED", "kind": "GRANTED"}`, true},
		{"a misspelt kind", events, `{"subject": "b", "kind": "OBJECT"}`, true},
		{"no kind", events, `{"subject": "b"}`, true},
		{"no id", ndjson, `{"kind": "OBJECTED"}`, true},
		{"a long line", events, `{"subject": "` + long + `", "kind": "OBJECTED"}`, true},
		{"refused by the server", events,
			`{"subject": "b", "kind": "WITHDRAWN", "scope": {"permissions": ["A B"]}}`, true},
		{"a long row", auto, "b@example.com," + long, true},
		{"a stray quote", auto, `"b@example.com"x,2025-01-02`, true},
		{"a long id, mapped", mapped, long[:2000] + ",2025-01-02", true},
		{"a broken address in a plain list", plain, "b.example.com,Bo", true},
		{"a broken address of Mailchimp", mailchimp, "b.example.com,2025-01-02", true},

		{"a faulty consent", events, `{"subject": 3001, "kind": "GRANTED"}`, false},
		{"a consent without a time", ndjson, `{"subject": "b", "kind": "GRANTED"}`, false},
		{"a broken address without an opt-out", auto, "b.example.com,0", false},
		{"row without a subject", auto, ",2025-01-02", false},
	} {
		want := cli.ExitDone
		if tt.isLost {
			want = cli.ExitFailed
		}
		for _, rows := range []string{tt.usable + "\n" + tt.faulty, tt.faulty + "\n" + tt.usable} {
			path := clitest.WriteFile(t, "list", tt.header+rows)
			got := clitest.Ask(t, addr, append([]string{"import", path}, strings.Fields(tt.flags)...)...)
			if got.Code != want || !strings.Contains(got.Stdout, " 1 rejected") {
				t.Errorf("%s: import(%.30q) exit code = %d, want %d and 1 rejected row:\n%s%s",
					tt.name, rows, got.Code, want, got.Stdout, got.Stderr)
			}
		}
	}
}

func TestOnlyEventIsFaulty(t *testing.T) {
	t.Parallel()
	path := clitest.WriteFile(t, "events.ndjson",
		`{"subject": "al", "kind": "WITHDRAWN", "occurred_at": "2025-02-17 10:00:00 UTC"}`)

	got := clitest.Ask(t, clitest.ShareServer(t), "import", path)
	if !strings.Contains(got.Stderr, "occurred_at") || strings.Contains(got.Stderr, "--permission") {
		t.Errorf("import stderr = %q, want it to mention occurred_at but not --permission",
			got.Stderr)
	}
}

func TestAllRowsDenyThePermission(t *testing.T) {
	t.Parallel()
	addr := startRecommender(t)
	for id, flags := range map[string]string{
		"c-1": "--all-rows objected",
		"c-2": "--all-rows objected --map subject=user_id --at 2025-01-02 --column user_id",
		"c-3": "--all-rows withdrawn --map subject=user_id --map granted_at=agreed",
	} {
		path := clitest.WriteFile(t, "ids.csv", "user_id,agreed\n"+id+",\n")
		out := clitest.Must(t, addr,
			append([]string{"import", path, "--permission", "reco"}, strings.Fields(flags)...)...)
		if !strings.Contains(out, "recorded:  1 ") {
			t.Errorf("import %s = %q, want 1 opt-out recorded", flags, out)
		}
		if got := clitest.Ask(t, addr, "check", id, "reco"); !strings.Contains(got.Stdout, "DENY") {
			t.Errorf("check after import %s = %q, want DENY", flags, got.Stdout)
		}
	}

	path := clitest.WriteFile(t, "ids.csv", "user_id\nc-4\n")
	for _, format := range []string{"", "auto", "csv"} {
		got := clitest.Ask(t, addr, "audit", path, "--permission", "reco", "--all-rows", "objected",
			"--format", format, "--only", "allow", "--out", "-")
		if strings.Contains(got.Stdout, "c-4") {
			t.Errorf("audit --format %q allowed c-4, want it denied by --all-rows objected", format)
		}
	}
}

// TestAllRowsOfParts checks that --all-rows withdrawn applies to a table split across files, even
// though the table has consent timestamps.
func TestAllRowsOfParts(t *testing.T) {
	t.Parallel()
	const header = "email,subscribed_at\n"
	first := clitest.WriteFile(t, "part-0.csv", header+"a@example.com,2024-01-02\n")
	second := clitest.WriteFile(t, "part-1.csv", header+"b@example.com,2024-01-02\n")

	out := clitest.Must(t, clitest.ShareServer(t),
		importArgs(first, second, "--all-rows", "withdrawn", "--dry-run")...)
	if !strings.Contains(out, "recorded:  2 withdrawals") {
		t.Errorf("import --all-rows withdrawn = %q, want 2 withdrawals", out)
	}
}

func TestUnusedAllRowsWarns(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	for _, tt := range []struct{ list, kind, want string }{
		{"uuid,email,name,attributes,status\n1,al@example.com,Al,{},enabled\n", "granted",
			`--status "enabled=subscribed"`},
		{"email,newsletter\nal@example.com,\n", "granted", "--all-rows doesn't apply"},
		{`{"subject": "al", "kind": "OBJECTED"}`, "withdrawn", "--all-rows doesn't apply"},
		{"email\nal@example.com\n", "granted", ""},
	} {
		got := clitest.Ask(t, addr, importArgs(clitest.WriteFile(t, "list.csv", tt.list), "--dry-run",
			"--all-rows", tt.kind, "--at", "2024-06-01",
			"--answers", filepath.Join(t.TempDir(), answersName))...)
		isSaid := strings.Contains(got.Stderr, "--all-rows")
		if isSaid != (tt.want != "") || !strings.Contains(got.Stderr, tt.want) {
			t.Errorf("import(%q) stderr = %q, want --all-rows warning %q",
				tt.list, got.Stderr, tt.want)
		}
	}
}

func TestZoneIsOnlyAskedIfMissing(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	for times, wantAsked := range map[string]bool{
		"2024-01-05T10:00:00Z,":                       false,
		"2024-01-05 10:00:00 UTC,0001-01-01 00:00:00": false,
		"2024-01-05 10:00:00 +0100,NA":                false,
		"2024-01-05 10:00:00,":                        true,
		"2024-01-05T10:00:00Z,2023-01-05 10:00:00":    true,
	} {
		path := clitest.WriteFile(t, "list.csv",
			"email,subscribed_at,unsubscribed_at\nal@example.com,"+times)
		out := clitest.Must(t, addr, importArgs(path, "--dry-run")...)
		if strings.Contains(out, "--timezone") != wantAsked {
			t.Errorf("import with times %q: has --timezone hint = %t, want %t:\n%s",
				times, !wantAsked, wantAsked, out)
		}
	}
}

// TestEventWithDamagedID imports an opt-out with a mangled id, followed by a valid opt-out.
func TestEventWithDamagedID(t *testing.T) {
	t.Parallel()
	addr := startRecommender(t)
	const usable = `{"subject": "al", "kind": "OBJECTED"}`

	for id, want := range map[string]int{
		"9.06124E+17": cli.ExitFailed, "NA": cli.ExitFailed, "undefined": cli.ExitFailed,
		"16.0": cli.ExitDone, "Bo <bo@example.com>": cli.ExitDone,
	} {
		event := `{"subject": "` + id + `", "kind": "OBJECTED"}`
		isLost := want == cli.ExitFailed

		got := clitest.Ask(t, addr, "import", clitest.WriteFile(t, "events", event+"\n"+usable))
		isSaid := strings.Contains(got.Stderr, "events:1: ") && strings.Contains(got.Stderr, id)
		if got.Code != want || isSaid != isLost || !strings.Contains(got.Stdout, " 0 rejected") {
			t.Errorf("import of id %q: exit code = %d, want %d, 0 rejected, and warning = "+
				"%t:\n%s%s", id, got.Code, want, isLost, got.Stdout, got.Stderr)
		}

		follow := startFollow(t, addr)
		follow.send(t, `{"position": "1", "event": `+event+`}`)
		follow.want(t, "1")
		follow.send(t, `{"position": "2", "event": `+usable+`}`)
		follow.want(t, "2")

		code, stderr := follow.finish()
		isSaid = strings.Contains(stderr, "line 1 (position 1): ")
		if code != want || isSaid != isLost || !strings.Contains(stderr, "2 events recorded") {
			t.Errorf("import --follow of id %q: exit code = %d, want %d, 2 events, and warning = "+
				"%t:\n%s", id, code, want, isLost, stderr)
		}
	}
}
