package servecmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"text/template"

	"github.com/spf13/cobra"
	yamlv3 "go.yaml.in/yaml/v3"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// NewRoot returns the root command. TestMain sets it to avoid an import cycle with package root.
var NewRoot func(*cli.Context) *cobra.Command

// TestDeployedSettings validates the example serve configurations in the deploy directory.
func TestDeployedSettings(t *testing.T) {
	config := []string{"--config", "../../../../deploy/systemd/consentd.yaml"}
	for name, args := range map[string][]string{
		"systemd":    append(unitFlags(t), config...),
		"kubernetes": podFlags(t),
	} {
		t.Run(name, func(t *testing.T) {
			s := serveSettings(t, args)
			if err := s.validate(); err != nil {
				t.Error(err)
			}
			if p := s.peers; p.nodeID != "consentd-1" || p.bootstrapExpect != 3 ||
				len(p.join) != 3 ||
				p.standalone() || p.tls.CA == "" || p.plaintext {
				t.Errorf("peer config = %+v, want node consentd-1 in a three-node cluster with TLS",
					p)
			}
			if e := s.endpoints; e.Callers == "" || e.Cert == "" || e.AllowNetwork {
				t.Errorf("endpoint config = %+v, want authentication and TLS enabled", e)
			}
		})
	}
}

// serveSettings returns the serve configuration that results from args.
func serveSettings(t *testing.T, args []string) *serveConfig {
	t.Helper()
	s := &serveConfig{}
	applySettingsTo(t, "serve", s.add, args)
	return s
}

// applySettingsTo applies arguments and settings to the flags of a command.
func applySettingsTo(t *testing.T, name string, add func(*cobra.Command), args []string) {
	t.Helper()
	c := &cli.Context{Process: cli.Process{Environ: func() []string { return nil }}}
	root := NewRoot(c)
	for _, cmd := range root.Commands() {
		if cmd.Name() == name {
			root.RemoveCommand(cmd)
		}
	}
	cmd := &cobra.Command{Use: name, Run: func(*cobra.Command, []string) {}}
	add(cmd)
	root.AddCommand(cmd)
	root.SetArgs(append([]string{name}, args...))
	if err := root.Execute(); err != nil {
		t.Fatal(err)
	}
}

// unitFlags returns the arguments of serve in the systemd unit, on a host named consentd-1.
func unitFlags(t *testing.T) []string {
	t.Helper()
	args := unitArgs(t, "consentd.service", "serve")
	for i, arg := range args {
		args[i] = strings.ReplaceAll(arg, "%H", "consentd-1")
	}
	return args
}

// unitArgs returns the arguments of a command in a systemd unit, without --config.
func unitArgs(t *testing.T, unit, command string) []string {
	t.Helper()
	text, err := os.ReadFile("../../../../deploy/systemd/" + unit)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if rest, found := strings.CutPrefix(
			strings.TrimSpace(line), "ExecStart=/usr/bin/consentd "+command+" --config ",
		); found {
			return strings.Fields(rest)[1:]
		}
	}
	t.Fatalf("unit %s has no ExecStart line for consentd %s", unit, command)
	return nil
}

// podFlags returns the arguments of serve in the pod consentd-1.
func podFlags(t *testing.T) []string {
	t.Helper()
	args := manifestArgs(t, "consentd.yaml", "StatefulSet", func(p pod) []string {
		return p.Containers[0].Args
	})
	for i, arg := range args {
		args[i] = strings.NewReplacer(
			"$(POD_NAME)", "consentd-1", "$(POD_NAMESPACE)", "default",
		).Replace(arg)
	}
	return args
}

// pod is the part of a pod template that the tests use.
type pod struct {
	InitContainers []struct{ Args []string } `yaml:"initContainers"`
	Containers     []struct{ Args []string }
}

// manifestArgs returns the arguments of a container in a manifest, without the command.
func manifestArgs(t *testing.T, manifest, kind string, of func(pod) []string) []string {
	t.Helper()
	text, err := os.ReadFile("../../../../deploy/kubernetes/" + manifest)
	if err != nil {
		t.Fatal(err)
	}
	documents := yamlv3.NewDecoder(bytes.NewReader(text))
	for {
		var object struct {
			Kind string
			Spec struct{ Template struct{ Spec pod } }
		}
		err := documents.Decode(&object)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if object.Kind == kind {
			return of(object.Spec.Template.Spec)[1:]
		}
	}
	t.Fatalf("no %s found in manifest %s", kind, manifest)
	return nil
}

// unitCommand returns the unescaped command line of a directive in a systemd unit.
func unitCommand(t *testing.T, unit, directive string) string {
	t.Helper()
	text, err := os.ReadFile("../../../../deploy/systemd/" + unit)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if command, found := strings.CutPrefix(strings.TrimSpace(line), directive+"="); found {
			return strings.ReplaceAll(command, "$$", "$")
		}
	}
	t.Fatalf("unit %s has no %s directive", unit, directive)
	return ""
}

