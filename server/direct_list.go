package server

import (
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/telemetry"
	middleware "github.com/grpc-ecosystem/go-grpc-middleware/v2"
	"google.golang.org/grpc"
)

var directListInfo = &grpc.StreamServerInfo{
	FullMethod:     consentv1.PermissionService_CheckSegment_FullMethodName,
	IsClientStream: true,
	IsServerStream: true,
}

// callList runs CheckSegment for a list on a direct connection. The list passes the same stages as
// over gRPC: the stats handler, the decoding limits and the interceptor.
func (l *localServices) callList(stream grpc.ServerStream) error {
	name := directListInfo.FullMethod
	ctx, reportEnd := telemetry.ReportCall(stream.Context(), l.server.shared.StatsHandler, name)
	traced := &middleware.WrappedServerStream{ServerStream: stream, WrappedContext: ctx}

	method := l.server.methods[name]
	intercept := l.server.limiter.LimitStreams(l.interceptor.directList)
	err := intercept(method.service, traced, directListInfo, method.stream)
	reportEnd(err)
	return err
}
