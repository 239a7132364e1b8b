package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testrace"
)

// TestBenchmarkingPage runs the commands in docs/benchmarking.md in short form, against three
// replicas with TLS and authentication, and a sidecar. The commands use only the documented token.
func TestBenchmarkingPage(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	const page = "docs/benchmarking.md"
	addrs := []string{testnet.FreeAddress(t), testnet.FreeAddress(t), testnet.FreeAddress(t)}
	pool := strings.Join(addrs, ",")
	socket := "unix://" + testnet.SocketPath(t)

	site := newProductionSite(t, addrs...)
	addSidecar, sidecar := sidecarCommands(t, pool, socket)
	site.run(t, "umask 077\n"+pageBlocks(t, page, "caller add")[0]+addSidecar)
	var replicas []*clitest.ServerProcess
	for _, serve := range serveCommands(t, addrs) {
		replicas = append(replicas, site.start(t, serve))
	}
	for _, replica := range replicas {
		replica.WaitReady(t)
	}
	site.start(t, sidecar).WaitReady(t)

	const (
		token  = " --token-file bench.token"
		remote = " --ca ca.pem" + token
		brief  = "--subjects 100 --duration 100ms "
	)
	local := strings.NewReplacer(
		"10.0.0.1:7433", addrs[0]+remote,
		"n1:7433,n2:7433", strings.Join(addrs[:2], ",")+remote,
		"unix:///run/consentd-sidecar/consentd.sock", socket+token,
		"verdict", "verdict --subjects 100 --rate 2000 --duration 1s", // a p99 needs 1,000 checks
		"--rate", brief+"--rate",
		"--closed", "--subjects 100 --duration 1s --closed", // long enough to reach any limit
		"--find-max", brief+"--rate 200 --find-max", // too few checks, so the search ends early
		"--sidecars", brief+"--sidecars",
		"--repeats 5", brief+"--rate 200 --repeats 3",
	)
	script := local.Replace(strings.Join(pageBlocks(t, page, "consentd bench"), ""))
	commands := strings.Split(strings.TrimSpace(script), "\n")

	// A busy machine changes the verdicts, the results and the exit codes. So the test requires
	// only that each command reaches its report, without rejected requests or wrong answers.
	const report = "requests answered"
	wants := []string{
		"PASS|FAIL|UNDECIDED",
		`round trip to the server: \d`,
		report, report, // against the cluster
		report, // against the sidecar
		report, // bid requests
		"max-rate",
		"(met|MET) +p99<5ms", "(met|MET) +last-allow<50ms",
		"", "", "PASS|FAIL", // compare reads the output of the previous two commands
		`(?s)erased [1-9]\S* ids of tenant bench\n.*erased [1-9]\S* ids of tenant bench-ads\n`,
	}
	rejections := regexp.MustCompile(
		"PermissionDenied|Unauthenticated|InvalidArgument|ResourceExhausted|OVERLOADED|" +
			"verification failed")
	if len(commands) != len(wants) {
		t.Fatalf("%s has %d commands, want %d: %q", page, len(commands), len(wants), commands)
	}
	for i, command := range commands {
		out, err := runScript(t, site.folder, command)
		if !regexp.MustCompile(wants[i]).MatchString(out) {
			t.Errorf("output of %q (error %v) doesn't match %q:\n%s", command, err, wants[i], out)
		}
		if found := rejections.FindString(out); found != "" {
			t.Errorf("output of %q contains %q, want no rejection:\n%s", command, found, out)
		}
	}

	if _, err := os.Stat(filepath.Join(site.folder, "report.html")); err != nil {
		t.Errorf("Stat(report.html) = %v, want nil", err)
	}
}
