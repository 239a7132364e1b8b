package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// importingServer is a fake import server with fault injection. It numbers messages from 1, across
// all streams.
type importingServer struct {
	consentv1.UnimplementedRecordServiceServer
	fail   func(message int) error                                  // may be nil; io.EOF ends the stream
	change func(message int, reply *consentv1.ImportEventsResponse) // optional; edits responses
	end    error                                                    // returned after the last response

	mu       sync.Mutex
	messages int
	written  []uint64 // row numbers in order of first arrival
}

const importNumber = 42

func (*importingServer) BeginImport(
	context.Context, *consentv1.BeginImportRequest,
) (*consentv1.BeginImportResponse, error) {
	return &consentv1.BeginImportResponse{Number: importNumber}, nil
}

func (s *importingServer) ImportEvents(stream consentv1.RecordService_ImportEventsServer) error {
	first, err := stream.Recv()
	if o := first.GetImport(); err != nil || !o.GetValidateOnly() && o.GetNumber() != importNumber {
		return fmt.Errorf("unexpected first message %v: %w", first, err)
	}
	for {
		message, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return s.end
		}
		if err != nil {
			return err
		}
		reply, err := s.write(message.GetRows().GetRows())
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = stream.Send(reply)
		}
		if err != nil {
			return err
		}
	}
}

func (s *importingServer) write(
	rows []*consentv1.ImportRow,
) (*consentv1.ImportEventsResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.messages++
	if s.fail != nil {
		if err := s.fail(s.messages); err != nil {
			return nil, err
		}
	}
	reply := &consentv1.ImportEventsResponse{Revision: consent.Revision{Epoch: 1, Index: 7}.String()}
	for _, row := range rows {
		effect := consentv1.Effect_EFFECT_UNCHANGED
		if !slices.Contains(s.written, row.GetRow()) {
			s.written = append(s.written, row.GetRow())
			effect = consentv1.Effect_EFFECT_APPLIED
		}
		reply.Results = append(reply.Results, &consentv1.ImportRowResult{
			Row: row.GetRow(), Effects: []consentv1.Effect{effect},
		})
		reply.AcknowledgedRow = row.GetRow()
	}
	if s.change != nil {
		s.change(s.messages, reply)
	}
	return reply, nil
}

// importFrom runs test in a synctest bubble, with a client connected to s.
func importFrom(t *testing.T, s *importingServer, test func(*testing.T, *Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		test(t, dial(t, oneAddress, fakeMemoryServer(t, func(g *grpc.Server) {
			consentv1.RegisterRecordServiceServer(g, s)
		})))
	})
}

// withdrawals yields n unnumbered withdrawal rows, followed by err if it is non-nil.
func withdrawals(n int, err error) iter.Seq2[*consentv1.ImportRow, error] {
	return func(yield func(*consentv1.ImportRow, error) bool) {
		for i := range n {
			event := &consentv1.Event{
				Subject: fmt.Sprint("customer-", i), Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
			}
			if !yield(&consentv1.ImportRow{Events: []*consentv1.Event{event}}, nil) {
				return
			}
		}
		if err != nil {
			yield(nil, err)
		}
	}
}

// importAll runs an import and returns the acknowledged row numbers and any error.
func importAll(
	ctx context.Context, c *Client, rows iter.Seq2[*consentv1.ImportRow, error], o ImportOptions,
) (numbers []uint64, err error) {
	for reply, err := range c.Import(ctx, rows, o) {
		if err != nil {
			return numbers, err
		}
		for _, result := range reply.GetResults() {
			numbers = append(numbers, result.GetRow())
		}
	}
	return numbers, nil
}

func numbersTo(n int) (numbers []uint64) {
	for i := range n {
		numbers = append(numbers, uint64(i+1))
	}
	return numbers
}

