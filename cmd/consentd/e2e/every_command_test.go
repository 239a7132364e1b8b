package e2e

import (
	"bufio"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/root"
	"github.com/consentd/consentd/internal/test/clitest"
)

// TestEveryCommand runs each command once against three replicas and a sidecar. It is the smoke
// test for "make test", which leaves the per-command test packages to "go test ./...".
func TestEveryCommand(t *testing.T) {
	t.Parallel()
	cluster := clitest.Plain.Cluster(t, 3)
	replicas := strings.Join(cluster.Addrs(), ",")
	sidecar := clitest.Plain.Sidecar(t, replicas)

	s := &smokeTest{T: t, addr: sidecar.Addr, ran: []string{"consentd serve", "consentd sidecar"}}
	s.run("ready "+sidecar.Ops, "^$")
	s.localCommands()
	s.recordCommands()
	s.fileCommands()

	s.addr = replicas
	s.benchCommands()
	s.clusterCommands(cluster)
	s.wantAllRun(root.NewCommand(&cli.Context{}))
}

type smokeTest struct {
	*testing.T
	addr string
	ran  []string // command paths
}

const smokeProof = " --method web_form --source shop --proof forms/1 --notice-version 3"

// parse splits a command line, and marks its command as run.
func (s *smokeTest) parse(line string) []string {
	args := strings.Fields(line)
	command, _, _ := root.NewCommand(&cli.Context{}).Find(args)
	s.ran = append(s.ran, command.CommandPath())
	return args
}

// run runs a command line and verifies that its output matches the pattern want. The exit code must
// be 0 or one of codes.
func (s *smokeTest) run(line, want string, codes ...int) (stdout string) {
	s.Helper()
	env := []string{"CONSENTD_ADDR=" + s.addr, "CONSENTD_TIMEOUT=1m"}
	got := clitest.Call{Args: s.parse(line), Env: env}.Run(s.T)

	succeeded := got.Code == 0 || slices.Contains(codes, got.Code)
	if !succeeded || !regexp.MustCompile(want).MatchString(got.Stdout+got.Stderr) {
		s.Errorf("%s = %+v, want success and %q", line, got, want)
	}
	return got.Stdout
}

// runUntil runs a long-running command until its output contains want.
func (s *smokeTest) runUntil(line, want string) {
	s.Helper()
	cmd := clitest.Plain.Command(s.T, s.parse(line+" --addr "+s.addr)...)
	output, err := cmd.StdoutPipe()
	if err != nil {
		s.Fatal(err)
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		s.Fatal(err)
	}
	defer cmd.Wait()
	defer cmd.Process.Kill()
	defer time.AfterFunc(clitest.Timeout, func() { cmd.Process.Kill() }).Stop()

	for lines := bufio.NewScanner(output); lines.Scan(); {
		if strings.Contains(lines.Text(), want) {
			return
		}
	}
	s.Errorf("%s never printed %q", line, want)
}

func (s *smokeTest) wantAllRun(parent *cobra.Command) {
	for _, command := range parent.Commands() {
		isLeaf := command.IsAvailableCommand() && !command.HasSubCommands()
		if isLeaf && !slices.Contains(s.ran, command.CommandPath()) {
			s.Errorf("%s wasn't run: add it to this test", command.CommandPath())
		}
		s.wantAllRun(command)
	}
}

func (s *smokeTest) localCommands() {
	s.run("version", "consentd")
	for _, shell := range []string{"bash", "fish", "powershell", "zsh"} {
		s.run("completion "+shell, "__complete")
	}
	s.run("keys new "+filepath.Join(s.TempDir(), "new.key"), "new.key")

	callers := " --callers " + filepath.Join(s.TempDir(), "callers.yaml")
	s.run("caller add shop --role check"+callers, "^cd")
	s.run("caller add crm --role record"+callers, "^cd")
	s.run("caller rotate shop"+callers, "^cd")
	s.run("caller list"+callers, "shop +check")
	s.run("caller remove shop"+callers, "shop")

	template := s.run("policy template --for ads", "purposes:")
	policy := clitest.WriteFile(s.T, "ads.yaml", template+"\ntcf:\n  publisher: true\n")
	vendors := clitest.WriteFile(s.T, "vendors.json", `{"gvlSpecificationVersion": 3,
		"vendorListVersion": 1, "vendors": {"12": {"id": 12, "name": "A", "purposes": [1]}}}`)
	s.run("policy vendors "+policy+" "+vendors, "added")
	s.run("policy validate "+policy, "is valid")
	for _, example := range []string{"adserver", "shop", "shop-pages"} {
		s.run("policy test ../../../examples/"+example+"/policy_test.yaml", "passed, 0 failed")
	}
}

