//go:build extra

package e2e

import (
	"io"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
)

// pythonStubs returns a directory with the stubs that the command in docs/grpc.md generates, the
// page's service config, and its Python examples as the module page, which connects to target.
// It also has the modules of examples/clients/python. Programs in that directory prefer the stubs
// to installed packages.
func pythonStubs(t *testing.T, target string) (folder string) {
	t.Helper()
	if _, err := exec.LookPath("grpc-python"); err != nil {
		t.Fatal("grpc-python is missing: link it to a Python with grpcio-tools, grpcio-status, " +
			"googleapis-common-protos and google-api-core from conda-forge, as .ci/run extra does")
	}

	folder = t.TempDir()
	script := `set -e
		python3() { grpc-python "$@"; }
		cp -r "$CONSENTD/proto" "$CONSENTD"/examples/clients/python/*.py .
		` + pageBlocks(t, "docs/grpc.md", "grpc_tools")[0]
	if out, err := runScript(t, folder, script, "CONSENTD="+checkout(t)); err != nil {
		t.Fatalf("generating the stubs failed: %v\n%s", err, out)
	}

	blocks := map[string]string{}
	fenced := regexp.MustCompile("(?s)```(\\w+)\n(.*?)```")
	for _, found := range fenced.FindAllStringSubmatch(readCheckout(t, "docs/grpc.md"), -1) {
		blocks[found[1]] += found[2]
	}
	writeProgram(t, folder, "service-config.json", blocks["json"])
	examples := strings.Replace(blocks["python"], "127.0.0.1:7433", target, 1)
	writeProgram(t, folder, "page.py", examples)
	return folder
}

// stubProgram is a running program from testdata/stubs.
type stubProgram struct {
	cmd            *exec.Cmd
	stdin          io.WriteCloser
	stdout, stderr logtest.Recorder
}

func startStubProgram(t *testing.T, target, name string, args ...string) *stubProgram {
	t.Helper()
	folder := pythonStubs(t, target)
	writeProgram(t, folder, name, readCheckout(t, "cmd/consentd/e2e/testdata/stubs/"+name))

	args = append([]string{"-u", name}, args...)
	p := &stubProgram{cmd: testexec.CommandContext(t.Context(), "grpc-python", args...)}
	p.cmd.Dir, p.cmd.Stdout, p.cmd.Stderr = folder, &p.stdout, &p.stderr
	p.cmd.Env = append(p.cmd.Environ(), "no_grpc_proxy=127.0.0.1")

	var err error
	if p.stdin, err = p.cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = p.cmd.Wait() // the test's context has ended it
		if t.Failed() {
			t.Logf("%s logged:\n%s", name, p.stderr.String())
		}
	})
	return p
}

// awaitMore waits until the program has printed n further lines that contain text.
func (p *stubProgram) awaitMore(t *testing.T, n int, text string) {
	t.Helper()
	want := len(p.stdout.Lines(text)) + n
	testwait.For(t, "the program to print "+text, func() bool {
		return len(p.stdout.Lines(text)) >= want
	})
}

// finish closes the program's input, and returns its output once it has exited successfully.
func (p *stubProgram) finish(t *testing.T) string {
	t.Helper()
	p.stdin.Close()
	if err := p.cmd.Wait(); err != nil {
		t.Fatalf("program failed: %v\n%s", err, p.stdout.String())
	}
	return p.stdout.String()
}

// TestGRPCPageWithGrpcioTools generates Python stubs with the command in docs/grpc.md, and verifies
// that they work alongside Google's client library.
func TestGRPCPageWithGrpcioTools(t *testing.T) {
	t.Parallel()
	addr := testnet.FreeAddress(t)
	clitest.Plain.ReplicaAt(t, addr, filepath.Join(t.TempDir(), "data"),
		"--policy", clitest.WriteFile(t, "policy.yaml", userPagesPolicy))
	clitest.Must(t, addr, "record", "grant", "anna@example.com", "newsletter/email",
		"--method", "web_form", "--source", "sign-up", "--proof", "forms/1")

	out := startStubProgram(t, addr, "google_library.py", addr).finish(t)
	const want = "allowed: True\nconsentd: UNKNOWN_TENANT\nGoogle: ServiceUnavailable\n"
	if out != want {
		t.Errorf("google_library.py printed %q, want %q", out, want)
	}
}

