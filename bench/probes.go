package bench

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/consentd/consentd/bench/report"
	"github.com/consentd/consentd/internal/api/serveraddr"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/status"
)

const (
	pollInterval       = 500 * time.Microsecond // interval between checks of each address
	finalDenials       = 5                      // polling stops after this many DENYs in a row
	propagationTimeout = 10 * time.Second
)

// measureWithdrawals withdraws one consent after another, and measures the time from the
// acknowledgement to the last ALLOW from any address.
func measureWithdrawals(
	ctx context.Context, l *load, within time.Duration,
) ([]report.Figure, error) {
	addresses := l.o.Reach
	if len(addresses) == 0 {
		addresses = strings.Split(l.o.Target, ",")
	}
	asked, err := l.o.connectReached(ctx, addresses)
	if err != nil {
		return nil, err
	}
	defer asked.close()

	took := newHistogram()
	longest := time.Duration(0)
	end := time.Now().Add(within)
	for time.Now().Before(end) && ctx.Err() == nil {
		one, err := l.withdraw(context.WithoutCancel(ctx), asked)
		if err != nil {
			return nil, fmt.Errorf("withdrawing: %w", err)
		}
		_ = took.RecordValue(int64(one / tick)) // 0 if no ALLOW came after the acknowledgement
		longest = max(longest, one)
	}

	return []report.Figure{
		newFigure("last-allow-p50", micros(took, 50), "µs"),
		newFigure("last-allow-p99", micros(took, 99), "µs"),
		newFigure("last-allow", float64(longest)/float64(time.Microsecond), "µs"),
		newFigure("withdrawal-count", float64(took.TotalCount()), ""),
	}, nil
}

// connectReached connects to the addresses that withdrawals must reach. A sidecar on this machine
// usually has no TLS, even if the replicas do.
func (o *Options) connectReached(ctx context.Context, addresses []string) (connections, error) {
	var all connections
	for _, address := range addresses {
		options := *o
		if o.Conn.TLS != nil && isLocalPlaintext(ctx, address, o.Conn.TLS) {
			options.Conn.TLS = nil
		}

		conn, err := options.connect([]string{address})
		if err != nil {
			all.close()
			return nil, err
		}
		all = append(all, conn...)
	}
	return all, nil
}

// isLocalPlaintext reports whether an address is a Unix socket, which never has TLS, or a loopback
// port that answers a TLS handshake in plaintext.
func isLocalPlaintext(ctx context.Context, address string, config *tls.Config) bool {
	server, err := serveraddr.Parse(address)
	switch {
	case err != nil || !server.IsLocal():
		return false
	case server.Socket != "":
		return true
	}

	ctx, cancel := context.WithTimeout(ctx, propagationTimeout)
	defer cancel()
	conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", server.String())
	if err == nil {
		_ = conn.Close() // nothing was written
	}
	_, isPlaintext := errors.AsType[tls.RecordHeaderError](err)
	return isPlaintext
}

// withdraw writes a consent, waits until every address returns ALLOW, withdraws it, and returns the
// time from the acknowledgement to the last ALLOW.
func (l *load) withdraw(ctx context.Context, asked connections) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, propagationTimeout)
	defer cancel()

	subject := l.newSubject()
	records := consentv1.NewRecordServiceClient(l.conns[0])
	write := func(events ...*consentv1.Event) error {
		return l.retry(ctx, func(ctx context.Context) error {
			_, err := records.WriteEvents(
				ctx, &consentv1.WriteEventsRequest{Tenant: l.o.Tenant, Events: events},
			)
			return err
		})
	}

	if err := write(confirmed(subject, time.Now().Add(-time.Hour))...); err != nil {
		return 0, err
	}

	pollers := make([]*poller, len(asked))
	isAllowed := func(allowed, _ bool) bool { return allowed }
	for i, conn := range asked {
		pollers[i] = &poller{
			l.o.Tenant, subject, conn.Target(), consentv1.NewPermissionServiceClient(conn),
		}
		if err := pollers[i].poll(ctx, "ALLOW after a confirmation", isAllowed); err != nil {
			return 0, err
		}
	}

	// The pollers start before the withdrawal, so that they see the last ALLOW.
	last := make([]time.Time, len(asked))
	failed := make([]error, len(asked))
	var all sync.WaitGroup
	for i, p := range pollers {
		all.Go(func() { last[i], failed[i] = p.lastAllow(ctx) })
	}

	err := write(withdrawn(subject, time.Now()))
	acknowledged := time.Now()
	all.Wait()
	if err := errors.Join(err, errors.Join(failed...)); err != nil {
		return 0, err
	}
	return max(slices.MaxFunc(last, time.Time.Compare).Sub(acknowledged), 0), nil
}

