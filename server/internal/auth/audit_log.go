package auth

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/lib/logs"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

const (
	readPeriod = time.Minute
	// maxLoggedPeople limits the people logged individually per caller and readPeriod. Callers that
	// read more are bulk jobs.
	maxLoggedPeople = 100
)

// AuditLog logs who changes the cluster or a policy, and who reads whose record. It is safe for
// concurrent use.
//
// It logs each person once per caller and readPeriod. Reads beyond maxLoggedPeople are only
// counted, because lists have millions of rows. Trade-off: an individual read can't be traced
// during a bulk job. If the log is full, reads that must be logged are rejected. All entries are
// logged regardless of the log level.
type AuditLog struct {
	log     *slog.Logger
	mutex   sync.Mutex
	callers map[string]*callerReads
}

// callerReads tracks one caller's reads during a readPeriod.
type callerReads struct {
	logged        map[event.Pseudonym]struct{}
	unloggedReads int         // reads not logged individually
	end           *time.Timer // fires at the end of the period
	// ended is set if the readPeriod is over, but logging unloggedReads has failed so far.
	ended bool
}

// NewAuditLog returns an audit log that writes to a logger. Close it after use.
func NewAuditLog(log *slog.Logger) *AuditLog {
	return &AuditLog{log: log, callers: map[string]*callerReads{}}
}

// Operation logs a successful call that changed the cluster or a policy, and ignores other calls.
// request and response are nil for streaming calls.
func (l *AuditLog) Operation(ctx context.Context, method string, request, response any) {
	if !methodAccess[method].logged {
		return
	}
	if dryRun, ok := request.(interface{ GetValidateOnly() bool }); ok && dryRun.GetValidateOnly() {
		return
	}

	attributes := []any{"method", method, "caller", backend.CallerOf(ctx)}
	if member, ok := request.(interface{ GetId() string }); ok && member.GetId() != "" {
		attributes = append(attributes, "replica", member.GetId())
	}
	if tenant, hasTenant := tenantOf(request); hasTenant {
		attributes = append(attributes, "tenant", cmp.Or(tenant, convert.DefaultTenant))
	}

	switch response := response.(type) {
	case *consentv1.PutPolicyResponse:
		attributes = append(attributes,
			"version", response.GetPolicy().GetVersion(), "changed", response.GetChanged())
	case *consentv1.SetMaxStalenessResponse:
		attributes = append(attributes,
			"max_staleness", response.GetMaxStaleness().AsDuration().String())
	}

	// The change has been made, so a full log can't fail the call.
	_ = logs.Always(l.log, "administrative call", attributes...)
}

// Read logs a read, unless it was already logged in this period. If Read fails, the record must not
// be read.
func (l *AuditLog) Read(caller, tenant string, subject event.Pseudonym) error {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	reads, err := l.periodOf(caller)
	if err != nil {
		return err
	}
	if _, known := reads.logged[subject]; known {
		return nil
	}
	if len(reads.logged) == maxLoggedPeople {
		reads.unloggedReads++
		return nil
	}

	err = logs.Always(l.log, "read a person's record",
		"caller", caller, "tenant", tenant, "pseudonym", subject.String())
	if err != nil {
		return rpcerror.ErrUnlogged
	}
	reads.logged[subject] = struct{}{}
	return nil
}

// periodOf returns the caller's current period, starting one if needed. It fails if the previous
// period's summary can't be logged. l.mutex must be held.
func (l *AuditLog) periodOf(caller string) (*callerReads, error) {
	if reads := l.callers[caller]; reads != nil {
		if !reads.ended {
			return reads, nil
		}
		if err := l.finish(caller); err != nil {
			return nil, err
		}
	}

	reads := &callerReads{logged: map[event.Pseudonym]struct{}{}}
	reads.end = time.AfterFunc(readPeriod, func() {
		l.mutex.Lock()
		defer l.mutex.Unlock()
		_ = l.finish(caller) // on failure, l.finish schedules a retry
	})
	l.callers[caller] = reads
	return reads, nil
}

// finish ends a caller's current readPeriod, and logs how many of its reads weren't logged
// individually. If logging fails, it is retried later, and the caller's reads are rejected until
// then. l.mutex must be held.
func (l *AuditLog) finish(caller string) error {
	reads := l.callers[caller]
	if reads == nil {
		return nil
	}

	if reads.unloggedReads > 0 {
		err := logs.Always(l.log, "read the records of further people",
			"caller", caller, "reads", reads.unloggedReads)
		if err != nil {
			reads.ended = true
			reads.end.Reset(readPeriod)
			return rpcerror.ErrUnlogged
		}
	}

	reads.end.Stop()
	delete(l.callers, caller)
	return nil
}

// Close logs each caller's pending count of reads that weren't logged individually.
func (l *AuditLog) Close() {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	for caller, reads := range l.callers {
		_ = l.finish(caller) // shutting down, so no retry
		reads.end.Stop()
	}
	clear(l.callers)
}
