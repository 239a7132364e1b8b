//go:build extra

package servecmd

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/common/model"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	scrapeInterval = 15 * time.Second
	speedup        = 20 // divides the scrape interval and all rule durations
)

// TestAlertsInPrometheus runs the shipped rules and the dashboard's queries in a real Prometheus,
// which scrapes three replicas and a sidecar.
func TestAlertsInPrometheus(t *testing.T) {
	cluster := clitest.Plain.Cluster(t, 3, clitest.RealTimers, "--listen", "127.0.0.1:0")
	cluster.WaitStatus(t, cluster.Members[0], "a healthy cluster", clitest.Healthy(3, 3))
	backup := filepath.Join(t.TempDir(), "backup")
	clitest.Must(t, cluster.Members[0].Addr, "cluster", "backup", backup)

	var proxies []*testnet.Proxy
	var upstream, replicas []string
	for _, m := range cluster.Members {
		proxy := testnet.NewProxy(t, m.Addrs[1], 0)
		proxies, upstream = append(proxies, proxy), append(upstream, proxy.Address)
		replicas = append(replicas, m.Ops)
	}
	sidecar := clitest.Plain.Sidecar(t, strings.Join(upstream, ","))
	app := startApplication(t, sidecar.Addr)
	p := startPrometheus(t, replicas, sidecar.Ops)

	t.Log("scenario: clients connect to and disconnect from a healthy cluster")
	pollSlowly(t, "cancelled health watches", func() bool {
		leaving := clitest.SDK(t, cluster.Members[0].Addr)
		leaving.Close()
		const cancelled = `grpc_server_handled_total{grpc_method="Watch",grpc_code="Canceled"}`
		return len(p.query(t, "rate("+cancelled+"[1h]) > 0")) > 0
	})

	// The longest "for" duration of a paging alert is 10 minutes. An alert with a longer duration
	// would still be pending.
	const scrapes = 11 * time.Minute / scrapeInterval
	p.waitFor(t, fmt.Sprintf("count(count_over_time(up[1h]) >= %d) == 4", scrapes))
	p.waitFor(t, "absent(ALERTS)")
	if fired := p.query(t, `count_over_time(ALERTS{alertstate="firing"}[1h])`); len(fired) > 0 {
		t.Errorf("alerts fired on a healthy cluster = %v, want none", fired)
	}
	checkDashboard(t, p)

	t.Log("scenario: a burst of streamed and batched checks with a misspelled permission")
	for range 50 {
		app.check(clitest.Subject, "newsleter/email")
	}
	_, err := app.stub.BatchCheck(t.Context(), &consentv1.BatchCheckRequest{
		Permissions: []string{"newsleter/email"},
		Questions:   slices.Repeat([]*consentv1.CheckQuestion{{Subject: clitest.Subject}}, 20),
	})
	if err != nil {
		t.Fatal(err)
	}
	p.wantPage(t, "ConsentdChecksRejected", "consentd-apps", "misspelled")
	p.waitFor(t, `count(count_over_time(ALERTS{alertname="ConsentdChecksRejected",
		alertstate="firing", severity="page"}[1h])) == 2`)

	t.Log("scenario: sidecar cache misses are slow because of replica latency")
	for _, proxy := range proxies {
		proxy.SetRoundTrip(40 * time.Millisecond)
	}
	app.asksNewIDs.Store(true)
	p.wantPage(t, "ConsentdChecksSlow", "consentd-apps", "cache misses wait for a distant")
	app.asksNewIDs.Store(false)

	t.Log("scenario: the cluster loses quorum")
	cluster.Members[0].Kill(t)
	cluster.Members[1].Kill(t)
	p.wantPage(t, "ConsentdNoLeader", "consentd", "lost its quorum")
	p.wantPage(t, "ConsentdStale", "consentd-apps", "lost its quorum")
	p.wantPage(t, "ConsentdChecksFail", "consentd-apps", "lost its quorum")
}

// application sends checks until the test ends. The SDK doesn't send checks to a sidecar that isn't
// ready, so application also uses a generated client, which ignores the server's health.
type application struct {
	ctx        context.Context
	client     *client.Client
	stub       consentv1.PermissionServiceClient
	asksNewIDs atomic.Bool // if false, all checks use one cached subject
}

func startApplication(t *testing.T, addr string) *application {
	t.Helper()
	c := clitest.SDK(t, addr)
	app := &application{
		ctx: t.Context(), client: c,
		stub: consentv1.NewPermissionServiceClient(clitest.Dial(t, addr)),
	}

	var running sync.WaitGroup
	running.Go(func() {
		tick := time.Tick(50 * time.Millisecond)
		for i := 0; app.ctx.Err() == nil; i++ {
			id := clitest.Subject
			if app.asksNewIDs.Load() {
				id = fmt.Sprint("visitor-", i)
			}
			app.check(id, "newsletter/email")
			<-tick
		}
	})
	running.Go(func() {
		for tick := time.Tick(200 * time.Millisecond); app.ctx.Err() == nil; <-tick {
			app.stub.Check(app.ctx, &consentv1.CheckRequest{
				Subject: clitest.Subject, Permissions: []string{"newsletter/email"},
			})
		}
	})
	t.Cleanup(func() {
		running.Wait()
		c.Close()
	})
	return app
}

// check sends one check and ignores the response, because only the server's metrics matter.
func (a *application) check(id, permission string) {
	ctx, cancel := context.WithTimeout(a.ctx, time.Second)
	defer cancel()
	a.client.Check(ctx, client.Question{Subject: id, Permission: permission})
}