// TestImportSurvivesFailures injects several kinds of transient failure. Every row must be written
// and get exactly one result.
func TestImportSurvivesFailures(t *testing.T) {
	const rows = 7*importRows + 3
	notReady := statusWithReason(t, codes.Unavailable, "NOT_READY")
	tests := []struct {
		name   string
		server importingServer
	}{
		{"none", importingServer{}},
		{"each third message", importingServer{fail: func(message int) error {
			if message%3 == 1 {
				return notReady
			}
			return nil
		}}},
		{"a broken connection", importingServer{fail: func(message int) error {
			if message == 5 {
				return status.Error(codes.Unavailable, "the connection broke")
			}
			return nil
		}}},
		{"an early end", importingServer{fail: func(message int) error {
			if message == 4 {
				return io.EOF // ends the stream without an error
			}
			return nil
		}}},
		{"a row that isn't written yet", importingServer{
			change: func(message int, reply *consentv1.ImportEventsResponse) {
				if message == 2 {
					reply.Results[5].Status = status.Convert(notReady).Proto()
				}
			},
		}},
	}
	for i := range tests {
		tt := &tests[i]
		t.Run(tt.name, func(t *testing.T) {
			importFrom(t, &tt.server, func(t *testing.T, c *Client) {
				t.Helper()
				numbers, err := importAll(t.Context(), c, withdrawals(rows, nil), ImportOptions{})
				if err != nil || !slices.Equal(numbers, numbersTo(rows)) {
					t.Errorf("Import() = %d results, %v, want %d results in order",
						len(numbers), err, rows)
				}
				if !slices.Equal(tt.server.written, numbersTo(rows)) {
					t.Errorf("server wrote %d rows, want %d in order", len(tt.server.written), rows)
				}
				if got := c.session.revision(); got.Index != 7 {
					t.Errorf("session revision after Import = %v, want index 7", got)
				}
			})
		})
	}
}

// TestImportEndsEarly checks how the error from a failed import reports the unacknowledged rows.
func TestImportEndsEarly(t *testing.T) {
	refused := statusWithReason(t, codes.NotFound, "UNKNOWN_TENANT")
	third := func(err error) func(int) error {
		return func(message int) error {
			if message >= 3 {
				return err
			}
			return nil
		}
	}
	errRead := errors.New("the disk is gone")
	tests := []struct {
		name         string
		server       importingServer
		readErr      error
		want         error
		acknowledged uint64
		unknown      bool
	}{
		{"refused", importingServer{fail: third(refused)}, nil, consent.ErrUnknownTenant,
			2 * importRows, false},
		{"broken for good", importingServer{
			fail: third(status.Error(codes.Unavailable, "the connection broke")),
		}, nil, ErrUnreachable, 2 * importRows, true},
		{"never ready", importingServer{
			fail: third(statusWithReason(t, codes.Unavailable, "NOT_READY")),
		}, nil, consent.ErrNotReady, 2 * importRows, false},
		{"refused at the end", importingServer{
			end: statusWithReason(t, codes.ResourceExhausted, "STORAGE_FULL"),
		}, nil, consent.ErrStorageFull, 4 * importRows, false},
		{"a reply to other rows", importingServer{
			change: func(_ int, reply *consentv1.ImportEventsResponse) {
				reply.Results = reply.Results[1:]
			},
		}, nil, ErrInternal, 0, true},
		{"unreadable rows", importingServer{}, errRead, errRead, 4 * importRows, false},
	}
	for i := range tests {
		tt := &tests[i]
		t.Run(tt.name, func(t *testing.T) {
			importFrom(t, &tt.server, func(t *testing.T, c *Client) {
				t.Helper()
				rows := withdrawals(4*importRows, tt.readErr)
				numbers, err := importAll(t.Context(), c, rows, ImportOptions{})
				if !errors.Is(err, tt.want) || len(numbers) != int(tt.acknowledged) {
					t.Fatalf("Import() = %d results, %v, want %d, %v",
						len(numbers), err, tt.acknowledged, tt.want)
				}
				if errors.Is(err, consent.ErrOutcomeUnknown) != tt.unknown {
					t.Errorf("errors.Is(err, ErrOutcomeUnknown) = %v, want %v",
						!tt.unknown, tt.unknown)
				}
				var ended *ImportError
				if errors.As(err, &ended) == (tt.readErr != nil) ||
					ended != nil &&
						(ended.Acknowledged != tt.acknowledged || ended.Number != importNumber) {
					t.Errorf("Import() error = %#v, want the plain read error or an *ImportError "+
						"for import %d with %d acknowledged rows",
						err, importNumber, tt.acknowledged)
				}
			})
		})
	}
}