// TestGRPCPageExamples calls each function of docs/grpc.md and examples/clients/python. The replica
// is killed during a segment.
func TestGRPCPageExamples(t *testing.T) {
	t.Parallel()
	addr, data := testnet.FreeAddress(t), filepath.Join(t.TempDir(), "data")
	policy := clitest.WriteFile(t, "policy.yaml", userPagesPolicy)
	replica := clitest.Plain.ReplicaAt(t, addr, data, "--policy", policy)

	program := startStubProgram(t, addr, "page_examples.py")
	testwait.For(t, "the segment to begin", func() bool {
		return len(program.stdout.Lines("segment begun")) > 0
	})
	replica.Kill(t)
	clitest.Plain.ReplicaAt(t, addr, data, "--policy", policy)

	const want = `valid: final True, opt-outs recorded True
misspelled consent: final True, opt-outs recorded True
misspelled opt-out: final False, opt-outs recorded False
placeholder: final True, opt-outs recorded False
allowed: True False False
candidates: ['anna', 'cleo', 'anna'] []
segment begun
segment: every id once, in order: True, streams: more than one
allowed ids: ['anna', 'cleo']
follow: {'anna': True, 'ben': False, 'cleo': True, 'dora': False}
follow: {'anna': False, 'dora': True}
follow: {}
`
	if out := program.finish(t); out != want {
		t.Errorf("page_examples.py printed:\n%s\nwant:\n%s", out, want)
	}
}

// TestGRPCPageSurvivesFailover sends forms and checks with the code and the service config of
// docs/grpc.md, to the replicas and through a sidecar. The leader is killed twice meanwhile.
func TestGRPCPageSurvivesFailover(t *testing.T) {
	t.Parallel()
	cluster := clusterOnTCP(t, "--policy", clitest.WriteFile(t, "policy.yaml", userPagesPolicy))
	addrs := strings.Join(cluster.Addrs(), ",")
	sidecar := clitest.Plain.Sidecar(t, addrs)
	programs := []*stubProgram{
		startStubProgram(t, "ipv4:"+addrs, "failover.py", "direct"),
		startStubProgram(t, sidecar.Addr, "failover.py", "sidecar"),
	}
	awaitProgress := func() {
		for _, program := range programs {
			program.awaitMore(t, 30, "refused")
			program.awaitMore(t, 1, "allowed")
		}
	}

	for range 2 {
		awaitProgress()
		state := cluster.WaitStatus(t, cluster.Members[0], "a leader", clitest.Healthy(3, 3))
		leader := cluster.Member(t, state.Leader)
		leader.Kill(t)
		awaitProgress()
		leader.Start(t)
	}

	checker := clitest.SDK(t, addrs)
	for _, program := range programs {
		program.finish(t)
		if wrong := program.stdout.Lines("wrong"); len(wrong) > 0 {
			t.Errorf("failover.py got wrong answers: %q", wrong)
		}

		for _, line := range program.stdout.Lines("refused") {
			question := client.Question{
				Subject: strings.Fields(line)[1], Consistency: consent.Consistency{Full: true},
			}
			got, err := checker.CheckAll(t.Context(), question, "newsletter/email", "statistics")
			if err != nil || got[0].Allowed || !got[1].Allowed {
				t.Fatalf("CheckAll(%s) = %v, %v, %v, want a denial and an ALLOW",
					question.Subject, got[0].Reason, got[1].Reason, err)
			}
		}
	}
}

// clusterOnTCP starts three replicas with TCP addresses, which gRPC's resolvers accept as a list.
func clusterOnTCP(t *testing.T, flags ...string) *clitest.Cluster {
	t.Helper()
	cluster := clitest.Plain.NewCluster(t)
	for range 3 {
		cluster.Add(t, flags...).Addr = testnet.FreeAddress(t)
	}

	join := strings.Join(cluster.Addrs(), ",")
	for _, m := range cluster.Members {
		m.Flags = append(m.Flags, "--bootstrap-expect", "3", "--join", join)
		m.Launch(t)
	}
	for _, m := range cluster.Members {
		m.WaitReady(t)
	}
	return cluster
}
