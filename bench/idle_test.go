package bench_test

import (
	"testing"
	"time"
)

// BenchmarkIdle measures the CPU time of an idle three-replica cluster. An iteration takes 20
// seconds.
func BenchmarkIdle(b *testing.B) {
	if testing.Short() {
		b.Skip("skipping in short mode: each iteration idles for 20 seconds")
	}
	all := startProcesses(b, 3)
	leader := awaitHealthy(b, all)
	<-time.After(2 * time.Second) // exclude startup work
	var leading, following, asked float64
	b.ResetTimer()
	for range b.N {
		before := make([]time.Duration, len(all))
		for i, p := range all {
			before[i] = usedCPU(b, p.PID())
		}
		began := time.Now()
		<-time.After(20 * time.Second)
		asked += time.Since(began).Seconds()
		for i, p := range all {
			if took := (usedCPU(b, p.PID()) - before[i]).Seconds(); p == leader {
				leading += took
			} else {
				following += took / 2
			}
		}
	}
	b.StopTimer()
	if now := awaitHealthy(b, all); now != leader {
		b.Fatalf("leader changed from %s to %s while the cluster was idle", leader.Name, now.Name)
	}
	b.ReportMetric(100*leading/asked, "leader-core-%")
	b.ReportMetric(100*following/asked, "follower-core-%")
}
