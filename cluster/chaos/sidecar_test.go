package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// sidecarCount is the number of sidecars in a run.
const sidecarCount = 4

// sidecar is a sidecar process, which answers checks from its memory. It reaches each replica
// through a proxy.
type sidecar struct {
	*replica
	current *incarnation
	starts  int // number of starts
}

// incarnation is a single lifetime of a sidecar process. A restarted sidecar may serve older state,
// so the workload gives each incarnation a distinct name.
type incarnation struct {
	*replica
	name string
	over atomic.Bool
}

var errEnded = errors.New("it has ended meanwhile")

// Check implements Replica. A sidecar's response reflects exactly the revision it reports.
func (i *incarnation) Check(ctx context.Context, q Question) (Reply, error) {
	reply, err := i.replica.Check(ctx, q)
	reply.Upto = reply.Revision.Index
	if err == nil && i.over.Load() {
		return Reply{}, errEnded // the response may be from the next incarnation
	}
	return reply, err
}

// newSidecar prepares a sidecar that isn't started yet.
func newSidecar(t *testing.T, p *realCluster, id string) *sidecar {
	t.Helper()
	var upstream []string
	for _, o := range p.replicas {
		proxy, err := startProxyBetween(t.Context(), p.links, id, o.id, o.api)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { proxy.Close() })
		upstream = append(upstream, proxy.Address())
	}
	r := newProcess(t, p.unexpected, id, p.dir)
	r.args = []string{
		"sidecar", "--upstream", strings.Join(upstream, ","),
		"--listen", r.api, "--ops-listen", "127.0.0.1:0",
		"--cache-size", "16MiB",
	}
	return &sidecar{replica: r}
}

// addSidecars starts the sidecars and adds them to the workload.
func (r *run) addSidecars() {
	r.t.Helper()
	for i := range sidecarCount {
		r.sidecars = append(r.sidecars, newSidecar(r.t, r.realCluster, fmt.Sprintf("s%d", i+1)))
	}
	r.load.Near = map[string]Checker{}
	for _, s := range r.sidecars {
		r.startSidecar(s)
	}
	for _, s := range r.sidecars {
		s.waitReady()
	}
}

// startSidecar starts a sidecar under a new name.
func (r *run) startSidecar(s *sidecar) {
	s.starts++
	old := s.current
	s.current = &incarnation{replica: s.replica, name: fmt.Sprintf("%s.%d", s.id, s.starts)}
	if old == nil {
		r.load.Near[s.current.name] = s.current
		r.load.Replicas[s.id] = s.replica
	} else {
		r.load.Replace(old.name, s.current.name, s.current)
	}
	s.start()
}

// endSidecarFaults starts or resumes all sidecars.
func (r *run) endSidecarFaults() {
	r.t.Helper()
	for _, s := range r.sidecars {
		switch {
		case s.process == nil:
			r.startSidecar(s)
		case s.stopped:
			s.signal(syscall.SIGCONT)
		}
	}
	for _, s := range r.sidecars {
		s.waitReady()
	}
}

func (r *run) anySidecar(d *rand.Rand) *sidecar { return r.sidecars[d.IntN(len(r.sidecars))] }

// pauseSidecar suspends a sidecar, usually for longer than the staleness bound.
func (r *run) pauseSidecar(d *rand.Rand) func() {
	s := r.anySidecar(d)
	if s.process == nil {
		return nil
	}
	return r.pause(s.replica)
}

// killSidecar kills a sidecar and restarts it when the fault ends.
func (r *run) killSidecar(d *rand.Rand) func() {
	s := r.anySidecar(d)
	if s.process == nil {
		return nil
	}
	return r.restartSidecar(s)
}

func (r *run) restartSidecar(s *sidecar) func() {
	s.current.over.Store(true)
	s.kill()
	r.countEffect()
	return func() {
		if s.process == nil {
			r.startSidecar(s)
		}
	}
}

// degradeSidecarLinks applies a network condition to a sidecar's links, either in both directions
// or inbound only.
func (r *run) degradeSidecarLinks(d *rand.Rand, is Condition) func() {
	s, both := r.anySidecar(d), d.IntN(2) == 0
	for _, o := range r.replicas {
		r.links.Set(o.id, s.id, is)
		if both {
			r.links.Set(s.id, o.id, is)
		}
	}
	return r.countLinkEffect(r.links.heal)
}

// breakSidecars repeatedly breaks the connections of all sidecars, forcing their streams to fail
// over to other replicas.
func (r *run) breakSidecars(*rand.Rand) func() {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	ids := r.ids()
	go func() {
		defer close(done)
		tick := time.NewTicker(100 * time.Millisecond)
		defer tick.Stop()
		for i := 0; ; i++ {
			select {
			case <-tick.C:
				for _, s := range r.sidecars {
					r.links.breakConns(s.id, ids[i%len(ids)])
				}
			case <-ctx.Done():
				return
			}
		}
	}()
	r.countEffect()
	return func() { cancel(); <-done }
}

func (r *run) ids() (ids []string) {
	for _, o := range r.replicas {
		ids = append(ids, o.id)
	}
	return slices.Clip(ids)
}
