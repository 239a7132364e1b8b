package servecmd

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
)

const alertmanagerConfig = monitoring + "alertmanager.yml"

func amtool(t *testing.T, args ...string) string {
	t.Helper()
	out, err := testexec.Command(lookTool(t, "amtool", "prometheus-alertmanager"), args...).Output()
	if err != nil {
		t.Fatalf("amtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

func TestAlertmanagerRoutes(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	amtool(t, "check-config", alertmanagerConfig)
	for labels, receiver := range map[string]string{
		"alertname=ConsentdNoLeader severity=page":       "on-call",
		"alertname=ConsentdDown severity=page":           "on-call",
		"alertname=ConsentdChecksRejected severity=warn": "warnings",
	} {
		amtool(t, append([]string{"config", "routes", "test", "--config.file", alertmanagerConfig,
			"--verify.receivers", receiver}, strings.Fields(labels)...)...)
	}
}

// startAlertmanager runs the shipped configuration, and returns the amtool flag with its URL.
func startAlertmanager(t *testing.T) string {
	t.Helper()
	addr := testnet.FreeAddress(t)
	cmd := testexec.CommandContext(t.Context(),
		lookTool(t, "prometheus-alertmanager", "prometheus-alertmanager"),
		"--config.file", alertmanagerConfig, "--storage.path", t.TempDir(), "--log.level", "warn",
		"--web.listen-address", addr, "--cluster.listen-address=")
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })

	url := "--alertmanager.url=http://" + addr
	testwait.For(t, "Alertmanager to be ready", func() bool {
		return testexec.Command("amtool", url, "alert", "query").Run() == nil
	})
	return url
}

// TestLostQuorumInhibitsItsSymptoms has three clusters. Cluster a has no leader, b has just
// recovered, and c has other problems. The labels are those that alerts_test.yml expects.
func TestLostQuorumInhibitsItsSymptoms(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	inhibited := []string{
		"ConsentdDown job=a instance=n2",
		"ConsentdStale job=a replica_job=a instance=n1",
		"ConsentdStale job=a-sidecars replica_job=a role=sidecar",
		"ConsentdChecksFail job=a replica_job=a reason=STALE",
		"ConsentdChecksFail job=a-sidecars replica_job=a reason=DEADLINE_EXCEEDED",
		"ConsentdChecksFail job=b-sidecars replica_job=b reason=STALE",
	}
	notified := []string{
		"ConsentdChecksFail job=a replica_job=a reason=INTERNAL",
		"ConsentdChecksFail job=c replica_job=c reason=STALE",
		"ConsentdDataWentBackwards job=a",
		"ConsentdDown job=a-sidecars role=sidecar",
		"ConsentdDown job=c instance=n2",
		"ConsentdLastCopy job=a member=n2",
		"ConsentdNoLeader job=a replica_job=a",
		"ConsentdOtherCluster job=a-sidecars role=sidecar",
		"ConsentdQuorumWasLost job=b replica_job=b",
		"ConsentdReplicaStopped job=a member=n3",
		"ConsentdStale job=c-sidecars replica_job=c role=sidecar",
	}

	url := startAlertmanager(t)
	for _, alert := range slices.Concat(notified, inhibited) {
		amtool(t, append([]string{url, "alert", "add", "--annotation", "summary=" +
			strings.ReplaceAll(alert, "=", ":")}, strings.Fields(alert)...)...)
	}

	var got []string
	for _, alert := range clitest.Decode[[]struct{ Annotations struct{ Summary string } }](
		t, amtool(t, url, "alert", "query", "--output", "json")) {
		got = append(got, strings.ReplaceAll(alert.Annotations.Summary, ":", "="))
	}
	slices.Sort(got)
	if diff := cmp.Diff(notified, got); diff != "" {
		t.Errorf("alerts that aren't inhibited (-want +got):\n%s", diff)
	}
}
