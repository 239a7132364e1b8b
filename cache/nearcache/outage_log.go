package nearcache

import (
	"log/slog"
	"time"

	"github.com/consentd/consentd/internal/lib/logs"
)

// failoverGrace is how long change streams may fail before an outage is logged. It covers failure
// detection and a leader election.
const failoverGrace = 3 * time.Second

// outageLog logs interruptions of the change stream. A failover is normal operation, and gets no
// warning. An outage gets rate-limited warnings, and one line when it ends.
//
// It isn't safe for concurrent use.
type outageLog struct {
	log     *slog.Logger
	now     func() time.Time
	limiter *logs.Limiter

	hasWorked bool      // some stream has delivered a freshness proof
	since     time.Time // start of the current interruption, or zero
	hasWarned bool      // the current interruption was logged as a warning
}

func newOutageLog(log *slog.Logger, now func() time.Time) *outageLog {
	return &outageLog{log: log, now: now, limiter: logs.NewLimiter(logs.ErrorInterval, now)}
}

// streamFailure describes a failed change stream.
type streamFailure struct {
	replica string        // empty if unknown
	silence time.Duration // time since the last message from any replica
	cause   string        // why this stream ended
	err     error         // what Cache.Ready reports, including a remedy
}

func (o *outageLog) failed(f streamFailure) {
	if o.since.IsZero() {
		o.since = o.now().Add(-f.silence)
	}
	log := o.log
	if f.replica != "" {
		log = log.With("replica", f.replica)
	}

	if isFailover := o.hasWorked && o.now().Sub(o.since) < failoverGrace; isFailover {
		if o.limiter.Allow("failover") {
			log.Info("reconnecting change stream", "error", f.cause)
		}
		return
	}
	if !o.limiter.Allow("outage") {
		return
	}

	o.hasWarned = true
	if o.hasWorked {
		log.Warn("change stream unavailable, cache is going stale", "error", f.err)
	} else {
		log.Warn("waiting for a change stream from a replica; calls fail until then",
			"error", f.err)
	}
}

// recovered ends the current interruption, if there is one.
func (o *outageLog) recovered() {
	if o.hasWarned {
		o.log.Info("change stream established",
			"unavailable_for", o.now().Sub(o.since).Round(time.Millisecond))
	}
	o.hasWorked = true
	o.hasWarned = false
	o.since = time.Time{}
}
