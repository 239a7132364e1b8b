package bench

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"google.golang.org/grpc"

	"github.com/consentd/consentd/bench/internal/fleet"
	"github.com/consentd/consentd/bench/report"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	// probePause is the mean pause between two withdrawals. It has jitter, so that withdrawals
	// don't synchronize with a replica that coalesces changes.
	probePause = 100 * time.Millisecond
	// probeWitnesses is the number of caches that are checked before and after a withdrawal. It is
	// small, because both checks are misses, which add to the replicas' CPU time.
	probeWitnesses   = 2
	consentsPerWrite = 100
)

// withdrawalProbe measures how withdrawals propagate to the caches of a fleet, one withdrawal at a
// time. Each withdrawal replaces a scheduled write, so the probe doesn't change the write rate.
type withdrawalProbe struct {
	*load
	consents []fleet.Consent // written, and not yet withdrawn

	// The next available writer receives a consent from the due channel, withdraws it, and sends
	// the result on the written channel. The result is nil if the write failed.
	due     chan fleet.Consent
	written chan *fleet.Withdrawal

	// Propagation delay to each cache and to the slowest cache.
	toEach, toLast *hdrhistogram.Histogram
	overdue        uint64
	checks         fleet.Tally
	failure        error // last error that prevented a withdrawal
}

func newWithdrawalProbe(l *load) *withdrawalProbe {
	return &withdrawalProbe{
		load:    l,
		due:     make(chan fleet.Consent),
		written: make(chan *fleet.Withdrawal, 1),
		toEach:  newHistogram(),
		toLast:  newHistogram(),
	}
}

// writeConsents writes a batch of consents for the probe to withdraw later.
func (p *withdrawalProbe) writeConsents(ctx context.Context) error {
	consents := make([]fleet.Consent, consentsPerWrite)
	var events []*consentv1.Event
	for i := range consents {
		consents[i].Subject = p.newSubject()
		events = append(events, confirmed(consents[i].Subject, time.Now().Add(-time.Hour))...)
	}

	var revision consent.Revision
	err := p.retry(ctx, func(ctx context.Context) (err error) {
		revision, err = p.write(ctx, p.conn(), events...)
		return err
	})
	if err != nil {
		return err
	}

	for i := range consents {
		consents[i].Revision = revision
	}
	p.consents = consents
	return nil
}

func (p *withdrawalProbe) write(
	ctx context.Context, conn *grpc.ClientConn, events ...*consentv1.Event,
) (consent.Revision, error) {
	request := &consentv1.WriteEventsRequest{Tenant: p.o.Tenant, Events: events}
	reply, err := consentv1.NewRecordServiceClient(conn).WriteEvents(ctx, request)
	if err != nil {
		return consent.Revision{}, err
	}
	return consent.ParseRevision(reply.GetRevision())
}

// nextConsent takes an unused consent, and loads it into randomly chosen caches. witnesses is the
// maximum number of caches.
func (p *withdrawalProbe) nextConsent(ctx context.Context, witnesses int) (fleet.Consent, error) {
	if len(p.consents) == 0 {
		if err := p.writeConsents(ctx); err != nil {
			return fleet.Consent{}, err
		}
	}
	c := p.consents[0]
	p.consents = p.consents[1:]

	caches := p.fleet.Len()
	c.Witnesses = rand.Perm(caches)[:min(witnesses, caches)]
	held := p.fleet.Hold(ctx, c)
	if ctx.Err() != nil {
		return c, ctx.Err()
	}
	p.checks.Add(held)
	return c, nil
}

// wrapWriter returns a callerFunc that writes a pending withdrawal if there is one, and otherwise
// delegates to the wrapped callerFunc.
func (p *withdrawalProbe) wrapWriter(conn *grpc.ClientConn, usual callerFunc) callerFunc {
	return func(ctx context.Context, i uint64) outcome {
		select {
		case c := <-p.due:
			revision, err := p.write(ctx, conn, withdrawn(c.Subject, time.Now()))
			if err != nil {
				p.written <- nil
				return outcome{err: err}
			}
			p.written <- p.fleet.Track(c, revision)
			return outcome{units: 1}
		default:
			return usual(ctx, i)
		}
	}
}

