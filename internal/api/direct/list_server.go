package direct

import (
	"context"
	"io"
	"net"

	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
)

// statusOK precedes the answers to a list.
var statusOK = new(statuspb.Status)

// serveLists answers lists, until the connection fails or the context of its gRPC stream ends.
func (s *Server) serveLists(ctx context.Context, socket net.Conn) {
	conn := newConn(ctx, socket, maxListMessageBytes)
	defer conn.close()

	for {
		if err := s.serveList(ctx, conn); err != nil {
			return
		}
	}
}

// serveList answers the next list. It returns an error only if the connection is unusable.
func (s *Server) serveList(ctx context.Context, conn *Conn) error {
	// Read the whole request first, so that a rejected call leaves nothing on the connection.
	var request [3][]byte
	if err := conn.readMessages(request[:]); err != nil {
		return err
	}
	var timeout durationpb.Duration
	if err := proto.Unmarshal(request[0], &timeout); err != nil {
		return err
	}

	callCtx, cancel := context.WithTimeout(ctx, timeout.AsDuration())
	defer cancel()
	stream := &listStream{
		serverStream: serverStream{conn: conn, ctx: callCtx},
		codec:        s.ListCodec,
		unread:       request[1:],
	}
	err := s.CallList(stream)

	switch {
	case stream.hasResponded:
		return err
	case ctx.Err() != nil:
		// The client would treat a cancellation as final, but retries if the connection closes.
		return ctx.Err()
	case err == nil:
		return ErrUnanswered
	default:
		return conn.SendMsg(status.Convert(err).Proto())
	}
}

// listStream is the grpc.ServerStream of one list.
type listStream struct {
	serverStream
	codec        encoding.CodecV2
	unread       [][]byte // the request's remaining messages
	hasResponded bool
}

func (s *listStream) RecvMsg(message any) error {
	if len(s.unread) == 0 {
		return io.EOF
	}

	encoded := s.unread[0]
	s.unread = s.unread[1:]
	return statusOf(s.codec.Unmarshal(mem.BufferSlice{mem.SliceBuffer(encoded)}, message))
}

func (s *listStream) SendMsg(message any) error {
	if err := s.ctx.Err(); err != nil {
		return status.FromContextError(err).Err()
	}

	s.hasResponded = true
	return statusOf(s.conn.SendMsg(statusOK, message))
}