// checkDashboard runs each query of the dashboard against a healthy cluster.
func checkDashboard(t *testing.T, p prometheusServer) {
	t.Helper()
	text, err := os.ReadFile(monitoring + "dashboard.json")
	if err != nil {
		t.Fatal(err)
	}
	panels := clitest.Decode[struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}](t, string(text)).Panels

	variables := strings.NewReplacer("$job", ".*", "$__rate_interval", "1h", "$__range", "1h")
	var withData []string
	for _, panel := range panels {
		for _, target := range panel.Targets {
			query := variables.Replace(target.Expr)
			if len(p.query(t, query)) > 0 {
				withData = append(withData, panel.Title)
			}
			if panel.Title != "Failed calls" {
				continue
			}

			// The setup's repeated policy fails before the first scrape, so its rate is zero.
			if failed := p.query(t, "("+query+") > 0"); len(failed) > 0 {
				t.Errorf("\"Failed calls\" panel on a healthy cluster = %v, want none", failed)
			}
		}
	}

	first := []string{"Check rate", "Unanswered checks", "Check latency", "Staleness"}
	if withData = slices.Compact(withData); !slices.Equal(withData[:len(first)], first) {
		t.Errorf("panels with data = %q, want prefix %q", withData, first)
	}
}

// ruleDuration matches the durations after "for:" and "offset", and in ranges and subqueries.
var ruleDuration = regexp.MustCompile(`(for: |offset |\[|:)(\d+[smhd])\b`)

// speedUp returns rules whose durations are divided by speedup. That includes "N * 60" seconds.
func speedUp(t *testing.T, rules string) string {
	t.Helper()
	rules = strings.ReplaceAll(rules, " * 60)", fmt.Sprintf(" * 60 / %d)", speedup))
	return ruleDuration.ReplaceAllStringFunc(rules, func(match string) string {
		parts := ruleDuration.FindStringSubmatch(match)
		d, err := model.ParseDuration(parts[2])
		if err != nil {
			t.Fatal(err)
		}
		return parts[1] + (d / speedup).String()
	})
}

// prometheusServer is the URL of a running Prometheus.
type prometheusServer string

func startPrometheus(t *testing.T, replicas []string, sidecar string) prometheusServer {
	t.Helper()
	path, err := exec.LookPath("prometheus")
	if err != nil {
		t.Fatal("prometheus not found: install the Debian package prometheus")
	}
	rules, err := os.ReadFile(monitoring + "alerts.yml")
	if err != nil {
		t.Fatal(err)
	}

	// The sidecar job's name doesn't identify its targets as sidecars.
	config := clitest.WriteFile(t, "prometheus.yml", fmt.Sprintf(`
global: {scrape_interval: %[1]s, evaluation_interval: %[1]s}
rule_files: [%[2]q]
scrape_configs:
  - {job_name: consentd, static_configs: [{targets: ["%[3]s"]}]}
  - {job_name: consentd-apps, static_configs: [{targets: [%[4]q]}]}
`, model.Duration(scrapeInterval/speedup),
		clitest.WriteFile(t, "alerts.yml", speedUp(t, string(rules))),
		strings.Join(replicas, `", "`), sidecar))

	addr := testnet.FreeAddress(t)
	cmd := testexec.CommandContext(t.Context(), path, "--config.file", config, "--log.level", "warn",
		"--storage.tsdb.path", t.TempDir(), "--web.listen-address", addr)
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })

	testwait.For(t, "Prometheus to be ready", func() bool {
		response, err := http.Get("http://" + addr + "/-/ready")
		if err != nil {
			return false
		}
		response.Body.Close()
		return response.StatusCode == http.StatusOK
	})
	return prometheusServer("http://" + addr)
}

// get calls the Prometheus HTTP API and decodes the response's data field into data.
func (p prometheusServer) get(t *testing.T, path string, data any) {
	t.Helper()
	response, err := http.Get(string(p) + "/api/v1/" + path)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()

	body := struct {
		Error string
		Data  any
	}{Data: data}
	if err := json.NewDecoder(response.Body).Decode(&body); err != nil || body.Error != "" {
		t.Fatalf("GET /api/v1/%s failed: decode error %v, API error %q", path, err, body.Error)
	}
}

func (p prometheusServer) query(t *testing.T, query string) model.Vector {
	t.Helper()
	var data struct{ Result model.Vector }
	p.get(t, "query?query="+url.QueryEscape(query), &data)
	return data.Result
}

// pollSlowly waits for a condition. It polls infrequently to leave CPU time for the servers.
func pollSlowly(t *testing.T, what string, holds func() bool) {
	t.Helper()
	timeout := time.After(3 * time.Minute)
	for tick := time.Tick(500 * time.Millisecond); !holds(); {
		select {
		case <-tick:
		case <-timeout:
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// waitFor waits until a query has a result.
func (p prometheusServer) waitFor(t *testing.T, query string) {
	t.Helper()
	pollSlowly(t, query, func() bool { return len(p.query(t, query)) > 0 })
}

// wantPage waits until the named alert fires for job with severity "page" and a runbook that
// mentions cause.
func (p prometheusServer) wantPage(t *testing.T, name, job, cause string) {
	t.Helper()
	pollSlowly(t, fmt.Sprintf("%s in %s, with the cause %q", name, job, cause), func() bool {
		var data struct {
			Alerts []struct {
				State               string
				Labels, Annotations map[string]string
			}
		}
		p.get(t, "alerts", &data)

		for _, alert := range data.Alerts {
			pages := alert.State == "firing" && alert.Labels["severity"] == "page"
			isWanted := alert.Labels["alertname"] == name && alert.Labels["job"] == job
			runbook := alert.Annotations["runbook"]
			if pages && isWanted && strings.Contains(runbook, cause) {
				t.Logf("alert %s fired: %s\n%s", name, alert.Annotations["summary"], runbook)
				return true
			}
		}
		return false
	})
}
