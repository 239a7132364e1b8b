package cluster

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/cluster/internal/memgate"
	"github.com/consentd/consentd/cluster/internal/proposal"
	"github.com/consentd/consentd/internal/lib/memlimit"
	"github.com/consentd/consentd/internal/store"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// memoryInterval is the memory usage sampling interval.
const memoryInterval = 500 * time.Millisecond

// Memory warning topics. The ConsentdWarning alert skips topics that begin with "memory is",
// because they have dedicated alerts.
const (
	topicNoRestore       = "memory is too small for a restore"
	topicMemoryLow       = "memory is running low"
	topicMemoryFull      = "memory is nearly full, accepting only blocking events"
	topicMemoryExhausted = "memory is exhausted, rejecting all writes"
)

// memoryWatch feeds memory usage into the memgate.Gate that admits writes. It runs on followers
// too, so that a new leader has current data from its first write.
type memoryWatch struct {
	self     string
	measure  func() (used, limit int64) // Options.Memory; may be nil
	store    *store.Store
	warnings *health.Warnings
	log      *slog.Logger

	gate     memgate.Gate
	measured atomic.Pointer[memgate.Usage] // this replica's last measurement; nil before the first

	// The following fields are for metrics.
	isRejecting atomic.Bool  // this is the leader, and it rejects writes that add data
	noRestore   atomic.Bool  // a second copy of the records wouldn't fit into memory
	reserve     atomic.Int64 // bytes kept free of new data; 0 without a known limit

	forecast memgate.Forecast // accessed only by the check method
}

// admit returns an error unless the members have enough memory for a write. If release isn't nil,
// it must be called once the write is applied or dropped. For other commands, write is nil and
// admission always succeeds: they are tiny, operators depend on them, and restores are checked
// separately.
func (w *memoryWatch) admit(write *store.WriteCommand) (release func(), err error) {
	if write == nil {
		return nil, nil
	}

	release, err = w.gate.Admit(memgate.Write{
		Events:       len(write.Events),
		OnlyBlocking: mayUseReserve(write),
	}, w.records())
	if errors.Is(err, memgate.ErrBusy) {
		// Wrap the error in ErrNotWritten so that Commit retries, even on a forwarding replica.
		return nil, proposal.NotWritten(err)
	}
	return release, err
}

func (w *memoryWatch) records() memgate.Records {
	bytes, at := w.store.RecordMemory()
	return memgate.Records{Bytes: bytes, At: at}
}

// usageOf extracts the memory usage from a member's report.
func usageOf(report *peerv1.ReportResponse) memgate.Usage {
	return memgate.Usage{
		Applied: report.GetApplied(),
		Used:    report.GetMemoryBytes(),
		Limit:   report.GetMemoryLimitBytes(),
	}
}

// usage returns this replica's memory usage. Measuring reads a dozen kernel files, so the result is
// cached until the next applied entry or the next call to w.check.
func (w *memoryWatch) usage() memgate.Usage {
	if last := w.measured.Load(); last != nil && last.Applied == w.store.Applied() {
		return *last
	}
	return w.measureUsage()
}

func (w *memoryWatch) measureUsage() memgate.Usage {
	own := memgate.Usage{Applied: w.store.Applied()}
	if w.measure != nil {
		own.Used, own.Limit = w.measure()
	}

	w.measured.Store(new(own))
	return own
}

// check measures this replica's memory usage, and updates write admission and the status warnings.
func (w *memoryWatch) check(members []raft.Server, leads bool) {
	// Gate.Observe ignores a measurement whose applied index is 0, so report at least 1.
	own := w.measureUsage()
	own.Applied = max(own.Applied, 1)
	w.gate.Observe(w.self, own)
	w.reserve.Store(memlimit.Reserve(own.Limit))

	voters := map[string]bool{}
	for _, server := range members {
		voters[string(server.ID)] = server.Suffrage == raft.Voter
	}
	records := w.records()
	full, exhausted := w.gate.Update(voters, records)

	// The forecast predicts whether a restore's second copy of the records would fit. Skip it
	// during a restore, when the usage already includes that copy.
	if _, isRestoring := w.store.RestoreProgress(); !isRestoring {
		w.forecast.Update(own, records.Bytes)
	}
	w.noRestore.Store(w.forecast.NoRestore != "")
	w.show(slog.LevelWarn, topicNoRestore, w.forecast.NoRestore)
	w.show(slog.LevelWarn, topicMemoryLow, w.forecast.Low)

	// Only the leader rejects writes, so followers don't show these warnings.
	switch {
	case !leads:
		full, exhausted = "", ""
	case full != "" && exhausted == "":
		full += ". Until then only blocking events are written"
	}
	w.isRejecting.Store(full != "")
	w.show(slog.LevelError, topicMemoryFull, full)
	w.show(slog.LevelError, topicMemoryExhausted, exhausted)
}

// show sets a cluster status warning, or clears it if text is empty. It logs when the warning is
// raised or cleared.
func (w *memoryWatch) show(level slog.Level, topic, text string) {
	if text == "" {
		if wasShown := w.warnings.End(topic); wasShown {
			w.log.Info("memory warning cleared", "warning", topic)
		}
		return
	}

	if isNew := w.warnings.Show(topic, text); isNew {
		w.log.Log(context.Background(), level, topic, "hint", text)
	}
}
