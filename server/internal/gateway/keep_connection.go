package gateway

import (
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// keepConnectionKey is the metadata key that marks an UNAVAILABLE error of a healthy server.
//
// Clients reconnect after any other UNAVAILABLE, so that a load balancer can choose another server.
// The reason alone doesn't tell them enough: a healthy and a stale sidecar both send NOT_WRITTEN.
// Marking the unready servers instead would strand clients on releases that mark nothing.
const keepConnectionKey = "keep_connection"

// markIfHealthy adds keepConnectionKey to a status if a load balancer would keep this server.
func (c *call) markIfHealthy(s *status.Status) *status.Status {
	// A ready server sends STALE if it lacks the caller's revision, which another server may have.
	isStale := rpcerror.Reason(s) == consentv1.ErrorReason_STALE.String()
	if s.Code() != codes.Unavailable || isStale {
		return s
	}
	if !c.services.IsServing(c.ctx) || c.services.IsStopping() {
		return s
	}

	marked := s.Proto()
	for _, detail := range marked.GetDetails() {
		info := new(errdetails.ErrorInfo)
		if detail.UnmarshalTo(info) != nil {
			continue
		}

		if info.Metadata == nil {
			info.Metadata = map[string]string{}
		}
		info.Metadata[keepConnectionKey] = "true"
		_ = detail.MarshalFrom(info) // a decoded message can be encoded again
	}
	return status.FromProto(marked)
}

// fail writes the error response of a call.
func (c *call) fail(err error) {
	writeStatus(c.w, httpStatus(err), c.markIfHealthy(rpcerror.Status(err)))
}
