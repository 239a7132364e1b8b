package callercmd_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/root"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/server/callers"
)

func TestMain(m *testing.M) { clitest.Main(m, root.Main, root.Run) }

// shownCaller is a caller as printed in the JSON output.
type shownCaller struct {
	Name               string
	Roles              []string
	Expires            *string
	Expired            bool
	Hashes             []string `json:"token_sha256"`
	Token              string
	MaxChecksPerSecond *int64 `json:"max_checks_per_second"`
}

// "caller add" mentions the console only for roles meant for people, not for application tokens.
func TestConsoleHintOnlyForHumanRoles(t *testing.T) {
	t.Parallel()
	for role, want := range map[string]bool{"check,follow": false, "officer": true, "read": true} {
		got := clitest.Run(t, "caller", "add", "x", "--role", role,
			"--callers", filepath.Join(t.TempDir(), "callers.yaml"))
		if got.Code != cli.ExitDone || strings.Contains(got.Stderr, "console") != want {
			t.Errorf("caller add --role %s: exit code = %d, stderr = %q, want 0 and console "+
				"hint = %t", role, got.Code, got.Stderr, want)
		}
	}
}

// TestCallerCommands adds a caller, rotates its token without downtime, and removes a caller. The
// path of the callers file is set through the environment.
func TestCallerCommands(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "callers.yaml")
	manage := func(args ...string) string {
		t.Helper()
		got := clitest.Call{
			Args: append([]string{"caller"}, args...),
			Env:  []string{"CONSENTD_CALLERS=" + path, "CONSENTD_TENANTS=of-a-sidecar"},
		}.Run(t)
		if got.Code != cli.ExitDone {
			t.Fatalf("caller %v = %+v, want success", args, got)
		}
		return got.Stdout
	}
	// ownerOf returns the caller that owns the token.
	ownerOf := func(output string) *callers.Caller {
		t.Helper()
		token := strings.TrimSuffix(output, "\n")
		text, err := os.ReadFile(path)
		if err != nil || strings.Contains(string(text), token) {
			t.Fatalf("ReadFile(callers file) = %q, %v, want no plaintext token", text, err)
		}
		list, err := callers.Parse(text, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		return list.ByToken(token)
	}
	first := manage("add", "shop-web", "--role", "check,read")
	if web := ownerOf(first); web == nil || web.Name != "shop-web" || web.Tenants != nil ||
		web.Roles != callers.Check|callers.Read {
		t.Errorf("added caller = %+v, want shop-web with roles check and read for all tenants", web)
	}
	added := clitest.Decode[shownCaller](t, manage("add", "dpo", "--role", "erase", "--tenants",
		"shop", "--expires", "2199-01-01", "--max-checks-per-second", "500", "-o", "json"))
	if dpo := ownerOf(added.Token); dpo == nil || added.Expires == nil || added.Expired ||
		dpo.MaxChecksPerSecond != 500 || *added.MaxChecksPerSecond != 500 || !dpo.MayName("shop") ||
		dpo.MayName("of-a-sidecar") {
		t.Errorf("added caller = %+v, want an expiry date, 500 checks/s, and only tenant shop", dpo)
	}
	second := manage("rotate", "shop-web")
	if ownerOf(first) == nil || ownerOf(second) == nil {
		t.Error("old or new token is invalid after rotate, want both valid")
	}
	manage("rotate", "shop-web", "--revoke-old")
	if ownerOf(first) != nil || ownerOf(second) == nil {
		t.Error("rotate --revoke-old left the old token valid or revoked the new one")
	}
	manage("remove", "dpo")
	list := clitest.Decode[struct{ Callers []shownCaller }](t, manage("list", "-o", "json"))
	if len(list.Callers) != 1 || list.Callers[0].Name != "shop-web" ||
		len(list.Callers[0].Hashes) != 1 || list.Callers[0].Token != "" {
		t.Errorf("caller list = %+v, want only shop-web, with one hash and no token", list)
	}
	if table := manage("list"); !strings.Contains(table, list.Callers[0].Hashes[0][:8]) {
		t.Errorf("caller list output = %q, want it to contain the token's hash prefix", table)
	}
}

