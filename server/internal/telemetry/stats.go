package telemetry

import (
	"context"
	"time"

	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/stats"
)

// ReportCall reports a call to a stats handler as the gRPC server does, but without per-message
// events. It returns the handler's context and a function to call on completion. The handler may be
// nil.
func ReportCall(
	ctx context.Context, handler stats.Handler, method string,
) (_ context.Context, reportEnd func(error)) {
	if handler == nil {
		return ctx, func(error) {}
	}

	md, _ := metadata.FromIncomingContext(ctx)
	from, _ := peer.FromContext(ctx)
	tagged := handler.TagRPC(ctx, &stats.RPCTagInfo{FullMethodName: method})
	handler.HandleRPC(tagged, &stats.InHeader{
		FullMethod: method,
		Header:     md,
		RemoteAddr: from.Addr,
		LocalAddr:  from.LocalAddr,
	})

	began := time.Now()
	handler.HandleRPC(tagged, &stats.Begin{BeginTime: began})
	return tagged, func(err error) {
		if err != nil {
			err = rpcerror.Status(err).Err()
		}
		handler.HandleRPC(tagged, &stats.End{BeginTime: began, EndTime: time.Now(), Error: err})
	}
}
