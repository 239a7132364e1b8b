package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
)

const userPagesPolicy = `
purposes:
  newsletter: {direct_marketing: true, bases: [consent], channels: {email: }}
  statistics: {bases: [consent]}
  recommendations: {bases: [consent, legitimate_interest], assessment: a, notice_at_collection: true}
`

// pageCommand matches a command in a docs page, including its continuation lines.
var pageCommand = regexp.MustCompile(`(?m)^    (consentd|curl|printf|cat) .*(\n        .*)*`)

// TestUserPages runs the commands in the docs pages whose examples need only a server. Every
// command must succeed. Each page's combined output must contain the expected strings in order.
func TestUserPages(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for page, wants := range map[string][]string{
		"cli.md":             {`"allowed": false`, `"cache_for"`, `"type":"answer"`, `"type":"current"`},
		"policy.md":          {"marketing_without_consent", "PKE"},
		"event-reference.md": {`"is_final":true`, "APPLIED", "APPLIED"},
		"audiences.md": {
			"2 ids: 1 allowed, 1 denied", "customer_id,city\n16,Bonn\n",
			`{"user":{"id":16},"score":0.9}`, "16::1193::5\n", "\n16\n", "subject\n16\n",
			"17,DENY,NO_CONSENT",
		},
		"decisions.md": {
			"NO_CONSENT", "LEGITIMATE_INTEREST", "DENY PENDING", "ALLOW CONSENT", "DENY WITHDRAWN",
		},
		"ids.md":      {"APPLIED", "NO_CONSENT"},
		"requests.md": {"DENY WITHDRAWN", "DENY newsletter/email", "customer-1001"},
	} {
		t.Run(page, func(t *testing.T) {
			t.Parallel()
			out := runUserPage(t, page)

			rest := out
			for _, want := range wants {
				var found bool
				if _, rest, found = strings.Cut(rest, want); !found {
					t.Fatalf("output is missing %q, or has it out of order:\n%s", want, out)
				}
			}
		})
	}
}

// runUserPage runs a page's commands against a new server and returns their output.
func runUserPage(t *testing.T, page string) (output string) {
	t.Helper()
	text, err := os.ReadFile("../../../docs/" + page)
	if err != nil {
		t.Fatal(err)
	}

	policy := userPagesPolicy
	if page == "audiences.md" {
		policy = "purposes: {recommendations: {bases: [consent], channels: {web: }}}"
	}
	api, folder := testnet.FreeAddress(t), t.TempDir()
	addr := clitest.StartServer(t, "--policy", clitest.WriteFile(t, "p.yaml", policy),
		"--http-listen", api)
	writeProgram(t, folder, "policy.yaml", policy)
	writeProgram(t, folder, "subscribers.txt", "anna@example.com\n")

	examples := strings.NewReplacer(
		"127.0.0.1:7436", api,
		" --token-file operator.token", "", // this server has no callers
		// watch runs until it is stopped.
		"-o ndjson", "-o ndjson >lines & until grep -qs current lines; do kill -0 $! || exit; "+
			"sleep 0.05; done; kill $!; wait $!; cat lines",
		"REVISION/POSITION", `"$(consentd record withdraw anna@example.com statistics -o json | `+
			`sed -n 's/.*"revision": "\(.*\)".*/\1/p')"`,
		// The --at time must not predate the policy.
		`"2026-03-15 09:00"`, time.Now().Format(time.RFC3339Nano),
	)
	for _, line := range pageCommand.FindAllString(string(text), -1) {
		command := examples.Replace(line)

		// Exit code 3 indicates a denial, not a failure.
		out, err := runScript(t, folder, "trap '[ $? = 3 ] || exit 1' ERR\n"+command+"\ntrue",
			"CONSENTD_ADDR="+addr)
		if err != nil {
			t.Fatalf("command %q failed: %v\n%s", command, err, out)
		}
		output += out
	}
	return output
}

// TestShopPageCommands starts the shop as described in its README and sends the example event.
func TestShopPageCommands(t *testing.T) {
	t.Parallel()
	const page = "examples/shop-pages/README.md"
	python := lookRuntime(t, "/usr/bin/python3")
	lookRuntime(t, "openssl")
	checkout, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}

	script := "set -e\ntrap 'kill $(jobs -p); wait' EXIT\n" +
		pageBlocks(t, page, "consentd serve")[0] +
		"curl -sSf --retry 60 --retry-delay 1 --retry-all-errors $CONSENTD_URL/healthz $SHOP_URL\n" +
		pageBlocks(t, page, "curl")[0]
	script = strings.NewReplacer("python3", python, "127.0.0.1:7436", testnet.FreeAddress(t),
		"127.0.0.1:8000", testnet.FreeAddress(t)).Replace(script)

	out, err := runScript(t, t.TempDir(), script, "CONSENTD="+checkout,
		"CONSENTD_LISTEN=127.0.0.1:0", "CONSENTD_OPS_LISTEN=127.0.0.1:0")
	if err != nil || !strings.Contains(out, "<form") || !strings.Contains(out, `"is_final":true`) {
		t.Errorf("runScript() = %v, want nil, the sign-up form and a recorded form; output:\n%s",
			err, out)
	}
}

// TestGRPCPage runs the grpcurl command in docs/grpc.md, which relies only on server reflection.
func TestGRPCPage(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	grpcurl, err := exec.LookPath(checkout(t) + "/.tools/grpcurl") // installed by "make tools"
	if err != nil {
		grpcurl = lookRuntime(t, "grpcurl")
	}

	addr := testnet.FreeAddress(t)
	clitest.Plain.ReplicaAt(t, addr, filepath.Join(t.TempDir(), "data"),
		"--policy", clitest.WriteFile(t, "policy.yaml", userPagesPolicy))
	clitest.Must(t, addr, "record", "grant", "anna@example.com", "newsletter/email",
		"--method", "web_form", "--source", "sign-up", "--proof", "forms/1")

	local := strings.NewReplacer("grpcurl", "'"+grpcurl+"'", "127.0.0.1:7433", addr)
	command := local.Replace(pageBlocks(t, "docs/grpc.md", "grpcurl")[0])
	out, err := runScript(t, t.TempDir(), command)
	if err != nil || !strings.Contains(out, `"allowed": true`) {
		t.Errorf("runScript(%q) = %v, want nil and an allowed check; output:\n%s",
			command, err, out)
	}
}

// TestGRPCPageGeneratesPython runs the documented command with plain protoc instead of grpc_tools.
// Plain protoc generates the same messages, but no service stubs.
func TestGRPCPageGeneratesPython(t *testing.T) {
	t.Parallel()
	lookRuntime(t, "protoc")
	local := strings.NewReplacer("python3 -m grpc_tools.", "", "--grpc_python_out=.", "")
	script := "set -e\nln -s \"$CONSENTD/proto\" proto\n" +
		local.Replace(pageBlocks(t, "docs/grpc.md", "grpc_tools")[0]) +
		"ls consent/v1/permission_service_pb2.py\ntest ! -e google"

	if out, err := runScript(t, t.TempDir(), script, "CONSENTD="+checkout(t)); err != nil {
		t.Errorf("Python code generation failed: %v\n%s", err, out)
	}
}