// TestSidecarUnitStartsOrFails runs the unit's ExecStartPost command, which waits for the sidecar,
// in three cases: the sidecar exited early, can't reach a replica, or is ready.
func TestSidecarUnitStartsOrFails(t *testing.T) {
	testlong.Skip(t)
	ready := filepath.Join(t.TempDir(), "ready.json")
	command := unitCommand(t, "consentd-sidecar.service", "ExecStartPost")
	if !strings.Contains(unitCommand(t, "consentd-sidecar.service", "ExecStart"),
		"--ready-file /run/consentd-sidecar/ready.json") {
		t.Fatal("ExecStart is missing --ready-file /run/consentd-sidecar/ready.json")
	}
	command = strings.ReplaceAll(command, "/run/consentd-sidecar/ready.json", ready)
	wait := func(pid int) error {
		ctx, cancel := context.WithTimeout(t.Context(), clitest.Timeout)
		defer cancel()
		cmd := testexec.CommandContext(ctx, "/bin/sh", "-c", "exec "+command)
		cmd.Env = append(os.Environ(), fmt.Sprintf("MAINPID=%d", pid))
		return errors.Join(cmd.Run(), ctx.Err())
	}
	ended := testexec.Command("/bin/sh", "-c", "exit 2")
	if err := ended.Run(); err == nil {
		t.Fatal("sh -c \"exit 2\" succeeded, want an error")
	}
	if err := wait(ended.Process.Pid); err == nil || errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("ExecStartPost after the sidecar exited = %v, want an error other than a timeout",
			err)
	}
	if strings.Count(command, "seq 300") != 1 {
		t.Fatalf("ExecStartPost = %q, want it to contain \"seq 300\" exactly once", command)
	}
	command = strings.Replace(command, "seq 300", "seq 3", 1)
	if err := wait(os.Getpid()); err != nil {
		t.Errorf("ExecStartPost while the sidecar can't reach a replica = %v, want nil", err)
	}
	if err := os.WriteFile(ready, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := wait(os.Getpid()); err != nil {
		t.Errorf("ExecStartPost with a ready sidecar = %v, want nil", err)
	}
}

const monitoring = "../../../../deploy/monitoring/"

