package e2e

import (
	"bufio"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testwait"
)

// adServerProgram wraps the two Go snippets of docs/ads.md. For each line of input, with an id and
// a TC string, it prints the bidders that receive personal data.
const adServerProgram = `package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/consentd/consentd/client"
)

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
%s
	bidders := []uint32{9002, 9003, 9004}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		id, tcString, _ := strings.Cut(input.Text(), " ")
		var personalized []uint32
		sendPersonalData := func(bidder uint32) { personalized = append(personalized, bidder) }
		sendContextOnly := func(uint32) {}
%s
		fmt.Println(personalized, err)
	}
	return nil
}
`

// TestReplicaPoolOfAdsPage runs the ad server of docs/ads.md against three replicas with TLS and
// tokens, and kills each of them in turn.
func TestReplicaPoolOfAdsPage(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	const page = "docs/ads.md"
	addrs := []string{testnet.FreeAddress(t), testnet.FreeAddress(t), testnet.FreeAddress(t)}
	pool := strings.Join(addrs, ",")
	local := strings.NewReplacer("n1:7433,n2:7433,n3:7433", pool)
	snippets := fragments(t, page, "go")

	site := newProductionSite(t, addrs...)
	writeAdsFiles(t, site.folder, fragments(t, page, "yaml")[0])
	site.run(t, `umask 077
		consentd caller add adserver --role check-only --callers callers.yaml > adserver.token
		consentd caller add banner --role check-only,forms --callers callers.yaml > banner.token`)
	program := fmt.Sprintf(adServerProgram, local.Replace(snippets[0]), snippets[1])
	server := startAdServer(t, site.folder, program)

	// The ad server starts before the replicas, and fails closed until they are ready.
	text := adsPageOfToday(t)
	yes := regexp.MustCompile(`YES=(\S+)`).FindStringSubmatch(text)[1]
	no := regexp.MustCompile(`NO=(\S+)`).FindStringSubmatch(text)[1]
	if got := server.ask(t, "visitor", yes); !failedClosed(got) {
		t.Errorf("bidders without replicas = %s, want none and an error", got)
	}

	commands := serveCommands(t, addrs)
	var replicas []*clitest.ServerProcess
	for _, serve := range commands {
		replicas = append(replicas, site.start(t, serve))
	}
	for _, replica := range replicas {
		replica.WaitReady(t)
	}

	remote := " --addr " + pool + " --ca ca.pem --timeout " + checklistTimeout.String()
	waitHealthy := "consentd cluster status --wait-healthy --token-file operator.token" + remote
	site.run(t, waitHealthy+"\n"+
		"consentd policy apply policy.yaml --token-file operator.token"+remote)

	// As the page says, recording a string needs the role forms.
	refuse := "consentd record signal customer-7 --everywhere --tc-string " + no + remote
	out, err := runScript(t, site.folder, refuse+" --token-file adserver.token")
	if err == nil || !strings.Contains(out, "forms") {
		t.Errorf("record signal as adserver = %q, %v, want the role forms to be missing", out, err)
	}
	site.run(t, "consentd record signal customer-7 --gpc --everywhere --token-file banner.token"+
		remote+"\n"+refuse+" --token-file banner.token")

	// The client uses one replica at a time, so one of the kills hits the replica in use.
	for i, replica := range replicas {
		server.wantBidders(t, fmt.Sprint("before-", i), yes, "[9003 9004]")
		replica.Kill(t)
		server.wantBidders(t, fmt.Sprint("after-", i), yes, "[9003 9004]")
		server.wantBidders(t, fmt.Sprint("refusing-", i), no, "[]")
		server.wantBidders(t, "customer-7", yes, "[]")

		site.start(t, commands[i]).WaitReady(t)
		site.run(t, waitHealthy)
	}
}

// adServer is a running adServerProgram.
type adServer struct {
	requests  io.Writer
	responses *bufio.Scanner
	log       logtest.Recorder
}

// startAdServer builds a program, and runs it in folder.
func startAdServer(t *testing.T, folder, program string) *adServer {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "adserver")
	mustRun(t, "", lookRuntime(t, "go"), "build", "-o", binary,
		clitest.WriteFile(t, "main.go", program))

	s := new(adServer)
	cmd := testexec.CommandContext(t.Context(), binary)
	cmd.Dir, cmd.Stderr = folder, &s.log
	requests, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	responses, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { kill(cmd) })

	s.requests, s.responses = requests, bufio.NewScanner(responses)
	return s
}

// ask returns the allowed bidders and the error of one check, such as "[9003] <nil>".
func (s *adServer) ask(t *testing.T, id, tcString string) string {
	t.Helper()
	fmt.Fprintln(s.requests, id, tcString)
	if !s.responses.Scan() {
		t.Fatalf("the ad server exited: %s", s.log.String())
	}
	return s.responses.Text()
}

// wantBidders verifies the first answer. It retries checks that fail closed, because a failover or
// a busy machine can exceed the page's deadline.
func (s *adServer) wantBidders(t *testing.T, id, tcString, want string) {
	t.Helper()
	var got string
	testwait.For(t, "an answer for "+id, func() bool {
		got = s.ask(t, id, tcString)
		return !failedClosed(got)
	})
	if got != want+" <nil>" {
		t.Errorf("bidders for %s = %s, want %s", id, got, want)
	}
}

// failedClosed reports whether a response has an error and no bidders.
func failedClosed(response string) bool {
	return strings.HasPrefix(response, "[] ") && response != "[] <nil>"
}
