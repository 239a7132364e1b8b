package snapshot

import (
	"log/slog"
	"time"
)

const (
	// progressInterval is the interval between log lines about a transfer.
	progressInterval = 10 * time.Second
	// progressStep is the number of bytes between checks of whether to log progress.
	progressStep = 64 << 10
)

// progress logs the progress of a stream. It isn't safe for concurrent use.
type progress struct {
	log     *slog.Logger
	message string
	total   int64 // 0 if it is unknown

	began     time.Time
	loggedAt  time.Time
	bytes     int64
	checkedAt int64 // the byte count at the last clock check
}

func newProgress(log *slog.Logger, message string, total int64) *progress {
	now := time.Now()
	return &progress{log: log, message: message, total: total, began: now, loggedAt: now}
}

// add counts transferred bytes, and periodically logs the progress.
func (p *progress) add(bytes int64) {
	p.bytes += bytes
	if p.bytes-p.checkedAt < progressStep {
		return
	}
	p.checkedAt = p.bytes

	if time.Since(p.loggedAt) >= progressInterval {
		p.report(p.message)
	}
}

// report logs a message with the progress.
func (p *progress) report(message string) {
	p.loggedAt = time.Now()

	attrs := []any{"bytes", p.bytes}
	if p.total > 0 {
		attrs = append(attrs, "total_bytes", p.total, "percent", 100*p.bytes/p.total)
	}
	p.log.Info(message, append(attrs, "took", time.Since(p.began).Round(time.Millisecond))...)
}
