package serve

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
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// NewRoot returns the whole command line. TestMain sets it, because that imports this package.
var NewRoot func(*cli.Context) *cobra.Command

// TestDeployedSettings validates the examples in deploy for serve.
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
				t.Errorf("%+v", p)
			}
			if e := s.endpoints; e.Callers == "" || e.Cert == "" || e.AllowNetwork {
				t.Errorf("callers aren't authenticated: %+v", e)
			}
		})
	}
}

// serveSettings returns the configuration of serve for some arguments.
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
	t.Fatal("the unit starts nothing")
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
	t.Fatalf("there is no %s", kind)
	return nil
}

// unitCommand returns a command line of a unit as systemd runs it.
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
	t.Fatalf("%s has no %s", unit, directive)
	return ""
}

// TestSidecarUnitStartsOrFails runs the unit's command that waits for the sidecar: with one that
// ended early, with one that finds no replica, and with a ready one.
func TestSidecarUnitStartsOrFails(t *testing.T) {
	testlong.Skip(t)
	ready := filepath.Join(t.TempDir(), "ready.json")
	command := unitCommand(t, "consentd-sidecar.service", "ExecStartPost")
	if !strings.Contains(unitCommand(t, "consentd-sidecar.service", "ExecStart"),
		"--ready-file /run/consentd-sidecar/ready.json") {
		t.Fatal("the sidecar writes another ready file")
	}
	command = strings.ReplaceAll(command, "/run/consentd-sidecar/ready.json", ready)
	wait := func(pid int) error {
		ctx, cancel := context.WithTimeout(t.Context(), clitest.Timeout)
		defer cancel()
		cmd := testexec.CommandContext(ctx, "/bin/sh", "-c", "exec "+command)
		cmd.Env = append(os.Environ(), fmt.Sprintf("MAINPID=%d", pid))
		return errors.Join(cmd.Run(), ctx.Err())
	}
	ended := exec.Command("/bin/sh", "-c", "exit 2")
	if err := ended.Run(); err == nil {
		t.Fatal("the process that is to fail doesn't")
	}
	if err := wait(ended.Process.Pid); err == nil || errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("beside a sidecar that has ended: %v", err)
	}
	if strings.Count(command, "seq 300") != 1 {
		t.Fatalf("%s doesn't wait 300 times", command)
	}
	command = strings.Replace(command, "seq 300", "seq 3", 1)
	if err := wait(os.Getpid()); err != nil {
		t.Errorf("beside a sidecar that finds no replica: %v", err)
	}
	if err := os.WriteFile(ready, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := wait(os.Getpid()); err != nil {
		t.Errorf("beside a sidecar that is ready: %v", err)
	}
}

const monitoring = "../../../../deploy/monitoring/"

// promtool runs Prometheus's promtool in the directory of the alerts. Outside CI, a missing
// promtool skips the test.
func promtool(t *testing.T, stdin string, args ...string) {
	t.Helper()
	path, err := exec.LookPath("promtool")
	if err != nil && os.Getenv("CI") == "" {
		t.Skip("promtool is missing: Debian has it in the package prometheus")
	}
	if err != nil {
		t.Fatal(err)
	}
	cmd := testexec.Command(path, args...)
	cmd.Dir, cmd.Stdin = monitoring, strings.NewReader(stdin)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// alertRule is a rule of alerts.yml. A recording rule has no Alert.
type alertRule struct {
	Alert, Expr string
	Annotations map[string]string
}

func readAlerts(t *testing.T) (rules []alertRule) {
	t.Helper()
	var file struct{ Groups []struct{ Rules []alertRule } }
	text, err := os.ReadFile(monitoring + "alerts.yml")
	if err == nil {
		err = yamlv3.Unmarshal(text, &file)
	}
	if err != nil || len(file.Groups) != 1 || len(file.Groups[0].Rules) == 0 {
		t.Fatalf("alerts.yml has no group of rules: %v", err)
	}
	return file.Groups[0].Rules
}

// TestAlerts runs the tests of the alerts. Each alert needs a test in which it fires, and one in
// which it doesn't.
func TestAlerts(t *testing.T) {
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
				t.Errorf("there is no test in which %s %s", rule.Alert, what)
			}
		}
		if rule.Annotations["summary"] == "" || rule.Annotations["runbook"] == "" {
			t.Errorf("%s doesn't say what is wrong and what to do", rule.Alert)
		}
	}
	promtool(t, "", "check", "rules", "alerts.yml")
	promtool(t, "", "test", "rules", "alerts_test.yml")
}

// TestAlertsAfterExpiry renders the alerts about times that are over.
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
				t.Errorf("%s: %v, %q, want %q", rule.Alert, err, text.String(), want)
			}
		}
	}
	if rendered == 0 {
		t.Error("no alert is about a time")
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
	comparing, err := client.Dial(t.Context(), sidecar.Addr)
	if err != nil {
		t.Fatal(err)
	}
	comparing.Compare(client.Question{Subject: "anna@example.com", Permission: "newsletter/email"},
		true)
	comparing.Close()
	secured := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"),
		apiFlags(t, testca.New(t))...)
	if _, err := clusterStatus(t, secured.Addr, nil, "cd_wrong"); err == nil {
		t.Error("an unknown caller got the status of the cluster")
	}
	if _, err := clusterStatus(t, secured.Addr, nil, testToken); err != nil {
		t.Error(err)
	}
	event := &consentv1.Event{
		Subject: "anna@example.com", Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
	}
	for range 10 { // a program repeats itself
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
		t.Fatalf("the alerts and the dashboard ask for %d metrics alone: %v", len(asked), asked)
	}
	for name := range asked {
		sample := regexp.MustCompile(`(?m)^` + name + `[ {]`)
		if !sample.MatchString(ofReplica + ofSidecar + ofSecured) {
			t.Errorf("%s is asked for, and neither a replica nor a sidecar has it", name)
		}
	}
	for process, text := range scraped {
		if !strings.Contains(text, `consentd_build_info{commit="`) {
			t.Errorf("%s doesn't tell its version", process)
		}
		promtool(t, text, "check", "metrics")
	}
}

// queriedMetrics returns the names of the metrics in the expressions of alerts and dashboard.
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
