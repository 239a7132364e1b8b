//go:build extra

package e2e

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testnet"
)

// TestGRPCPageWithGrpcioTools generates Python stubs with the command in docs/grpc.md, and verifies
// that they work alongside Google's client library.
func TestGRPCPageWithGrpcioTools(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("grpc-python"); err != nil {
		t.Fatal("grpc-python is missing: link it to a Python with grpcio-tools, grpcio-status, " +
			"googleapis-common-protos and google-api-core from conda-forge, as .ci/run extra does")
	}

	addr := testnet.FreeAddress(t)
	clitest.Plain.ReplicaAt(t, addr, filepath.Join(t.TempDir(), "data"),
		"--policy", clitest.WriteFile(t, "policy.yaml", userPagesPolicy))
	clitest.Must(t, addr, "record", "grant", "anna@example.com", "newsletter/email",
		"--method", "web_form", "--source", "sign-up", "--proof", "forms/1")

	// Put the program in the same directory as the stubs, so that they take precedence over
	// installed packages.
	folder := t.TempDir()
	writeProgram(t, folder, "stubs.py", readCheckout(t, "cmd/consentd/e2e/testdata/stubs.py"))
	script := `set -e
		python3() { grpc-python "$@"; }
		cp -r "$CONSENTD/proto" .
		` + pageBlocks(t, "docs/grpc.md", "grpc_tools")[0] + "python3 stubs.py " + addr

	out, err := runScript(t, folder, script, "CONSENTD="+checkout(t))
	const want = "allowed: True\nconsentd: UNKNOWN_TENANT\nGoogle: ServiceUnavailable\n"
	if err != nil || out != want {
		t.Errorf("stubs.py output = %q, %v, want %q", out, err, want)
	}
}