// TestCallersWithJobs verifies that job roles such as "officer" are expanded to individual roles in
// the callers file.
func TestCallersWithJobs(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ args, want string }{
		{"--role officer", "check record read erase observe"},
		{"--role officer --tenants shop", "check record read erase"},
		{"--role marketing", "check refuse read"},
		{"--role marketing,record,check", "check record refuse read"},
	} {
		args := append([]string{"caller", "add", "mara", "-o", "json", "--callers",
			filepath.Join(t.TempDir(), "callers.yaml")}, strings.Fields(tt.args)...)
		added := clitest.Decode[shownCaller](t, clitest.Run(t, args...).Stdout)
		if got := strings.Join(added.Roles, " "); got != tt.want {
			t.Errorf("caller add %s: roles = %q, want %q", tt.args, got, tt.want)
		}
	}
}

func TestRefusedCallerCommands(t *testing.T) {
	t.Parallel()
	broken := clitest.WriteFile(t, "callers.yaml",
		"callers:\n  a: {roles: [chek], certificate: a}\n")
	missing := filepath.Join(t.TempDir(), "callers.yaml")
	one := clitest.WriteFile(t, "one.yaml", "callers:\n  a: {roles: [check], certificate: a}\n")
	tests := []struct {
		args string
		file string
		code int
		want string
	}{
		{"list", "", cli.ExitUsage, "--callers FILE or CONSENTD_CALLERS"},
		{"list", missing, cli.ExitFailed, "no such file"},
		{"remove a", missing, cli.ExitFailed, "create it with 'consentd caller add'"},
		{"list", broken, cli.ExitFailed,
			"line 2: a: unknown role \"chek\" (did you mean check?)"},
		{"add b --role check", broken, cli.ExitFailed, "nothing was changed:\nline 2"},
		{"add b", one, cli.ExitUsage, "no role for b: set --role"},
		{"add b --role chek", one, cli.ExitUsage, "did you mean check?"},
		{"add b --role operator", one, cli.ExitUsage, "did you mean operate?"},
		{"add b --role check --expires soon", one, cli.ExitUsage, "use a date such as 2027-06-30"},
		{"add b --role check --max-checks-per-second -1", one, cli.ExitUsage,
			"max_checks_per_second \"-1\": must be a positive integer"},
		{"add b --role check --tenant shop", one, cli.ExitUsage, "use --tenants"},
		{"add b --role check --cert b", one, cli.ExitUsage, "use --certificate"},
		{"add a --role check", one, cli.ExitFailed, "caller a already exists"},
		{"add b --role check --certificate a", one, cli.ExitFailed, "is already used by caller a"},
		{"add b/c --role check", one, cli.ExitUsage, "invalid caller name"},
		{"rotate", one, cli.ExitUsage, "expected one caller"},
		{"rotate b", one, cli.ExitFailed, "unknown caller \"b\""},
	}
	for _, tt := range tests {
		t.Run(tt.args, func(t *testing.T) {
			before, _ := os.ReadFile(tt.file)
			args := append([]string{"caller"}, strings.Fields(tt.args)...)
			got := clitest.Run(t, append(args, "--callers", tt.file)...)
			if got.Code != tt.code || got.Stdout != "" || !strings.Contains(got.Stderr, tt.want) {
				t.Errorf("caller %s = %+v, want exit code %d and stderr containing %q",
					tt.args, got, tt.code, tt.want)
			}
			if after, _ := os.ReadFile(tt.file); !bytes.Equal(after, before) {
				t.Errorf("callers file after a failed command = %q, want it unchanged", after)
			}
		})
	}
	if _, err := os.Stat(missing); err == nil {
		t.Errorf("failed command created %s, want no file", missing)
	}
}

// If the new token can't be written to stdout, for example on a full disk, the error explains how
// to rotate it.
func TestUnwritableTokenSuggestsRotation(t *testing.T) {
	t.Parallel()
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	if err != nil {
		t.Skip(err)
	}
	defer full.Close()
	var stderr strings.Builder
	code := clitest.RunCommand(t.Context(), []string{
		"caller", "add", "shop", "--role", "check", "--callers", filepath.Join(t.TempDir(), "callers"),
	}, strings.NewReader(""), full, &stderr, func() []string { return nil })
	if code != cli.ExitFailed || !strings.Contains(stderr.String(), "consentd caller rotate shop") {
		t.Errorf("caller add >/dev/full: exit code = %d, stderr = %q, want ExitFailed and a "+
			"rotate hint", code, stderr.String())
	}
}
