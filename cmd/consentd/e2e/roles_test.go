package e2e

import (
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server"
	"github.com/consentd/consentd/server/callers"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// These callers have the roles that a sidecar and a preference centre need.
const (
	sidecarCaller = "sidecar"
	centreCaller  = "centre"
)

// startWithCallers starts a replica with one caller per role, named after that role. It returns the
// replica's address and each caller's token file.
func startWithCallers(t *testing.T) (addr string, tokens map[string]string) {
	t.Helper()
	dir := clitest.ShortDir(t)
	tokens = map[string]string{}
	list := filepath.Join(dir, "callers.yaml")
	for _, name := range append(callers.RoleNames(), sidecarCaller, centreCaller) {
		roles := name
		switch name {
		case sidecarCaller:
			roles = "check,follow"
		case centreCaller:
			roles = "check,record"
		}
		token := clitest.Run(t, "caller", "add", name, "--role", roles, "--callers", list).Stdout
		tokens[name] = clitest.WriteFile(t, "token", token)
	}
	file, err := callers.Open(list, callers.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(file.Close)
	node, err := cluster.Open(t.Context(), cluster.Options{
		DataDir:          filepath.Join(dir, "data"),
		PseudonymKeyFile: filepath.Join(dir, "pseudonym.key"),
		MaxStaleness:     time.Minute,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { node.Close() })
	testwait.For(t, "the replica to be ready", func() bool { return node.Ready() == nil })
	services, err := server.New(server.Options{
		State: node, Records: node, Policies: node, Watching: node, Cluster: node, Callers: file,
	})
	if err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("unix", filepath.Join(dir, "s.sock"))
	if err != nil {
		t.Fatal(err)
	}
	go services.Serve(listener)
	t.Cleanup(func() { services.Drain(t.Context()) })
	return "unix://" + listener.Addr().String(), tokens
}

// TestCommandsWithOneRole runs each command as a caller with a minimal role. A command omits
// optional output that the role isn't authorized to read.
func TestCommandsWithOneRole(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	addr, tokens := startWithCallers(t)
	list := clitest.WriteFile(t, "list.csv", "email,status\nben@example.com,unsubscribed\n")
	backup := filepath.Join(t.TempDir(), "hourly.backup")
	const unseen = "event recorded, but the answers can't be shown: permission denied"
	tests := []struct {
		role, args string
		code       int
		stderr     string // expected substring; empty means no output
	}{
		{"policy", "policy apply " + clitest.ShopPolicy, cli.ExitDone, ""},
		{"policy", "policy apply " + clitest.ShopPolicy + " --etag none", cli.ExitFailed,
			"ETAG_MISMATCH"},
		{"record", "record grant anna newsletter/email --method web_form --source s --proof p",
			cli.ExitDone, unseen},
		{"record", "record grant anna newsletter/email --method web_form --source s --proof q -o json",
			cli.ExitDone, ""},
		{"record", "record withdraw anna newsletter/email", cli.ExitDone, unseen},
		{"record", "record withdraw anna --all", cli.ExitDone, unseen},
		{centreCaller, "record refuse anna newsletter/email", cli.ExitDone, ""},
		{"record", "record withdraw anna --all --dry-run", cli.ExitDone, "nothing was written"},
		{"record", "record withdraw anna newsletter/email --at 2020-01-10T09:00:00Z", cli.ExitDone,
			"a later event still applies"},
		{"record", "record withdraw anna --consents-only", cli.ExitDone, "everything is withdrawn"},
		{"record", "record withdraw anna newsletter/pigeon", cli.ExitUncovered,
			`the permission "newsletter/pigeon"`},
		{"record", "import " + list + " --permission newsletter/email -o json", cli.ExitDone,
			"no existing record"},
		{"record", "record erase anna", cli.ExitFailed,
			"an event of kind erased requires erase-person or erase ("},
		{"forms", "record withdraw anna --all", cli.ExitDone, unseen},
		{"forms", "record unsuppress anna", cli.ExitFailed,
			"an event of kind unsuppressed requires record ("},
		{"erase-person", "record erase anna", cli.ExitDone, unseen},
		{"erase-person", "tenant remove default --yes", cli.ExitFailed, "requires erase ("},
		{"erase", "record erase anna", cli.ExitDone, unseen},
		{"refuse", "record object anna --all --marketing", cli.ExitDone, unseen},
		{"refuse", "record grant anna newsletter/email", cli.ExitFailed, "requires forms or record ("},
		{"refuse", "import " + list + " --permission newsletter/email", cli.ExitFailed,
			"may be new"}, // the role can't tell whether the repeated opt-out is still in effect
		{"refuse", "import " + list + " --permission newsletter/email --old-opt-outs", cli.ExitDone,
			"skipped the check of the id format"}, // the list contains an opt-out
		{"check", "check anna newsletter/email -o json", cli.ExitDenied, ""},
		{"check", "check anna newsletter/pigeon", cli.ExitFailed, "UNKNOWN_PERMISSION"},
		{"check", "check anna", cli.ExitFailed, "no permissions specified"},
		{"check", "check anna newsletter/email --explain", cli.ExitFailed,
			"Or try without --explain\n"},
		{"check-only", "check anna newsletter/email --at 2020-01-10", cli.ExitFailed,
			"Or try without --at\n"},
		{"check-only", "check anna newsletter/email -o json", cli.ExitDenied, ""},
		{"check", "audit " + list + " --permission newsletter/email", cli.ExitFailed,
			"this call requires read ("},
		{"read", "check anna newsletter/email", cli.ExitFailed, "try 'consentd check --explain'"},
		{"read", "check anna", cli.ExitFailed, "'consentd check --explain'"},
		{"operate", "check anna newsletter/email", cli.ExitFailed, "callers file\n"},
		{"operate", "tenant list", cli.ExitDone, ""},
		{"check", "segment newsletter/email --in " + list + " --column email -o json", cli.ExitDone,
			""},
		{"check-only", "segment newsletter/email --keep-columns --column email --in " + list,
			cli.ExitDone,
			"0 unusable"},
		{"read", "check anna newsletter/email --explain -o json", cli.ExitDenied, ""},
		{"read", "subject history anna", cli.ExitDone, ""},
		{"read", "audit " + list + " --permission newsletter/email -o json", cli.ExitDone, ""},
		{"operate", "cluster status", cli.ExitDone, ""},
		{"operate", "cluster snapshot", cli.ExitDone, ""},
		{"observe", "cluster status", cli.ExitDone, ""},
		{"observe", "cluster snapshot", cli.ExitFailed, "this call requires operate"},
		{"back-up", "cluster backup " + backup, cli.ExitDone, ""},
		{"back-up", "cluster restore --replace " + backup, cli.ExitFailed,
			"this call requires operate"},
		{"erase", "tenant remove default --yes -o json", cli.ExitDone, "Tenant default has"},
		{"", "check anna newsletter/email", cli.ExitFailed, "set --token-file"},
	}
	for _, tt := range tests {
		t.Run(tt.role+"/"+tt.args, func(t *testing.T) {
			got := clitest.Call{Args: strings.Fields(tt.args), Env: []string{
				"CONSENTD_ADDR=" + addr, "CONSENTD_TOKEN_FILE=" + tokens[tt.role],
			}}.Run(t)
			if got.Code != tt.code || !strings.Contains(got.Stderr, tt.stderr) ||
				tt.stderr == "" && got.Stderr != "" {
				t.Errorf("Run() = %+v, want exit code %d and stderr containing %q",
					got, tt.code, tt.stderr)
			}
			namesCause := strings.Contains(tt.args, "--consents-only") ||
				strings.Contains(tt.stderr, "skipped")
			if got.Code == cli.ExitDone && !namesCause &&
				strings.Contains(got.Stderr, "PERMISSION_DENIED") {
				t.Errorf("stderr of a successful command contains PERMISSION_DENIED:\n%s",
					got.Stderr)
			}
		})
	}
}

// TestSidecarWithToken runs a sidecar with its own token. The sidecar uses that token to serve
// checks, and forwards all other requests with the caller's token.
func TestSidecarWithToken(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	addr, tokens := startWithCallers(t)
	asRole := func(addr, role string, args ...string) clitest.Result {
		return clitest.Call{Args: args, Env: []string{
			"CONSENTD_ADDR=" + addr, "CONSENTD_TOKEN_FILE=" + tokens[role],
		}}.Run(t)
	}
	if got := asRole(addr, "policy", "policy", "apply",
		clitest.ShopPolicy); got.Code != cli.ExitDone {
		t.Fatalf("policy apply = %+v, want success", got)
	}
	sidecar := clitest.Plain.Sidecar(t, addr, "--upstream-token-file", tokens[sidecarCaller])
	for _, tt := range []struct {
		role, args string
		code       int
	}{
		{"", "check anna newsletter/email", cli.ExitDenied},
		{"", "subject show anna", cli.ExitFailed},
		{"check", "subject show anna", cli.ExitFailed},
		{"read", "subject show anna", cli.ExitDone},
	} {
		if got := asRole(sidecar.Addr, tt.role, strings.Fields(tt.args)...); got.Code != tt.code {
			t.Errorf("%s with role %q = %+v, want exit code %d", tt.args, tt.role, got, tt.code)
		}
	}
}

// TestCountAtSidecarUsesEitherToken uses a sidecar whose token is limited to one tenant.
func TestCountAtSidecarUsesEitherToken(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	list := filepath.Join(t.TempDir(), "callers.yaml")
	token := func(name string, flags ...string) string {
		args := append([]string{"caller", "add", name, "--callers", list}, flags...)
		return clitest.WriteFile(t, "token", clitest.Run(t, args...).Stdout)
	}
	own := token("sidecar", "--role", "check-only,follow", "--tenants", "default")
	forms, admin := token("shop", "--role", "forms"), token("admin", "--role", "policy,record")

	addr := clitest.Plain.Replica(t, t.TempDir(), "--callers", list).Addr
	clitest.Must(t, addr, "policy", "apply", clitest.ShopPolicy, "--tenant=b", "--token-file", admin)
	sidecar := clitest.Plain.Sidecar(t, addr, "--upstream-token-file", own, "--tenants", "default")

	for _, tt := range []struct {
		tenant, token string
		want          codes.Code
	}{
		{"default", "", codes.OK},
		{"default", forms, codes.OK},
		{"b", admin, codes.OK},
		{"b", forms, codes.PermissionDenied},
		{"b", "", codes.Unauthenticated},
	} {
		sdk := clitest.SDK(t, sidecar.Addr, client.WithTokenFile(tt.token),
			client.WithTimeout(clitest.Timeout))
		_, err := consentv1.NewRecordServiceClient(sdk.Conn()).CountRecords(t.Context(),
			&consentv1.CountRecordsRequest{Tenant: tt.tenant, Subjects: []string{"anna"}})
		sdk.Close()

		if status.Code(err) != tt.want {
			t.Errorf("CountRecords(%s) with token %q = %v, want %s", tt.tenant, tt.token, err, tt.want)
		}
	}
}