// run measures withdrawal propagation during the measured window. It lets the last withdrawal
// finish even after the window ends, because it may be the slowest.
func (p *withdrawalProbe) run(ctx context.Context) {
	window, cancel := context.WithTimeout(ctx, p.o.Warmup+p.o.Duration)
	defer cancel()

	for wait := p.o.Warmup; ctxsleep.For(window, wait) == nil; wait = rand.N(2 * probePause) {
		c, err := p.nextConsent(ctx, probeWitnesses)
		if err != nil {
			p.noteFailure(ctx, err)
			continue
		}

		select {
		case p.due <- c:
		case <-window.Done():
			return
		}
		w := <-p.written
		if w == nil {
			continue // counted as a failed write
		}

		propagation, err := w.Wait(ctx)
		if err != nil {
			return
		}
		p.checks.Add(propagation.Checks)
		p.overdue += propagation.Overdue

		// RecordValue can't fail, because the values are clamped to the histogram's range.
		for _, delay := range propagation.Delays {
			_ = p.toEach.RecordValue(int64(ticks(delay)))
		}
		_ = p.toLast.RecordValue(int64(ticks(slices.Max(propagation.Delays))))
	}
}

// verifyAllCaches loads a consent into every cache, withdraws it, and verifies the answers. It runs
// after the measured window, because it causes two misses in each cache. Propagation delays aren't
// recorded, because the load has ended.
func (p *withdrawalProbe) verifyAllCaches(ctx context.Context) {
	c, err := p.nextConsent(ctx, p.fleet.Len())
	if err != nil {
		p.noteFailure(ctx, err)
		return
	}

	var revision consent.Revision
	err = p.retry(ctx, func(ctx context.Context) (err error) {
		revision, err = p.write(ctx, p.conn(), withdrawn(c.Subject, time.Now()))
		return err
	})
	if err != nil {
		p.noteFailure(ctx, err)
		return
	}

	if propagation, err := p.fleet.Track(c, revision).Wait(ctx); err == nil {
		p.checks.Add(propagation.Checks)
		p.overdue += propagation.Overdue
	}
}

// noteFailure keeps an error for the report, unless an interruption caused it.
func (p *withdrawalProbe) noteFailure(ctx context.Context, err error) {
	if ctx.Err() == nil {
		p.failure = err
	}
}

// addTo adds the probe's answers, metrics and notes to a result.
func (p *withdrawalProbe) addTo(result *report.Result) {
	result.Checked += p.checks.Answered
	result.Wrong += p.checks.Wrong

	count := p.toLast.TotalCount()
	if count > 0 {
		result.Extra = append(result.Extra,
			newFigure("withdrawal-p50", micros(p.toEach, 50), "µs"),
			newFigure("withdrawal-p99", micros(p.toEach, 99), "µs"),
			newFigure("withdrawal-last-cache-p50", micros(p.toLast, 50), "µs"),
			newFigure("withdrawal-last-cache-max", micros(p.toLast, 100), "µs"))
	} else {
		addNote(result, "withdrawal propagation wasn't measured: no withdrawal was written "+
			"during the run")
	}
	result.Extra = append(result.Extra,
		newFigure("withdrawal-count", float64(count), ""),
		newFigure("withdrawal-overdue", float64(p.overdue), ""))

	if p.checks.Wrong > 0 {
		addNote(result, "%d answers before or after a withdrawal are wrong, so the other "+
			"results are invalid", p.checks.Wrong)
	}
	if p.overdue > 0 {
		addNote(result, "in %d cases, a withdrawal didn't reach a cache within the staleness "+
			"bound: the real delays may be longer than reported", p.overdue)
	}
	if p.failure != nil {
		addNote(result, "some withdrawals weren't verified: a write failed with %s",
			errorKind(p.failure))
	}
}
