// Package checkcount counts each check exactly once, labeled by outcome.
//
// A check is a request about one person: a Check call, an item of a stream, batch, explanation or
// comparison, or an id of a segment. It is answered if each of its permissions has a decision. An
// undecodable request counts as one check.
//
// The package inspects requests and responses at the edge of the server, so handlers count nothing,
// and proxied responses are counted like local ones.
package checkcount

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/consentd/consentd/internal/lib/stripes"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// call is the type of RPC that carried a check. Each type has its own series, so that segments with
// millions of ids can't mask an outage of single checks.
type call uint8

const (
	callCheck call = iota
	callBatch
	callSegment
	callExplain
	callCompare
)

var callLabels = [...]string{"check", "batch", "segment", "explain", "compare"}

// callOf returns the call type for an RPC method, or false if the method performs no checks.
func callOf(method string) (_ call, hasChecks bool) {
	switch method {
	case consentv1.PermissionService_Check_FullMethodName,
		consentv1.PermissionService_StreamCheck_FullMethodName:
		return callCheck, true
	case consentv1.PermissionService_BatchCheck_FullMethodName:
		return callBatch, true
	case consentv1.PermissionService_CheckSegment_FullMethodName:
		return callSegment, true
	case consentv1.PermissionService_Explain_FullMethodName:
		return callExplain, true
	case consentv1.PermissionService_Compare_FullMethodName:
		return callCompare, true
	default:
		return 0, false
	}
}

// Counter is the metric consentd_checks_total. It is safe for concurrent use.
type Counter struct {
	direct, forwarded [len(callLabels)]series
}

// New returns a zeroed counter.
func New() *Counter {
	c := new(Counter)
	for i, label := range callLabels {
		c.direct[i].call = label
		c.forwarded[i].call = label
		c.forwarded[i].isForwarded = true
	}

	// Most series are created on first use, because a fleet would export mostly zeros. The common
	// reasons for single checks start at 0, so that rate() sees their first increase.
	for _, usual := range []consentv1.ErrorReason{
		consentv1.ErrorReason_STALE, consentv1.ErrorReason_NOT_READY,
		consentv1.ErrorReason_OVERLOADED, consentv1.ErrorReason_DEADLINE_EXCEEDED,
		consentv1.ErrorReason_UNKNOWN_PERMISSION,
	} {
		c.direct[callCheck].addUnanswered(usual.String(), 0)
	}
	return c
}

// seriesOf returns the series of a call, or nil if its method has no checks.
func (c *Counter) seriesOf(ctx context.Context, method string) *series {
	kind, hasChecks := callOf(method)
	switch {
	case !hasChecks:
		return nil
	case metadata.ValueFromIncomingContext(ctx, sidecarHeader) != nil:
		return &c.forwarded[kind]
	default:
		return &c.direct[kind]
	}
}

// seriesOfUnary is like seriesOf, but skips the costly header lookup for a check without a
// consistency requirement. Such a check didn't come from a sidecar, since sidecars always set one.
func (c *Counter) seriesOfUnary(ctx context.Context, method string, request any) *series {
	if q, isCheck := request.(*wire.Question); isCheck && q.Consistency == nil {
		return &c.direct[callCheck]
	}
	return c.seriesOf(ctx, method)
}

// Unary counts the checks in a completed unary call. request is nil if the call was rejected before
// decoding. Counting an answered check doesn't allocate or lock.
func (c *Counter) Unary(ctx context.Context, method string, request, response any, err error) {
	s := c.seriesOfUnary(ctx, method, request)
	if s == nil {
		return
	}

	// Count the checks as unanswered if the call was canceled or timed out, because the client
	// won't get the response.
	if err == nil {
		err = ctx.Err()
	}

	asked := max(1, checksIn(request))
	if err != nil {
		s.addUnanswered(reasonOfError(err), asked)
		return
	}
	s.addAnswered(asked - s.addFailuresIn(response))
}