// lookTool returns a program's path. Outside CI, the test is skipped if it isn't installed.
func lookTool(t *testing.T, name, debianPackage string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil && os.Getenv("CI") == "" {
		t.Skipf("%s not found: install the Debian package %s", name, debianPackage)
	}
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// promtool runs promtool in the monitoring directory.
func promtool(t *testing.T, stdin string, args ...string) {
	t.Helper()
	cmd := testexec.Command(lookTool(t, "promtool", "prometheus"), args...)
	cmd.Dir, cmd.Stdin = monitoring, strings.NewReader(stdin)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// alertRule is a rule of alerts.yml. A recording rule has no Alert.
type alertRule struct {
	Alert, Record, Expr, For string            `yaml:",omitempty"`
	Labels, Annotations      map[string]string `yaml:",omitempty"`
}

func readAlerts(t *testing.T) (rules []alertRule) {
	t.Helper()
	var file struct{ Groups []struct{ Rules []alertRule } }
	text, err := os.ReadFile(monitoring + "alerts.yml")
	if err == nil {
		err = yamlv3.Unmarshal(text, &file)
	}
	if err != nil || len(file.Groups) != 1 || len(file.Groups[0].Rules) == 0 {
		t.Fatalf("failed to load exactly one non-empty rule group from alerts.yml: %v", err)
	}
	return file.Groups[0].Rules
}

// TestAlerts runs the unit tests of the alerting rules. Each alert needs both a firing and a
// non-firing test case.
func TestAlerts(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	tests, err := os.ReadFile(monitoring + "alerts_test.yml")
	if err != nil {
		t.Fatal(err)
	}
	for _, rule := range readAlerts(t) {
		if rule.Alert == "" {
			continue
		}
		question := regexp.QuoteMeta(
			`expr: 'ALERTS{alertname="` + rule.Alert + `", alertstate="firing"}'`,
		)
		for what, answer := range map[string]string{"fires": `\[\{`, "is quiet": `\[\]`} {
			if !regexp.MustCompile(question + `\s+exp_samples: ` + answer).Match(tests) {
				t.Errorf("alerts_test.yml has no test case in which alert %s %s", rule.Alert, what)
			}
		}
		if rule.Annotations["summary"] == "" || rule.Annotations["runbook"] == "" {
			t.Errorf("alert %s is missing a summary or runbook annotation", rule.Alert)
		}
	}
	promtool(t, "", "check", "rules", "alerts.yml")
	promtool(t, "", "test", "rules", "alerts_test.yml")
}

// TestAlertsAfterExpiry renders the summary of each expiry alert before and after the expiry time.
func TestAlertsAfterExpiry(t *testing.T) {
	t.Parallel()
	rendered := 0
	for _, rule := range readAlerts(t) {
		if !strings.Contains(rule.Expr, "- time()") {
			continue
		}
		rendered++
		summary, err := template.New("").Funcs(template.FuncMap{
			"humanizeDuration": func(seconds float64) string { return fmt.Sprint(seconds, "s") },
		}).Parse("{{ $value := .value }}{{ $labels := .labels }}" + rule.Annotations["summary"])
		if err != nil {
			t.Fatal(err)
		}
		for value, want := range map[float64]string{-14.27: "has expired;", 60: "expires in 60s;"} {
			var text strings.Builder
			if err := summary.Execute(&text, map[string]any{
				"value": value, "labels": map[string]string{},
			}); err != nil || !strings.Contains(text.String(), want) {
				t.Errorf("summary of alert %s = %q, %v, want it to contain %q",
					rule.Alert, text.String(), err, want)
			}
		}
	}
	if rendered == 0 {
		t.Error("found no expiry alerts, want at least one")
	}
}

// TestMonitoredMetricsExist checks that a replica or a sidecar exports every metric in the alerts
// and the dashboard.
func TestMonitoredMetricsExist(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	replica := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"),
		append(newTestAuthority(t).issue(t, "n1"),
			"--node-id", "n1", "--raft-listen", "127.0.0.1:0", "--pseudonym-key-file",
			clitest.NewKey(t, t.TempDir()))...)
	authority := newTestAuthority(t)
	files := authority.issue(t, "localhost")
	sidecar := clitest.Plain.Sidecar(t,
		startTLSProxy(t, strings.TrimPrefix(replica.Addr, "unix://"), authority, files[1],
			files[3]),
		"--upstream-tls-ca", authority.file, "--upstream-tls-cert", files[1], "--upstream-tls-key",
		files[3])
	clitest.Must(t, sidecar.Addr, "record", "withdraw", "anna@example.com", "newsletter/email")
	clitest.Ask(t, sidecar.Addr, "check", "anna@example.com", "newsletter/email")
	clitest.Ask(t, replica.Addr, "check", "anna@example.com", "newsletter/email")
	comparing := clitest.SDK(t, sidecar.Addr)
	comparing.Compare(client.Question{Subject: "anna@example.com", Permission: "newsletter/email"},
		true)
	comparing.Close()
	secured := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"),
		apiFlags(t, testca.New(t))...)
	if _, err := clusterStatus(t, secured.Addr, nil, "cd_wrong"); err == nil {
		t.Error("clusterStatus() with an invalid token succeeded, want an error")
	}
	if _, err := clusterStatus(t, secured.Addr, nil, testToken); err != nil {
		t.Error(err)
	}
	event := &consentv1.Event{
		Subject: "anna@example.com", Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
	}
	for range 10 { // simulate a client that sends duplicate events
		if _, err := consentv1.NewRecordServiceClient(clitest.Dial(t, replica.Addr)).WriteEvents(
			t.Context(), &consentv1.WriteEventsRequest{Events: slices.Repeat(
				[]*consentv1.Event{event}, 1000)}); err != nil {
			t.Fatal(err)
		}
	}
	_, ofReplica := replica.Get(t, "/metrics")
	_, ofSidecar := sidecar.Get(t, "/metrics")
	_, ofSecured := secured.Get(t, "/metrics")
	scraped := map[string]string{
		"a replica": ofReplica, "a sidecar": ofSidecar, "a replica with callers": ofSecured,
	}

	asked := queriedMetrics(t)
	if len(asked) < 20 {
		t.Fatalf("alerts and dashboard query %d metrics, want at least 20: %v", len(asked), asked)
	}
	for name := range asked {
		sample := regexp.MustCompile(`(?m)^` + name + `[ {]`)
		if !sample.MatchString(ofReplica + ofSidecar + ofSecured) {
			t.Errorf("metric %s is queried, but no replica or sidecar exports it", name)
		}
	}
	for process, text := range scraped {
		if !strings.Contains(text, `consentd_build_info{commit="`) {
			t.Errorf("/metrics of %s is missing consentd_build_info", process)
		}
		promtool(t, text, "check", "metrics")
	}
}

// queriedMetrics returns the names of the metrics that the alerts and the dashboard query.
func queriedMetrics(t *testing.T) map[string]bool {
	t.Helper()
	var expressions bytes.Buffer
	for _, rule := range readAlerts(t) {
		expressions.WriteString(rule.Expr + "\n")
	}
	text, err := os.ReadFile(monitoring + "dashboard.json")
	if err != nil {
		t.Fatal(err)
	}
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal(text, &dashboard); err != nil {
		t.Fatal(err)
	}
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			expressions.WriteString(target.Expr + "\n")
		}
	}
	names := map[string]bool{}
	for _, name := range regexp.MustCompile(
		`\b(consentd|grpc|process|go)_[a-z_]+[{[ )]`,
	).FindAllString(expressions.String(), -1) {
		if name = name[:len(name)-1]; name != "grpc_method" && name != "grpc_code" {
			names[name] = true
		}
	}
	return names
}
