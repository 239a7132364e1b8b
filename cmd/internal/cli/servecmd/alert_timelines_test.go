package servecmd

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	yamlv3 "go.yaml.in/yaml/v3"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
)

// timelines is a promtool test in which each scenario is a job, so that all share one run.
type timelines struct {
	Interval string
	Series   []map[string]string `yaml:"input_series"`
	Queries  []map[string]string `yaml:"promql_expr_test"`
}

// add adds a series. The values are in promtool's notation.
func (l *timelines) add(metric, job, labels, values string) {
	l.Series = append(l.Series, map[string]string{
		"series": fmt.Sprintf("%s{job=%q,%s}", metric, job, labels), "values": values,
	})
}

// expect requires that the query selects exactly the given jobs at a time. A failure lists only the
// jobs that differ.
func (l *timelines) expect(at, query string, jobs []string) {
	wanted := fmt.Sprint("wanted_", len(l.Queries))
	for _, job := range jobs {
		l.add(wanted, job, "", "1x200")
	}
	for _, expr := range []string{
		wanted + " unless on (job) " + query, query + " unless on (job) " + wanted,
	} {
		l.Queries = append(l.Queries, map[string]string{"eval_time": at, "expr": expr})
	}
}

// run evaluates the shipped rules at the given interval. To save time, it skips the rules that
// don't mention the topic.
func (l *timelines) run(t *testing.T, every, topic string) {
	t.Helper()
	write := func(name string, content map[string]any) string {
		text, err := yamlv3.Marshal(content)
		if err != nil {
			t.Fatal(err)
		}
		return clitest.WriteFile(t, name, string(text))
	}

	rules := slices.DeleteFunc(readAlerts(t), func(r alertRule) bool {
		return !strings.Contains(r.Expr, topic)
	})
	rulesFile := write("rules.yml", map[string]any{
		"groups": []map[string]any{{"name": topic, "rules": rules}},
	})
	promtool(t, "", "test", "rules", write("test.yml", map[string]any{
		"rule_files": []string{rulesFile}, "evaluation_interval": every, "tests": []any{l},
	}))
}

// addReplicas adds the scrapes of replicas n1, n2 and so on. A scrape is "-" for a replica that is
// down, or has the form "A:L:50" or "A:L:50:7": the cluster id, the role, the last index, and the
// applied index if it differs. The role is L for a leader, F for a follower, and C for a candidate.
// Version 0.9.0 exports no cluster id. The last scrape of a replica repeats.
func (l *timelines) addReplicas(job string, length int, replicas []string) {
	digits := map[bool]string{false: "0", true: "1"}
	for n, replica := range replicas {
		scrapes := strings.Fields(replica)
		series := map[[2]string][]string{}
		for i := range length {
			fields := strings.Split(scrapes[min(i, len(scrapes)-1)], ":")
			if fields[0] == "-" {
				continue
			}
			set := func(metric, labels, value string) {
				key := [2]string{metric, fmt.Sprintf(`instance="n%d",%s`, n+1, labels)}
				if series[key] == nil {
					series[key] = strings.Fields(strings.Repeat("stale ", length))
				}
				series[key][i] = value
			}

			if fields[0] != "" {
				set("consentd_cluster_info", fmt.Sprintf("cluster_id=%q", fields[0]), "1")
			}
			set("consentd_raft_leader", "", digits[fields[1] == "L"])
			set("consentd_raft_leader_known", "", digits[fields[1] != "C"])
			set("consentd_raft_last_index", "", fields[2])
			set("consentd_applied_index", "", fields[len(fields)-1])
		}
		for key, values := range series {
			l.add(key[0], job, key[1], strings.Join(values, " "))
		}
	}
}

const wentBackwards = `ALERTS{alertname="ConsentdDataWentBackwards", alertstate="firing"}`

func TestAlertForDataThatWentBackwards(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	lost := map[string][]string{
		"empty restart":          {"A:L:50 A:L:50 - B:L:3"},
		"overtaken at once":      {"A:L:5 A:L:5 B:L:9"},
		"new instance labels":    {"A:L:5 A:L:5 -", "A:F:5 A:F:5 -", "- - - B:L:9", "- - - B:F:9"},
		"disk snapshot":          {"A:L:50 A:L:50 A:L:49 A:L:60"},
		"version 0.9.0":          {":L:50 :L:50 - :L:3 :L:60"},
		"empty upgrade":          {":L:50 :L:50 - B:L:3 B:L:60"},
		"isolated original":      {":L:50 :L:50 :C:50", "- - :L:3"},
		"both clusters lead":     {"A:L:50", "- - B:L:3"},
		"lost quorum afterwards": {"A:L:50 A:L:50 B:L:3 B:C:3"},
	}
	intact := map[string][]string{
		"first start":      {"- :C:0 A:L:3"},
		"log replay":       {"A:L:50 A:L:50 - A:C:50:0 A:L:51:9 A:L:51:30 A:L:51"},
		"truncated log":    {"A:L:60:50 A:L:60:50 A:F:52", "A:F:50 A:F:50 A:L:52"},
		"deposed leader":   {"A:L:50", "A:F:50 A:L:60 A:L:70 A:L:80 -", "A:F:50 A:F:60 A:F:80"},
		"replaced replica": {"A:L:50 A:L:50 - :C:0 A:F:9", "A:F:50 A:F:50 A:L:52 - - A:L:52"},
		"rolling upgrade":  {":L:50 :L:50 - A:F:52 A:L:54", ":F:50 :F:50 :L:52 :L:52 - A:F:54"},
		"foreign replica":  {"A:L:50", "- B:C:900 B:C:900 -"},
	}

	l := timelines{Interval: "1m"}
	var paged []string
	for job, replicas := range lost {
		l.addReplicas(job, 10, replicas)
		paged = append(paged, job)
	}
	for job, replicas := range intact {
		l.addReplicas(job, 10, replicas)
	}
	l.addReplicas("repaired", 10, []string{"A:L:50 A:L:50 B:L:3 B:L:4 - A:L:52"})

	l.expect("9m", wentBackwards, paged)
	l.expect("9m", "max_over_time("+wentBackwards+"[9m])", append(paged, "repaired"))
	l.run(t, "30s", "leader")
}

