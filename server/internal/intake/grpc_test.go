package intake

import (
	"bytes"
	"context"
	"io"
	"net"
	"runtime"
	"slices"
	"syscall"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/peer"
)

const preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

// frame returns an HTTP/2 frame. Its payload would be misread as HEADERS frames if it weren't
// skipped.
func frame(kind, flags byte, length int) []byte {
	header := []byte{byte(length >> 16), byte(length >> 8), byte(length), kind, flags, 0, 0, 0, 1}
	return append(header, bytes.Repeat([]byte{headersFrame}, length)...)
}

// FuzzFrameScanner builds a frame from each byte of the input, and reads the frames in pieces.
func FuzzFrameScanner(f *testing.F) {
	for _, pieceBytes := range []uint16{0, 4, 8, 23, 1 << 15} {
		f.Add([]byte{4, 1, 0, 1, 10, 11, 16, 20, 251, 250, 9, 3, 1}, pieceBytes)
	}
	f.Fuzz(func(t *testing.T, frames []byte, pieceBytes uint16) {
		input := []byte(preface)
		var want int64
		for _, b := range frames[:min(len(frames), 32)] {
			kind, size := b%10, int(b/10)
			flags := byte(size % 4)
			input = append(input, frame(kind, flags, size*size*size*5)...)
			if kind == headersFrame {
				want += grpcHeadersCost
			} else if kind == dataFrame && flags%2 == 1 {
				want += grpcRequestCost
			}
		}

		scanner := newFrameScanner()
		var got int64
		for piece := range slices.Chunk(input, int(pieceBytes)+1) {
			got += scanner.costOf(piece)
		}
		if got != want {
			t.Errorf("costOf() = %d in total, want %d", got, want)
		}

		scanner.costOf(frames) // malformed input must not cause a panic
	})
}

// connRig is a TCP connection whose server side has been through pacedCredentials.
type connRig struct {
	scheduler *countingScheduler
	creds     *pacedCredentials
	client    net.Conn
	server    net.Conn
}

func newConnRig(t *testing.T) *connRig {
	t.Helper()
	r := &connRig{scheduler: new(countingScheduler)}
	r.creds = &pacedCredentials{
		TransportCredentials: insecure.NewCredentials(), queue: NewQueue(r.scheduler),
	}

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	if r.client, err = net.Dial("tcp", listener.Addr().String()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.client.Close() })

	raw, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { raw.Close() })
	if r.server, _, err = r.creds.ServerHandshake(raw); err != nil {
		t.Fatal(err)
	}

	r.transfer(t, []byte(preface))
	return r
}

// transfer sends data, and reads it on the server.
func (r *connRig) transfer(t *testing.T, data []byte) {
	t.Helper()
	if _, err := r.client.Write(data); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(r.server, make([]byte, len(data))); err != nil {
		t.Fatal(err)
	}
}

// context returns the context of a call on the connection.
func (r *connRig) context(t *testing.T) context.Context {
	t.Helper()
	return peer.NewContext(t.Context(), &peer.Peer{LocalAddr: r.server.LocalAddr()})
}

// intercept passes a call on the connection through the interceptor.
func (r *connRig) intercept(t *testing.T, method string) {
	t.Helper()
	next := func(context.Context, any, *grpc.UnaryServerInfo, grpc.UnaryHandler) (any, error) {
		return method, nil
	}
	info := &grpc.UnaryServerInfo{FullMethod: method}
	if got, err := r.creds.noteCalls(next)(r.context(t), nil, info, nil); got != method {
		t.Fatalf("interceptor returned %v, %v, want the next interceptor's response", got, err)
	}
}

func TestConnectionPaysForCallsBeforeItsNextRead(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	r := newConnRig(t)
	r.intercept(t, checkMethod)
	call, message := frame(headersFrame, 0, 3), frame(dataFrame, 0, 5)

	for _, step := range []struct {
		name       string
		data       []byte
		wantRounds int64
	}{
		{"stream messages", bytes.Repeat(message, 2*roundCredit), 0},
		{"the first call", call, 0},
		{"the read after it", message, 1},
		{"the rest of the round", bytes.Repeat(call, roundCredit-1), 1},
		{"more stream messages", bytes.Repeat(message, 2*roundCredit), 1},
		{"one call too many", call, 1},
		{"the read after the excess", message, 2},
	} {
		r.transfer(t, step.data)
		if got := r.scheduler.rounds.Load(); got != step.wantRounds {
			t.Fatalf("rounds after %s = %d, want %d", step.name, got, step.wantRounds)
		}
	}
}

func TestTurnsFavorWritersAndCanceledCalls(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const write = consentv1.RecordService_WriteEvents_FullMethodName
	canceled := frame(headersFrame, 0, 3)
	complete := slices.Concat(canceled, frame(dataFrame, endStreamFlag, 5))

	for _, test := range []struct {
		name       string
		methods    []string
		call       []byte
		wantRounds int64
	}{
		{"checks", []string{checkMethod}, complete, 8},
		{"checks without requests", []string{checkMethod}, canceled, 2},
		{"checks and writes", []string{write, checkMethod}, complete, 2},
		{"only writes", []string{write}, complete, 0},
	} {
		r := newConnRig(t)
		for _, method := range test.methods {
			r.intercept(t, method)
		}
		for range 2 * roundCredit {
			r.transfer(t, test.call)
		}

		if got := r.scheduler.rounds.Load(); got != test.wantRounds {
			t.Errorf("%s: rounds = %d, want %d", test.name, got, test.wantRounds)
		}
	}
}

func TestClosedConnectionIsForgotten(t *testing.T) {
	r := newConnRig(t)
	if r.creds.connOf(r.context(t)) == nil {
		t.Fatal("connOf(open connection) = nil, want the connection")
	}

	r.server.Close()
	if r.creds.connOf(r.context(t)) != nil {
		t.Error("connOf(closed connection) isn't nil")
	}
	r.intercept(t, checkMethod) // a call may outlive its connection
}

// unhashableAddr can't be a map key.
type unhashableAddr struct {
	net.Addr
	_ []byte
}

func TestOtherAddressesAreIgnored(t *testing.T) {
	ctx := peer.NewContext(t.Context(), &peer.Peer{LocalAddr: unhashableAddr{}})
	if newConnRig(t).creds.connOf(ctx) != nil {
		t.Error("connOf(custom address) isn't nil")
	}
}

func TestSocketStaysAccessible(t *testing.T) {
	socket, ok := newConnRig(t).server.(syscall.Conn)
	if !ok {
		t.Fatal("the connection doesn't implement syscall.Conn")
	}
	if _, err := socket.SyscallConn(); err != nil {
		t.Errorf("SyscallConn() = %v, want nil", err)
	}
}