// poller checks one subject at one address.
type poller struct {
	tenant, subject, address string
	permissions              consentv1.PermissionServiceClient
}

// poll repeats the check until isDone returns true. answered is false if the check failed, for
// example because the server is stale or overloaded.
func (p *poller) poll(
	ctx context.Context, expected string, isDone func(allowed, answered bool) bool,
) error {
	question := &consentv1.CheckRequest{
		Tenant:      p.tenant,
		Subject:     p.subject,
		Permissions: []string{permission},
	}

	for {
		reply, err := p.permissions.Check(ctx, question)
		if isDone(isAllow(reply), err == nil) {
			return nil
		}

		isFinal := err != nil && !isTransient(err)
		if isFinal || ctxsleep.For(ctx, pollInterval) != nil {
			// The status isn't wrapped, or callers would take it for a failure of the target.
			cause := status.Convert(cmp.Or(err, ctx.Err())).Message()
			return fmt.Errorf("%s didn't answer %s within %s: %s", p.address, expected,
				propagationTimeout, cause)
		}
	}
}

// lastAllow checks until the answer stays DENY, and returns the time of the last ALLOW.
func (p *poller) lastAllow(ctx context.Context) (last time.Time, err error) {
	denied := 0
	err = p.poll(ctx, "DENY after a withdrawal", func(allowed, answered bool) bool {
		switch {
		case allowed:
			last = time.Now()
			denied = 0
		case answered:
			denied++
		}
		return denied == finalDenials
	})
	return last, err
}

// recoveryTimeout limits how long a cluster may refuse writes after its leader was killed.
const recoveryTimeout = time.Minute

// killLeader kills the leader a third of the way through the run, under load, and measures the time
// until a write succeeds.
func killLeader(ctx context.Context, l *load, within time.Duration) ([]report.Figure, error) {
	if ctxsleep.For(ctx, within/3) != nil {
		return nil, nil //nolint:nilerr // the run ended early, so there is nothing to measure
	}

	name, used, err := l.o.Cluster.KillLeader()
	if err != nil {
		return nil, fmt.Errorf("killing the leader: %w", err)
	}
	killed := time.Now()
	l.killedCPU.Add(int64(used))
	l.o.Message("killed leader %s", name)

	if err := l.waitForWrite(ctx); err != nil {
		return nil, err
	}

	took := time.Since(killed)
	l.o.Message("first write succeeded after %s", took.Round(time.Millisecond))

	if err := l.o.Cluster.Restart(name); err != nil {
		return nil, fmt.Errorf("restarting %s: %w", name, err)
	}
	micros := float64(took) / float64(time.Microsecond)
	return []report.Figure{newFigure("first-write", micros, "µs")}, nil
}

// waitForWrite retries a write until it succeeds or recoveryTimeout expires, even if ctx is
// canceled.
func (l *load) waitForWrite(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), recoveryTimeout)
	defer cancel()

	write := newWriteCaller(l, l.conns[0])
	for {
		attempt, stop := context.WithTimeout(ctx, 200*time.Millisecond)
		err := write(attempt, 0).err
		stop()
		if err == nil {
			return nil
		}

		if ctxsleep.For(ctx, 5*time.Millisecond) != nil {
			return fmt.Errorf("no write succeeded within %s of killing the leader: %w",
				recoveryTimeout, err)
		}
	}
}
