package store

import (
	"fmt"
	"testing"
)

// BenchmarkLife measures one step of each usage pattern at two history lengths that differ by a
// factor of ten. cpu-us/op includes the leader's cost estimate and the ledger's background work,
// but not the network or Raft.
func BenchmarkLife(b *testing.B) {
	for _, habit := range habits {
		for _, age := range []int{habit.age / 10, habit.age} {
			b.Run(fmt.Sprint(habit.name, "/", age), func(b *testing.B) {
				f := newFeeder(b, openStore(b, Options{Dir: b.TempDir()}))
				f.mustPutPolicy(shopPolicy(b, 1), "")

				// Switch to a new person before the history grows by 10%.
				var person *life
				var people uint64
				var spent int64
				for b.Loop() {
					if person == nil || person.steps > age+age/10-2 {
						b.StopTimer()
						people++
						person = newLife(f, people)
						person.live(age-1, habit.step)
						f.log = make([][]byte, len(f.log))
						b.StartTimer()
					}

					before := cpuTime(b)
					person.live(1, habit.step)
					spent += (cpuTime(b) - before).Microseconds()
				}
				b.ReportMetric(float64(spent)/float64(b.N), "cpu-us/op")
			})
		}
	}
}
