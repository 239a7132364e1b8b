package client

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/status"
)

// lossGuard keeps checks from the fallbacks of a target that has reported lost writes. A sidecar
// may be the only server that knows of the loss, and its replicas would answer without the lost
// opt-outs. The guard lasts until that target answers a check, so that a pause or a restart of the
// sidecar doesn't end it. Writes fail over as usual.
type lossGuard struct {
	report atomic.Pointer[lossReport] // nil if checks may use every target
}

// lossReport is a target's consent.ErrLostWrites.
type lossReport struct {
	order int // as in replica
	err   error
}

// note records the result of a check at r, which may be nil.
func (g *lossGuard) note(r *replica, err error) {
	report := g.report.Load()
	switch {
	case r == nil, report.bars(r):
	case err == nil && report != nil:
		g.report.CompareAndSwap(report, nil)
	case err != nil && errors.Is(err, consent.ErrLostWrites):
		g.report.Store(&lossReport{order: r.order, err: status.Convert(err).Err()})
	}
}

// bars reports whether r is a fallback of the target that has reported the loss. Either may be nil.
func (l *lossReport) bars(r *replica) bool { return l != nil && r != nil && r.order > l.order }

// permitted returns the servers that may get a call of the given gRPC method. If there are none, it
// returns the loss.
func (g *lossGuard) permitted(servers []*replica, method string) ([]*replica, error) {
	report := g.report.Load()
	checks := consentv1.PermissionService_ServiceDesc.ServiceName
	if report == nil || !strings.Contains(method, checks) {
		return servers, nil
	}

	if servers = slices.DeleteFunc(slices.Clone(servers), report.bars); len(servers) == 0 {
		return nil, report.err
	}
	return servers, nil
}

// noteLoss is lossGuard.note for a call with a route. It also ends a shared stream that was opened
// at a fallback before the report.
func (p *streamPool) noteLoss(r *replica, err error) {
	p.loss.note(r, err)
	if s := p.current.Load(); s != nil && p.loss.report.Load().bars(s.replica) {
		p.leave(s.replica)
	}
}
