package bench_test

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

var expiredIDs = flag.Int("expired", 100_000, "number of ids that BenchmarkRetention deletes")

const (
	// maxP90DuringJob is the maximum ratio of the p90 check latency during a job to the baseline
	// p90.
	maxP90DuringJob = 1.3

	cookieTenant = "cookies"
	cookiePolicy = "purposes:\n  ads:\n    bases: [consent]\n    expires_after: 7d\n"
)

// BenchmarkRetention is like BenchmarkBeside, but for the forget_after retention job. It also
// measures opt-out latency. The job can't be repeated, so each iteration starts a new cluster.
func BenchmarkRetention(b *testing.B) {
	if testing.Short() {
		b.Skip("skipping long multi-process benchmark in short mode")
	}

	for _, test := range []struct {
		name     string
		replicas int
	}{{"leader", 1}, {"follower", 3}} {
		b.Run(test.name, func(b *testing.B) {
			f := figures{}
			for b.Loop() {
				measureRetention(b, test.replicas, f)
			}

			f.reportMedians(b)
			if ratio := median(f["p90-ratio"]); ratio > maxP90DuringJob {
				b.Errorf("p90 during the job = %.2f times the baseline, want at most %.1f; "+
					"metrics: %v", ratio, maxP90DuringJob, f)
			}
		})
	}
}

// measureRetention measures a replica before and during the retention job. In a cluster it measures
// a follower, so the leader serves no checks that could slow the job down.
func measureRetention(b *testing.B, replicas int, f figures) {
	b.Helper()
	all := startProcesses(b, replicas)
	defer func() {
		for _, p := range all {
			p.Kill()
		}
	}()

	leader, target := all[0], all[0]
	if replicas > 1 {
		leader = awaitHealthy(b, all)
		target = all[slices.IndexFunc(all, func(p *process) bool { return p != leader })]
	}

	// Load the data through the leader, because a follower may lag during an unthrottled load.
	g := generator{b, target.Program}
	g.measure(leader.address, "--rate", "100")
	leader.putCookiePolicy(cookiePolicy)
	cookies := leader.writeExpiredCookies(*expiredIDs)
	awaitQuiet(b, all)
	target.awaitReady()

	alone := g.measure(target.address, "--rate", everydayRate)
	f.addLatency("alone-", alone)
	f.addOptOuts("alone-", target)

	target.putCookiePolicy(cookiePolicy + "    forget_after: 30d\n")
	testwait.For(b, "the job to begin", func() bool { return target.deletedShare(cookies) > 0 })
	began := time.Now()

	during := g.measure(target.address, "--rate", everydayRate)
	f.addLatency("", during)
	f.addRatios("", during, alone)
	f.addOptOuts("", target)

	share := target.deletedShare(cookies)
	if share == 1 {
		b.Fatalf("the job finished before the measurement did: raise -expired above %d",
			*expiredIDs)
	}
	f.add("ids/s", share*float64(len(cookies))/time.Since(began).Seconds())
}

func (p *process) putCookiePolicy(document string) {
	p.tb.Helper()
	request := &consentv1.PutPolicyRequest{Tenant: cookieTenant, Document: document}
	if _, err := p.policies.PutPolicy(p.tb.Context(), request); err != nil {
		p.tb.Fatal(err)
	}
}

// writeExpiredCookies writes a year-old consent for each of count new ids, and returns the ids.
func (p *process) writeExpiredCookies(count int) (ids []string) {
	p.tb.Helper()
	for n := range count {
		ids = append(ids, fmt.Sprintf("cookie-%d", n))
	}

	at := timestamppb.New(time.Now().AddDate(-1, 0, 0))
	for some := range slices.Chunk(ids, 500) {
		request := &consentv1.WriteEventsRequest{Tenant: cookieTenant}
		for _, id := range some {
			request.Events = append(request.Events, &consentv1.Event{
				Subject: id, Kind: consentv1.EventKind_EVENT_KIND_GRANTED, OccurredAt: at,
				Scope: &consentv1.Scope{Permissions: []string{"ads"}},
				Evidence: &consentv1.Evidence{
					NoticeVersion: 3, Method: consentv1.Method_METHOD_BANNER, Source: "www",
					Reference: "clicks/" + id,
				},
			})
		}
		if _, err := p.records.WriteEvents(p.tb.Context(), request); err != nil {
			p.tb.Fatal(err)
		}
	}
	return ids
}

// deletedShare samples the given ids to estimate the fraction that has been deleted.
func (p *process) deletedShare(cookies []string) float64 {
	p.tb.Helper()
	request := &consentv1.BatchCheckRequest{Tenant: cookieTenant, Permissions: []string{"ads"}}
	for _, id := range cookies[:min(len(cookies), 1000)] {
		request.Questions = append(request.Questions, &consentv1.CheckQuestion{Subject: id})
	}
	reply, err := p.checks.BatchCheck(p.tb.Context(), request)
	if err != nil {
		p.tb.Fatal(err)
	}

	deleted := 0
	for _, item := range reply.GetItems() {
		if item.GetResults()[0].GetAnswer().GetReason() == consentv1.Reason_REASON_NO_CONSENT {
			deleted++
		}
	}
	return float64(deleted) / float64(len(request.Questions))
}

// addOptOuts records withdrawal latency under the given metric prefix. The withdrawals are sent at
// a fixed interval, because back-to-back requests would synchronize with the job's commands.
func (f figures) addOptOuts(prefix string, p *process) {
	p.tb.Helper()
	const count, interval = 200, 7 * time.Millisecond
	schedule := time.NewTicker(interval)
	defer schedule.Stop()

	var micros []float64
	for n := range count {
		request := &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
			Subject: prefix + subjectID(n), Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
			Scope: &consentv1.Scope{Permissions: []string{permission}},
		}}}

		<-schedule.C
		began := time.Now()
		if _, err := p.records.WriteEvents(p.tb.Context(), request); err != nil {
			p.tb.Fatal(err)
		}
		micros = append(micros, float64(time.Since(began).Microseconds()))
	}

	f.add(prefix+"opt-out-p50-µs", median(micros))
	f.add(prefix+"opt-out-max-µs", slices.Max(micros))
}

// awaitQuiet waits for compactions and snapshots to finish, so that they don't skew the baseline.
func awaitQuiet(b *testing.B, all []*process) {
	b.Helper()
	const window, idleShare = time.Second, 8
	used := func() (total time.Duration) {
		for _, p := range all {
			total += usedCPU(b, p.PID())
		}
		return total
	}

	testwait.For(b, "the replicas to be idle", func() bool {
		before := used()
		time.Sleep(window)
		return used()-before < time.Duration(len(all))*window/idleShare
	})
}
