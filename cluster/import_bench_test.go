package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// importEvents is the minimum number of events per import command.
const importEvents = 256

// BenchmarkImport imports grants for new subjects into clusters of one and three replicas. The
// "commands" case writes eight concurrent 256-event commands, as the server does, and the "gRPC"
// case calls the import RPC. Each iteration is one command.
func BenchmarkImport(b *testing.B) {
	for _, size := range []int{1, 3} {
		b.Run(fmt.Sprintf("replicas=%d", size), func(b *testing.B) {
			c := newRealCluster(b, size)
			leader, _ := c.leader()
			b.Run("commands", func(b *testing.B) {
				importCommands(b, leader.Node, b.N)
				b.ReportMetric(float64(b.N)*importEvents/b.Elapsed().Seconds(), "events/s")
			})
			client := consentv1.NewRecordServiceClient(leader.dial())
			b.Run("gRPC", func(b *testing.B) {
				importRows(b, client, b.N*importEvents)
				b.ReportMetric(float64(b.N)*importEvents/b.Elapsed().Seconds(), "events/s")
			})
		})
	}
}

// lastSubject is the number of the last imported subject. No subject is imported twice.
var lastSubject atomic.Int64

// importCommands writes the given number of commands, each with grants for new subjects.
func importCommands(tb testing.TB, n *Node, commands int) {
	tb.Helper()
	const importers = 8
	var all sync.WaitGroup
	var begun atomic.Int64
	for range importers {
		all.Go(func() {
			for begun.Add(1) <= int64(commands) {
				if _, err := n.Write(
					context.Background(), newSubjectGrants(tb, importEvents),
				); err != nil {
					tb.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
	if tb.Failed() {
		tb.FailNow()
	}
}

// newSubjectGrants returns a write with grants for new subjects.
func newSubjectGrants(tb testing.TB, events int) backend.Write {
	tb.Helper()
	w := grant(tb, "")
	ev := w.Events[0].Event
	ev.OccurredAt = consent.TimeOf(time.Now().Add(-time.Hour))
	w.Events = make([]event.SubjectEvent, events)
	last := lastSubject.Add(int64(events))
	for i := range w.Events {
		w.Events[i] = event.SubjectEvent{Subject: importedSubject(last - int64(i)), Event: ev}
	}
	return w
}

func importedSubject(number int64) string { return fmt.Sprintf("subject%d@example.com", number) }

// importRows imports rows of one event each, and returns the import's number.
func importRows(
	tb testing.TB, client consentv1.RecordServiceClient, rows int,
) (number uint64) {
	tb.Helper()
	stream, err := client.ImportEvents(tb.Context())
	if err != nil {
		tb.Fatal(err)
	}
	sent := make(chan error, 1)
	go func() { sent <- sendRows(stream, rows) }()
	acknowledged := uint64(0)
	for {
		reply, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			tb.Fatal(err)
		}
		for _, result := range reply.GetResults() {
			if result.GetStatus() != nil {
				tb.Fatalf("failed to import row %d: %v", result.GetRow(), result.GetStatus())
			}
		}
		acknowledged, number = reply.GetAcknowledgedRow(), reply.GetNumber()
	}
	if err := <-sent; err != nil || acknowledged != uint64(rows) {
		tb.Fatalf("ImportEvents() acknowledged %d rows with send error %v, want %d rows and nil",
			acknowledged, err, rows)
	}
	return number
}

func sendRows(stream consentv1.RecordService_ImportEventsClient, rows int) error {
	head := &consentv1.Import{Tenant: "shop"}
	if err := stream.Send(&consentv1.ImportEventsRequest{
		Message: &consentv1.ImportEventsRequest_Import{Import: head},
	}); err != nil {
		return err
	}
	const inMessage = 1000
	ev := &consentv1.Event{
		Kind: consentv1.EventKind_EVENT_KIND_GRANTED, OccurredAt: timestamppb.New(
			time.Now().Add(-time.Hour),
		),
		Scope: &consentv1.Scope{Permissions: []string{"newsletter/email"}},
		Evidence: &consentv1.Evidence{
			NoticeVersion: 3, Method: consentv1.Method_METHOD_WEB_FORM, Source: "checkout",
			Reference: "form 7",
		},
	}
	for next := 1; next <= rows; {
		message := &consentv1.ImportRows{}
		for ; next <= rows && len(message.Rows) < inMessage; next++ {
			message.Rows = append(message.Rows, &consentv1.ImportRow{
				Row: uint64(next),
				Events: []*consentv1.Event{{
					Subject: importedSubject(lastSubject.Add(1)), Kind: ev.Kind,
					OccurredAt: ev.OccurredAt, Scope: ev.Scope, Evidence: ev.Evidence,
				}},
			})
		}
		if err := stream.Send(&consentv1.ImportEventsRequest{
			Message: &consentv1.ImportEventsRequest_Rows{Rows: message},
		}); err != nil {
			return err
		}
	}
	return stream.CloseSend()
}
