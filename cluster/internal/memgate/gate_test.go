package memgate

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
)

const mib = 1 << 20

// With a 1,024 MiB limit, the reserve is 192 MiB. Regular writes are rejected at 832 MiB and resume
// below 784 MiB. Blocking events are rejected at 960 MiB.
const limit = 1024 * mib

var (
	grant      = Write{Events: 1}
	withdrawal = Write{Events: 1, OnlyBlocking: true}
)

// cluster is a Gate with voters n1, n2 and n3 and learner l1. All start with ample free memory.
type cluster struct {
	Gate
	t       *testing.T
	members map[string]bool
	records Records
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	c := &cluster{
		t:       t,
		members: map[string]bool{"n1": true, "n2": true, "n3": true, "l1": false},
		records: Records{Bytes: 40 * mib, At: consent.Revision{Epoch: 1, Index: 10}},
	}
	c.report(100, "n1", "n2", "n3", "l1")
	c.update()
	return c
}

func (c *cluster) update() { c.Update(c.members, c.records) }

// report records a memory usage, in MiB, for the given members at the current index.
func (c *cluster) report(used int64, ids ...string) {
	for _, id := range ids {
		c.Observe(id, Usage{Used: used * mib, Limit: limit, Applied: c.records.At.Index})
	}
}

// grow simulates an entry that adds the given number of MiB to the records.
func (c *cluster) grow(by int64) {
	c.records.Bytes += by * mib
	c.records.At.Index++
}

func (c *cluster) wantAdmitted(write Write) {
	c.t.Helper()
	if _, err := c.Admit(write, c.records); err != nil {
		c.t.Errorf("Admit(%+v) = %v, want nil", write, err)
	}
}

func (c *cluster) wantRejected(write Write, text string) {
	c.t.Helper()
	_, err := c.Admit(write, c.records)
	if !errors.Is(err, consent.ErrStorageFull) || !strings.Contains(err.Error(), text) {
		c.t.Errorf("Admit(%+v) = %v, want ErrStorageFull containing %q", write, err, text)
	}
}

func TestAnyFullMemberStopsData(t *testing.T) {
	for _, id := range []string{"n1", "n3", "l1"} {
		t.Run(id, func(t *testing.T) {
			c := newCluster(t)
			c.report(831, id)
			c.wantAdmitted(grant)

			c.report(832, id)
			c.wantRejected(grant, "the memory of replica "+id+" is nearly full: the records and "+
				"the process need 832 MiB of 1024 MiB, and writes resume below 784 MiB. Raise its "+
				"memory limit. Until then only blocking events such as withdrawals are written")
			c.wantAdmitted(withdrawal)

			c.report(784, id)
			c.wantRejected(grant, "784 MiB of 1024 MiB")
			c.report(783, id)
			c.wantAdmitted(grant)
			c.report(831, id)
			c.wantAdmitted(grant)
		})
	}
}

func TestErrorNamesTheFullestMember(t *testing.T) {
	c := newCluster(t)
	c.report(840, "l1", "n3")
	c.report(900, "n2")
	c.wantRejected(grant, "replica n2")
}

func TestIgnoredReports(t *testing.T) {
	for name, observe := range map[string]func(*cluster){
		"no limit":  func(c *cluster) { c.Observe("n2", Usage{Used: limit, Applied: 10}) },
		"no data":   func(c *cluster) { c.Observe("l1", Usage{Used: limit, Limit: limit}) },
		"no member": func(c *cluster) { c.report(1000, "stranger") },
		"a removed member": func(c *cluster) {
			c.report(1000, "l1")
			delete(c.members, "l1")
			c.update()
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			observe(c)
			c.wantAdmitted(grant)
		})
	}
}

func TestGrowthSinceAReportCounts(t *testing.T) {
	c := newCluster(t)
	c.report(800, "l1")
	c.grow(28)
	c.wantAdmitted(grant)

	// The member has caught up, so its report includes the growth, which must not be counted twice.
	c.report(828, "l1")
	c.wantAdmitted(grant)

	c.grow(4)
	c.wantRejected(grant, "832 MiB of 1024 MiB")
}

func TestLaggingMemberNeedsRoomForItsBacklog(t *testing.T) {
	c := newCluster(t)
	c.grow(100)
	c.wantAdmitted(grant)

	c.Observe("l1", Usage{Used: 750 * mib, Limit: limit, Applied: 10})
	c.wantRejected(grant, "850 MiB of 1024 MiB")
}