// Rejected counts a request that never reached the interceptor, or a stream message that never
// reached the handler. err comes from the transport or the decoder.
func (c *Counter) Rejected(ctx context.Context, method string, err error) {
	if s := c.seriesOf(ctx, method); s != nil {
		s.addUnanswered(rpcerror.UnreadableLabel(err), 1)
	}
}

// RejectedVisitor counts a forward-auth check without a usable id. reason must be a constant.
func (c *Counter) RejectedVisitor(reason string) { c.direct[callCheck].addUnanswered(reason, 1) }

var checksDesc = prometheus.NewDesc("consentd_checks_total",
	"Total number of checks, each for one person. The outcome is answered, failed (consentd was "+
		"unavailable or timed out) or rejected (client error). Unanswered checks have a reason "+
		"label. A forwarded check is also counted by its sidecar.",
	[]string{"call", "forwarded", "outcome", "reason"}, nil)

// Describe implements prometheus.Collector.
func (c *Counter) Describe(descs chan<- *prometheus.Desc) { descs <- checksDesc }

// Collect implements prometheus.Collector.
func (c *Counter) Collect(metrics chan<- prometheus.Metric) {
	for i := range callLabels {
		c.direct[i].collect(metrics, call(i) == callCheck)
		c.forwarded[i].collect(metrics, false)
	}
}

const (
	stripeBits = 4
	cacheLine  = 64
)

// stripedCount is a counter that is striped to avoid contention between CPUs.
type stripedCount [1 << stripeBits]struct {
	n atomic.Int64
	_ [cacheLine - 8]byte
}

func (c *stripedCount) add(n int) { c[stripes.Own(stripeBits)].n.Add(int64(n)) }

func (c *stripedCount) sum() (sum int64) {
	for i := range c {
		sum += c[i].n.Load()
	}
	return sum
}

// series holds the counts for one kind of call.
type series struct {
	call        string
	isForwarded bool
	unanswered  sync.Map // maps a reason to its *stripedCount

	_        [cacheLine]byte
	answered stripedCount
}

func (s *series) addAnswered(checks int) {
	if checks > 0 {
		s.answered.add(checks)
	}
}

func (s *series) addUnanswered(reason string, checks int) {
	count, found := s.unanswered.Load(reason)
	if !found {
		count, _ = s.unanswered.LoadOrStore(reason, new(stripedCount))
	}
	count.(*stripedCount).add(checks) //nolint:errcheck // the only type in the map
}

// collect emits the samples. A zero count of answered checks is omitted unless withZero is set.
func (s *series) collect(metrics chan<- prometheus.Metric, withZero bool) {
	send := func(n int64, outcome, reason string) {
		metrics <- prometheus.MustNewConstMetric(checksDesc, prometheus.CounterValue, float64(n),
			s.call, strconv.FormatBool(s.isForwarded), outcome, reason)
	}

	if n := s.answered.sum(); n > 0 || withZero {
		send(n, "answered", "")
	}
	for key, count := range s.unanswered.Range {
		//nolint:errcheck // only this type is stored
		reason := key.(string)
		//nolint:errcheck // only this type is stored
		send(count.(*stripedCount).sum(), outcomeOf(reason), reason)
	}
}

// sidecarHeader marks checks that a sidecar has already counted. Older sidecars neither count
// checks nor send the header, so the replica counts their checks as direct.
const sidecarHeader = "consentd-sidecar"

// Forwarding wraps a sidecar's upstream connection, so that replicas count its checks as forwarded.
func Forwarding(conn grpc.ClientConnInterface) grpc.ClientConnInterface { return forwarding{conn} }

type forwarding struct{ conn grpc.ClientConnInterface }

func (f forwarding) Invoke(
	ctx context.Context, method string, request, response any, options ...grpc.CallOption,
) error {
	ctx = metadata.AppendToOutgoingContext(ctx, sidecarHeader, "1")
	return f.conn.Invoke(ctx, method, request, response, options...)
}

func (f forwarding) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	ctx = metadata.AppendToOutgoingContext(ctx, sidecarHeader, "1")
	return f.conn.NewStream(ctx, desc, method, options...)
}