// TestImportStops checks that an import stops when the caller breaks out of the loop, cancels the
// context or closes the client.
func TestImportStops(t *testing.T) {
	importFrom(t, &importingServer{}, func(t *testing.T, c *Client) {
		t.Helper()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for range c.Import(ctx, withdrawals(9*importRows, nil), ImportOptions{}) {
			break
		}
		endless := func(yield func(*consentv1.ImportRow, error) bool) {
			for yield(&consentv1.ImportRow{}, nil) {
			}
		}
		var err error
		for _, err = range c.Import(ctx, endless, ImportOptions{ValidateOnly: true}) {
			cancel()
		}
		if !errors.Is(err, context.Canceled) || errors.Is(err, consent.ErrOutcomeUnknown) {
			t.Errorf("canceled dry-run Import() = %v, want context.Canceled and not "+
				"ErrOutcomeUnknown", err)
		}
		for _, err = range c.Import(t.Context(), endless, ImportOptions{}) {
			c.Close()
		}
		if !errors.Is(err, ErrClosed) || !errors.Is(err, consent.ErrOutcomeUnknown) {
			t.Errorf("Import() interrupted by Close = %v, want ErrClosed and ErrOutcomeUnknown",
				err)
		}
	})
}

// TestImportWithLockedThread has callers like those of a database driver that uses cgo.
func TestImportWithLockedThread(t *testing.T) {
	const count = 7 * importRows
	locking := func(yield func(*consentv1.ImportRow, error) bool) {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		withdrawals(count, nil)(yield)
	}

	for name, rows := range map[string]iter.Seq2[*consentv1.ImportRow, error]{
		"caller": withdrawals(count, nil), "iterator": locking,
	} {
		t.Run(name, func(t *testing.T) {
			importFrom(t, &importingServer{}, func(t *testing.T, c *Client) {
				t.Helper()
				if name == "caller" {
					runtime.LockOSThread()
					defer runtime.UnlockOSThread()
				}
				numbers, err := importAll(t.Context(), c, rows, ImportOptions{})
				if err != nil || len(numbers) != count {
					t.Errorf("Import() = %d results, %v, want %d", len(numbers), err, count)
				}
			})
		})
	}
}

func TestImportPassesPanicToCaller(t *testing.T) {
	importFrom(t, &importingServer{}, func(t *testing.T, c *Client) {
		t.Helper()
		defer func() {
			if got := recover(); got != "broken row" {
				t.Errorf("recover() = %v, want the iterator's panic", got)
			}
		}()
		_, _ = importAll(t.Context(), c, func(yield func(*consentv1.ImportRow, error) bool) {
			withdrawals(2*importRows, nil)(yield)
			panic("broken row")
		}, ImportOptions{})
	})
}

// TestImportOutlastsBlockedIterator blocks for longer than the write timeout, while the stream
// breaks.
func TestImportOutlastsBlockedIterator(t *testing.T) {
	server := &importingServer{fail: func(message int) error {
		if message == 1 {
			return status.Error(codes.Unavailable, "the connection broke")
		}
		return nil
	}}
	importFrom(t, server, func(t *testing.T, c *Client) {
		t.Helper()
		rows := func(yield func(*consentv1.ImportRow, error) bool) {
			for i := 0; i < 3*importRows && yield(&consentv1.ImportRow{}, nil); i++ {
				if i == 2*importRows {
					time.Sleep(c.o.writeTimeout + time.Second)
				}
			}
		}
		numbers, err := importAll(t.Context(), c, rows, ImportOptions{})
		if err != nil || !slices.Equal(numbers, numbersTo(3*importRows)) {
			t.Errorf("Import() = %d results, %v, want %d", len(numbers), err, 3*importRows)
		}
	})
}