// TestRestoreIsNotCountedAsGrowth checks that finishing a large restore isn't counted as growth,
// because the usage reports already include the restored data.
func TestRestoreIsNotCountedAsGrowth(t *testing.T) {
	c := newCluster(t)
	c.report(700, "n1", "n2", "n3")
	c.records.At.Epoch++
	c.grow(500)
	c.wantAdmitted(grant)
}

func TestStaleUpdateKeepsGrowthEstimate(t *testing.T) {
	c := newCluster(t)
	c.report(800, "l1")
	outdated := c.records
	c.grow(16)
	c.update()
	outdated.Bytes += 8 * mib
	c.Update(c.members, outdated)

	c.grow(16)
	c.wantRejected(grant, "832 MiB of 1024 MiB")
}

func TestSilentMemberIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.report(830, "n3")
		time.Sleep(forgetAfter)
		c.update()
		c.grow(4)
		c.wantRejected(grant, "It hasn't answered for 5m0s, and is ignored after 5m0s. Start it "+
			"with more memory, or run 'consentd cluster remove n3'")

		time.Sleep(time.Second)
		c.update()
		c.wantAdmitted(grant)
	})
}

func TestBlockingEventsNeedAQuorum(t *testing.T) {
	tests := []struct {
		name              string
		exhausted, others []string // unlisted members don't report
		isAdmitted        bool
	}{
		{"a minority", []string{"n1", "l1"}, []string{"n2", "n3"}, true},
		{"a majority", []string{"n1", "n2"}, []string{"n3", "l1"}, false},
		{"one, and one is silent", []string{"n1"}, []string{"n2", "l1"}, false},
		{"none, and two are silent", nil, []string{"n1"}, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t)
				time.Sleep(2 * silentAfter)
				c.report(100, tt.others...)
				c.report(960, tt.exhausted...)

				// The records haven't grown since the reports, so blocking events are still
				// admitted.
				c.wantAdmitted(withdrawal)

				c.grow(4)
				if tt.isAdmitted {
					c.wantAdmitted(withdrawal)
					return
				}
				c.wantRejected(withdrawal, "blocking events resume below 960 MiB")
				c.wantRejected(grant, "nothing is written")

				c.report(959, tt.exhausted...)
				c.wantAdmitted(withdrawal)
			})
		})
	}
}

func TestBulkWritesInFlightAreCharged(t *testing.T) {
	c := newCluster(t)
	c.report(828, "l1")
	batch := Write{Events: 1000}

	// The batch's estimated size exceeds the 4 MiB of headroom, but the first batch is admitted to
	// guarantee progress.
	release, err := c.Admit(batch, c.records)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Admit(batch, c.records); !errors.Is(err, ErrBusy) {
		t.Errorf("Admit(second batch) = %v, want ErrBusy", err)
	}
	c.wantAdmitted(grant)

	releaseOptOuts, err := c.Admit(Write{Events: 1000, OnlyBlocking: true}, c.records)
	if err != nil {
		t.Fatalf("Admit(opt-out batch) = %v, want nil", err)
	}
	releaseOptOuts()

	release()
	c.wantAdmitted(batch)
}

func TestAdmitDoesntAllocate(t *testing.T) {
	c := newCluster(t)
	var err error
	allocations := testing.AllocsPerRun(100, func() { _, err = c.Admit(grant, c.records) })
	if allocations != 0 || err != nil {
		t.Errorf("Admit() = %v with %v allocations, want nil and 0", err, allocations)
	}
}

func TestForecast(t *testing.T) {
	var forecast Forecast
	for _, step := range []struct {
		used, records  int64 // in MiB
		noRestore, low bool
	}{
		{404, 332, false, false},
		{405, 332, true, false},
		{381, 332, true, false},
		{380, 332, false, false},
		{736, 4, false, false},
		{737, 4, false, true},
		{713, 400, true, true},
		{712, 400, true, false},
	} {
		forecast.Update(Usage{Used: step.used * mib, Limit: limit}, step.records*mib)
		if (forecast.NoRestore != "") != step.noRestore || (forecast.Low != "") != step.low {
			t.Errorf("forecast after Update(%d MiB used, %d MiB records) = %+v, want NoRestore "+
				"set = %t, Low set = %t",
				step.used, step.records, forecast, step.noRestore, step.low)
		}
	}

	if forecast.Update(Usage{Used: limit}, limit); forecast != (Forecast{}) {
		t.Errorf("forecast without a memory limit = %+v, want the zero value", forecast)
	}
}
