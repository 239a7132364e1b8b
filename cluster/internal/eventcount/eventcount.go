// Package eventcount counts written events, and the changes that delete data or may end an opt-out.
// It also logs who makes those changes.
//
// Only one replica counts each change, so the counts of a cluster can be summed. Changes are
// counted where they are proposed, not where they are applied. A log replay, a snapshot, a backup's
// events and retention therefore count nothing.
package eventcount

import (
	"context"
	"log/slog"
	"math"
	"math/bits"
	"strings"
	"sync"
	"time"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/lib/logs"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/privacysignal"
	"github.com/prometheus/client_golang/prometheus"
)

// Cause is a category of destructive changes. The alert ConsentdBulkChange matches its values.
type Cause string

// The causes. Erasures and revocations are counted in events, and the others in commands.
const (
	Erasure       Cause = "erasure"
	Revocation    Cause = "revocation"
	TenantRemoval Cause = "tenant_removal"
	ImportUndo    Cause = "import_undo"
	DropDenials   Cause = "drop_denials"
)

// causeOf returns the cause under which an event counts, or "" if it isn't destructive.
//
// Deliverable isn't a revocation here. It ends only a bounce, which no person asked for, and mail
// providers report recovered addresses in bulk.
func causeOf(ev *event.Event) Cause {
	switch ev.Kind {
	case event.Erased:
		return Erasure
	case event.ObjectionLifted:
		// RecordSignal lifts a banner's refusal whenever a visitor accepts the banner later.
		if strings.HasPrefix(ev.Evidence.Source, privacysignal.SourceTCF) {
			return ""
		}
		return Revocation
	case event.Unsuppressed, event.Unrestricted, event.GroundsRecorded:
		return Revocation
	case event.Retracted:
		// The target may be an opt-out, or a link that shares one. Only the history would tell.
		return Revocation
	case event.Unlinked:
		// After an invalidation, an unlink reassigns the id, which ends its opt-outs.
		return Revocation
	default:
		return ""
	}
}

// logPeriod is the time after which the logged totals start again from zero.
const logPeriod = time.Hour

// Counter is a prometheus.Collector whose series all exist from the start. It is safe for
// concurrent use. A nil Counter counts nothing.
type Counter struct {
	events  *prometheus.CounterVec
	byKind  map[event.Kind]prometheus.Counter
	changes *prometheus.CounterVec
	log     *slog.Logger

	mu     sync.Mutex
	since  time.Time         // the start of the current logPeriod
	totals map[source]uint64 // changes in the current logPeriod
}

// source identifies a total in the log.
type source struct {
	cause          Cause
	caller, tenant string
}

// New returns a Counter that writes to log regardless of its level.
func New(log *slog.Logger) *Counter {
	c := &Counter{
		events: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "consentd_events_written_total",
			Help: "Total number of events written while this replica was the leader, by kind. It " +
				"includes replays and the copies for a person's other ids, but not retries.",
		}, []string{"kind"}),
		changes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "consentd_destructive_changes_total",
			Help: "Total number of changes that delete data or may end an opt-out, by cause. " +
				"erasure and revocation count events that changed a record. tenant_removal and " +
				"import_undo count the steps of those operations. drop_denials counts the " +
				"restores that discard opt-outs. One replica counts each change.",
		}, []string{"cause"}),
		byKind: map[event.Kind]prometheus.Counter{},
		log:    log,
	}

	unknown := event.Kind(0).String()
	for kind := range event.Kind(math.MaxUint8) {
		if kind.String() != unknown {
			c.byKind[kind] = c.events.WithLabelValues(kind.String())
		}
	}
	for _, cause := range []Cause{Erasure, Revocation, TenantRemoval, ImportUndo, DropDenials} {
		c.changes.WithLabelValues(string(cause))
	}
	return c
}

// AddEvent counts a written event. ctx carries the caller's name. An event that changed nothing
// isn't destructive, so a nightly import of the same list raises no alert.
func (c *Counter) AddEvent(
	ctx context.Context, tenant string, ev *event.Event, effect event.Effect,
) {
	if c == nil {
		return
	}

	if written := c.byKind[ev.Kind]; written != nil {
		written.Inc()
	}
	if cause := causeOf(ev); cause != "" && effect == event.Applied {
		c.AddChange(ctx, tenant, cause)
	}
}

// AddChange counts a destructive change. ctx carries the caller's name.
func (c *Counter) AddChange(ctx context.Context, tenant string, cause Cause) {
	if c == nil {
		return
	}
	c.changes.WithLabelValues(string(cause)).Inc()

	// A line for each doubling shows the size of a bulk change, without flooding the log.
	caller := backend.CallerOf(ctx)
	if total := c.addToTotal(source{cause, caller, tenant}); bits.OnesCount64(total) == 1 {
		// The change has been made, so a full log can't fail it.
		_ = logs.Always(c.log, "destructive changes",
			"cause", string(cause), "caller", caller, "tenant", tenant, "count", total)
	}
}

// addToTotal increments a source's total for the current logPeriod, and returns it.
func (c *Counter) addToTotal(from source) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()

	if time.Since(c.since) >= logPeriod {
		c.since = time.Now()
		c.totals = map[source]uint64{}
	}
	c.totals[from]++
	return c.totals[from]
}

// Describe implements prometheus.Collector.
func (c *Counter) Describe(descs chan<- *prometheus.Desc) {
	c.events.Describe(descs)
	c.changes.Describe(descs)
}

// Collect implements prometheus.Collector.
func (c *Counter) Collect(metrics chan<- prometheus.Metric) {
	c.events.Collect(metrics)
	c.changes.Collect(metrics)
}
