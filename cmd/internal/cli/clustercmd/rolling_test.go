package clustercmd

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
	"uuid"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestRollingRestartByCommands restarts each of three replicas under load. No check may fail, and
// no acknowledged write may be lost. As documented, the clients fail over to the next replica and
// retry writes with the same request id.
func TestRollingRestartByCommands(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	rollFrom(t, clitest.Plain)
}

// TestRollingUpgrade is like TestRollingRestartByCommands, but upgrades from the last release to
// this version.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	rollFrom(t, clitest.LastRelease)
}

func rollFrom(t *testing.T, program clitest.Program) {
	t.Helper()
	c := program.Cluster(t, 3)
	c.WaitStatus(t, c.Members[0], "a cluster of three", clitest.Healthy(3, 3))
	load := startRollingLoad(t, c.Addrs())
	for _, m := range c.Members {
		load.waitWrites(t)
		m.Signal(t, syscall.SIGTERM)
		if code := m.Wait(t); code != cli.ExitDone {
			t.Errorf("%s: exit code after SIGTERM = %d, want 0:\n%s",
				m.ID, code, m.Log.Text.String())
		}
		if strings.Contains(m.Log.Text.String(), "failed to transfer leadership") {
			t.Errorf("%s failed to transfer leadership during shutdown:\n%s",
				m.ID, m.Log.Text.String())
		}
		load.waitWrites(t)
		m.Program = clitest.Plain
		m.Start(t)
		c.WaitStatus(t, m, "a cluster of three again", clitest.Healthy(3, 3))
		load.reconnect(t)
	}
	load.waitWrites(t)
	acknowledged := load.stop()
	for _, m := range c.Members {
		clitest.CheckWithdrawn(t, m.Addr, acknowledged)
	}
	t.Logf(
		"%d writes acknowledged, none lost; %d checks, none failed", len(acknowledged),
		load.checks.Load(),
	)
}

// loadInterval is the delay between a client's calls. It keeps the clients from starving the
// replicas of CPU.
const loadInterval = 5 * time.Millisecond

// rollingLoad runs checks and writes against several replicas.
type rollingLoad struct {
	servers []*grpc.ClientConn
	ctx     context.Context
	cancel  func()
	callers sync.WaitGroup
	checks  atomic.Int64
	writes  chan struct{}

	mutex        sync.Mutex
	acknowledged []string
}

func startRollingLoad(t *testing.T, addrs []string) *rollingLoad {
	t.Helper()
	l := &rollingLoad{writes: make(chan struct{}, 1<<20)}
	for _, addr := range addrs {
		l.servers = append(l.servers, clitest.Dial(t, addr))
	}
	l.ctx, l.cancel = context.WithCancel(t.Context())
	for caller := range 4 {
		l.callers.Go(func() { l.check(t, caller) })
		l.callers.Go(func() { l.write(t, caller) })
	}
	t.Cleanup(func() { l.stop() })
	return l
}

// check sends checks until the load is stopped. Each check must succeed on at least one replica.
func (l *rollingLoad) check(t *testing.T, caller int) {
	t.Helper()
	request := &consentv1.CheckRequest{Subject: "anna", Permissions: []string{"newsletter/email"}}
	for i := caller; l.ctx.Err() == nil; i++ {
		time.Sleep(loadInterval)
		err := l.failOver(i, func(ctx context.Context, server *grpc.ClientConn) error {
			_, err := consentv1.NewPermissionServiceClient(server).Check(ctx, request)
			return err
		})
		if err != nil && l.ctx.Err() == nil {
			t.Errorf("Check() with failover = %v, want success", err)
			return
		}
		l.checks.Add(1)
	}
}

// failOver tries each replica once.
func (l *rollingLoad) failOver(
	first int, ask func(context.Context, *grpc.ClientConn) error,
) (err error) {
	for i := range l.servers {
		ctx, cancel := context.WithTimeout(l.ctx, clitest.Timeout)
		err = ask(ctx, l.servers[(first+i)%len(l.servers)])
		cancel()
		if err == nil || status.Code(err) != codes.Unavailable {
			return err
		}
	}
	return err
}

// write withdraws the consents of new subjects.
func (l *rollingLoad) write(t *testing.T, caller int) {
	t.Helper()
	for i := 0; l.ctx.Err() == nil; i++ {
		subject := fmt.Sprintf("rolling-%d-%d", caller, i)
		id := uuid.NewV7().String()
		request := &consentv1.WriteEventsRequest{RequestId: id, Events: []*consentv1.Event{{
			Subject: subject, Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
			Scope: &consentv1.Scope{Permissions: []string{"newsletter/email"}},
		}}}
		for began := time.Now(); ; {
			err := l.failOver(caller+i, func(ctx context.Context, server *grpc.ClientConn) error {
				_, err := consentv1.NewRecordServiceClient(server).WriteEvents(ctx, request)
				return err
			})
			if err == nil {
				break
			}
			if l.ctx.Err() != nil {
				return
			}
			if status.Code(err) != codes.Unavailable || time.Since(began) > clitest.Timeout {
				t.Errorf("WriteEvents() with retries = %v, want success", err)
				return
			}
		}
		l.mutex.Lock()
		l.acknowledged = append(l.acknowledged, subject)
		l.mutex.Unlock()
		l.writes <- struct{}{}
	}
}

// waitWrites waits for more acknowledged writes.
func (l *rollingLoad) waitWrites(t *testing.T) {
	t.Helper()
	for len(l.writes) > 0 {
		<-l.writes
	}
	late := time.After(clitest.Timeout)
	for range 50 {
		select {
		case <-l.writes:
		case <-late:
			t.Fatal("timed out waiting for 50 acknowledged writes")
		}
	}
}

// reconnect connects every client to every replica. Without it, gRPC's backoff could make several
// recently restarted replicas unavailable at once.
func (l *rollingLoad) reconnect(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(l.ctx, clitest.Timeout)
	defer cancel()
	for _, conn := range l.servers {
		for state := conn.GetState(); state != connectivity.Ready; state = conn.GetState() {
			conn.ResetConnectBackoff()
			conn.Connect()
			if !conn.WaitForStateChange(ctx, state) {
				t.Fatalf("state of the connection to %s = %v, want READY", conn.Target(), state)
			}
		}
	}
}

// stop stops the load and returns the subjects whose withdrawal was acknowledged.
func (l *rollingLoad) stop() []string {
	l.cancel()
	l.callers.Wait()
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return l.acknowledged
}