func (s *smokeTest) recordCommands() {
	edited := readCheckout(s.T, "examples/shop/policy.yaml") + "# reviewed\n"
	s.run("policy apply "+clitest.WriteFile(s.T, "policy.yaml", edited), "version 2")
	s.run("policy apply --tenant trial "+clitest.ShopPolicy, "version 1")
	s.run("tenant list", "trial")
	s.run("tenant remove trial --yes", "trial")
	s.run("policy list", "(?m)^2 ")
	s.run("policy show", "newsletter:")

	for _, line := range []string{
		"request anna newsletter/email",
		"grant anna newsletter/email --notice-version 3",
		"evidence anna newsletter/email --method web_form --source shop --proof forms/1",
		"confirm anna newsletter/email --method email --proof forms/1",
		"use anna newsletter/email",
		"withdraw anna newsletter/email",
		"set ben relationship=customer",
		"refuse ben newsletter/phone",
		"invalidate ben newsletter/email",
		"object ben recommendations/web",
		"grounds ben recommendations/web --proof tickets/1",
		"lift-objection ben recommendations/web --proof tickets/1",
		"undeliverable ben channels=email", "deliverable ben channels=email",
		"restrict ben", "unrestrict ben --proof tickets/1",
		"suppress ben", "unsuppress ben --proof tickets/1",
		"link ben carl", "unlink carl",
		"signal dora --gpc", "erase dora",
	} {
		s.run("record "+line, "APPLIED|UNCHANGED")
	}
	s.run("check anna newsletter/email --fully-consistent", "WITHDRAWN", cli.ExitDenied)

	refusal, _ := clitest.FindEvent(s.T, s.addr, "ben", "REFUSED")
	s.run("record retract ben "+refusal+" --reason mistake", "APPLIED")
	s.run("subject show anna", "newsletter/email")
	s.run("subject history anna", "WITHDRAWN")
	s.run("subject export anna -o json", "WITHDRAWN")
	s.runUntil("console --listen 127.0.0.1:0", "http://")
}

func (s *smokeTest) fileCommands() {
	events := clitest.WriteFile(s.T, "events.ndjson", clitest.EventLines("imported", 2))
	s.run("import "+events, "2 written")

	table := clitest.WriteFile(s.T, "users.csv", "id,calls,at\neva,false,2026-01-01T12:00:00Z\n")
	s.run("import-table "+table+" --id id --answer calls=newsletter/phone --chosen-at at"+
		smokeProof, "newsletter/phone")
	s.run("check eva newsletter/phone --fully-consistent", "WITHDRAWN", cli.ExitDenied)

	ids := clitest.WriteFile(s.T, "ids.csv", "id\neva\n") + " --column id"
	s.run("segment newsletter/phone -o json --in "+ids, "WITHDRAWN")
	s.run("audit --permission newsletter/phone "+ids, "WITHDRAWN")
	s.runUntil("watch newsletter/phone --ids "+ids, "WITHDRAWN")
}

func (s *smokeTest) benchCommands() {
	report := clitest.WriteFile(s.T, "report.json", s.run("bench --subjects 20 --rate 100 "+
		"--duration 200ms --warmup 0s --require wrong=0 -o json", "p99"))
	s.run("bench compare "+report+" "+report, "p99")

	// A verdict needs many seconds and an idle machine, so only its validation runs here.
	s.run("bench verdict --load huge", "--load", cli.ExitUsage)
}

func (s *smokeTest) clusterCommands(cluster *clitest.Cluster) {
	backup := filepath.Join(s.TempDir(), "smoke.backup")
	for _, step := range [][2]string{
		{"set --max-staleness 2m", "2m"},
		{"snapshot", "snapshot"},
		{"finalize-upgrade", "upgrade"},
		{"backup " + backup, "smoke.backup"},
		{"inspect " + backup, "default"},
		{"restore " + backup + " --replace", "restored"},
		{"merge " + backup + " --yes --work-dir " + cluster.Dir, "merged"},
		{"transfer-leader n1", "n1"},
		{"demote n3", "n3"},
		{"promote n3", "n3"},
	} {
		cluster.WaitStatus(s.T, cluster.Members[0], "health", func(c clitest.ClusterState) bool {
			return clitest.Healthy(3, 3)(c) || clitest.Healthy(3, 2)(c)
		})
		s.run("cluster "+step[0], step[1])
	}

	added := cluster.Add(s.T, "--bootstrap-expect=3")
	added.Launch(s.T)
	added.Log.WaitMessage(s.T, "waiting")
	s.run("cluster join "+cluster.Members[0].Addr+" --addr "+added.Addr, "join")
	s.run("cluster status --wait-healthy --addr "+added.Addr, "n4")
	s.run("cluster remove n4", "n4")

	for _, member := range cluster.Members {
		member.Kill(s.T)
	}
	s.run("cluster force-new --yes --data-dir "+cluster.Members[0].Data+
		" --pseudonym-key-file "+cluster.Key, "n1")
}
