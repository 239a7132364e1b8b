package direct

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/proto/wire"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// echoServer responds to a list with its second message. If the first one is "reject", the call
// fails before the second one is read.
var echoServer = &Server{ListCodec: wire.NewCodec(), CallList: func(s grpc.ServerStream) error {
	var message wrapperspb.StringValue
	if err := s.RecvMsg(&message); err != nil || message.GetValue() == "reject" {
		return status.Error(codes.PermissionDenied, "rejected")
	}
	if err := s.RecvMsg(&message); err != nil {
		return err
	}
	return s.SendMsg(&message)
}}

// pipedLists returns a pool with one idle connection, whose other end is passed to serve.
func pipedLists(ctx context.Context, serve func(context.Context, net.Conn)) *Lists {
	l := &Lists{spawn: func(f func()) { go f() }, dial: func() (*Conn, error) {
		client, server := net.Pipe()
		go serve(ctx, server)
		return newConn(ctx, client, maxResponseBytes), nil
	}}
	l.take()
	synctest.Wait()
	return l
}

func echo(ctx context.Context, l *Lists, first, second string) (string, error) {
	var response wrapperspb.StringValue
	err := l.Call(ctx, wrapperspb.String(first), wrapperspb.String(second), &response)
	return response.GetValue(), err
}

func TestConnectionOutlivesRejectedList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := pipedLists(t.Context(), echoServer.serveLists)
		for _, ids := range []string{"anna", strings.Repeat("a", MaxListBytes), ""} {
			_, err := echo(t.Context(), l, "reject", "ben")
			if status.Code(err) != codes.PermissionDenied {
				t.Errorf("Call(reject) = %v, want PermissionDenied", err)
			}
			if got, err := echo(t.Context(), l, "accept", ids); got != ids || err != nil {
				t.Errorf("Call() = %.20q, %v, want %.20q", got, err, ids)
			}
		}
	})
}

func TestDeadlineEndsBlockedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := pipedLists(t.Context(), func(context.Context, net.Conn) {})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		_, err := echo(ctx, l, "accept", "anna")
		if status.Code(err) != codes.DeadlineExceeded || l.open != 0 {
			t.Errorf("Call() = %v with %d connections, want DeadlineExceeded and none", err, l.open)
		}
	})
}

func TestFailedDialsAreLimited(t *testing.T) {
	dials := 0
	l := &Lists{spawn: func(f func()) { f() }, dial: func() (*Conn, error) {
		dials++
		return nil, errPreface
	}}
	for range 2 * maxListConns {
		if _, err := echo(t.Context(), l, "accept", "anna"); !errors.Is(err, ErrUnanswered) {
			t.Fatalf("Call() = %v, want %v", err, ErrUnanswered)
		}
	}
	if dials != maxListConns {
		t.Errorf("dials = %d, want %d", dials, maxListConns)
	}
}

// FuzzServeList feeds arbitrary bytes to a connection for lists. Each list that keeps the
// connection open must get a response, and memory use must stay bounded.
func FuzzServeList(f *testing.F) {
	socket := newScriptedSocket()
	message := wrapperspb.String("anna")
	err := newConn(f.Context(), socket, 0).SendMsg(durationpb.New(time.Hour), message, message)
	if err != nil {
		f.Fatal(err)
	}
	valid := socket.written.Bytes()
	f.Add(bytes.Repeat(valid, 3))
	f.Add(valid[:len(valid)-1])
	f.Add(make([]byte, 3*lengthBytes))
	f.Add(binary.BigEndian.AppendUint32(nil, 1<<30))

	f.Fuzz(func(t *testing.T, input []byte) {
		socket := newScriptedSocket(append([]byte{}, input...))
		conn := newConn(t.Context(), socket, maxListMessageBytes)
		for echoServer.serveList(t.Context(), conn) == nil {
			if socket.written.Len() == 0 {
				t.Fatal("serveList() = nil without a response, want an error")
			}
			socket.written.Reset()
		}

		if size := cap(conn.received); size > 6*maxListMessageBytes {
			t.Errorf("receive buffer capacity = %d, want at most 6*maxListMessageBytes", size)
		}
	})
}