// TestAlertForDataThatWentBackwardsOverDays has one scrape every six hours.
func TestAlertForDataThatWentBackwardsOverDays(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	outage := strings.Repeat(" -", 8)

	l := timelines{Interval: "6h"}
	l.addReplicas("empty", 15, []string{"A:L:5" + outage + " B:L:9"})
	l.addReplicas("outdated", 15, []string{"A:L:50" + outage + " A:L:9"})
	l.addReplicas("abandoned cluster", 15, []string{"A:L:50 B:L:9 - - - - - - - A:L:52"})
	l.addReplicas("intact new cluster", 15, []string{"A:L:50 B:L:9 - - - - - - - B:L:11"})

	l.expect("72h", wentBackwards, []string{"empty", "outdated", "abandoned cluster"})
	l.expect("84h", wentBackwards, nil)
	l.run(t, "6h", "leader")
}

// rejections describes how the rejected opt-outs of one application reach the counters.
type rejections struct {
	instances int  // number of servers that take turns
	restarts  bool // a server restarts two minutes after each rejection
	reasons   []string
}

// rejectionMinutes is the length of a timeline of rejections. It ends an hour after the earliest.
const rejectionMinutes = 66

// addRejections adds an opt-out in each minute that isRejected selects. A counter appears with its
// first rejection. Scrapes fall between evaluations, so that increase() sees the fewest samples.
func (l *timelines) addRejections(job string, r rejections, isRejected func(minute int) bool) {
	for n := range r.instances {
		counts, values := map[string]int{}, map[string]string{}
		sent, started, restartAt, startTimes := 0, -3600, -1, ""
		for minute := range rejectionMinutes {
			if r.restarts && minute == restartAt {
				started = minute * 60
				clear(counts)
			}
			if isRejected(minute) {
				if sent%r.instances == n {
					counts[r.reasons[sent%len(r.reasons)]]++
					restartAt = minute + 2
				}
				sent++
			}

			startTimes += fmt.Sprint(" _ ", started)
			for _, reason := range r.reasons {
				if counts[reason] == 0 {
					values[reason] += " _ stale"
				} else {
					values[reason] += fmt.Sprint(" _ ", counts[reason])
				}
			}
		}

		instance := fmt.Sprintf(`instance="n%d",`, n+1)
		l.add("consentd_build_info", job, instance, strings.Repeat(" _ 1", rejectionMinutes))
		l.add("process_start_time_seconds", job, instance, startTimes)
		for reason, text := range values {
			labels := fmt.Sprintf("%sreason=%q", instance, reason)
			l.add("consentd_opt_outs_failed_total", job, labels, text)
		}
	}
}

func TestAlertForRejectedOptOuts(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	l := timelines{Interval: "30s"}
	var steady []string
	for name, r := range map[string]rejections{
		"one server":    {1, false, []string{"UNAUTHENTICATED"}},
		"three servers": {3, false, []string{"PERMISSION_DENIED"}},
		"restarts":      {1, true, []string{"UNAUTHENTICATED"}},
		"both reasons":  {1, false, []string{"UNAUTHENTICATED", "PERMISSION_DENIED"}},
	} {
		for every := 1; every <= 15; every++ {
			job, first := fmt.Sprintf("%s, every %d minutes", name, every), 6+every%4
			l.addRejections(job, r, func(m int) bool { return m >= first && (m-first)%every == 0 })
			steady = append(steady, job)
		}
		l.addRejections(name+", one request", r, func(m int) bool { return m == 6 })
		l.addRejections(name+", two requests", r, func(m int) bool { return m == 6 || m == 20 })
		l.addRejections(name+", one burst", r, func(m int) bool { return m >= 6 && m < 10 })
	}

	const page = `ALERTS{alertname="ConsentdOptOutsRejected", alertstate="firing", severity="page"}`
	l.expect("66m", page, steady)
	l.expect("66m", "max_over_time("+page+"[66m])", steady)
	l.run(t, "1m", "opt_outs_failed")
}
