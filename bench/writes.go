package bench

import (
	"context"
	"errors"
	"io"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// newSubject returns a previously unused ID.
func (l *load) newSubject() string { return string(l.appendNewSubject(nil)) }

func (l *load) appendNewSubject(to []byte) []byte {
	to = strconv.AppendUint(append(to, "newcomer-"...), l.runID, 36)
	return strconv.AppendUint(append(to, '-'), l.newSubjects.Add(1), 10)
}

// newWriteCaller writes one grant with each request.
func newWriteCaller(l *load, conn *grpc.ClientConn) callerFunc {
	records := consentv1.NewRecordServiceClient(conn)
	return func(ctx context.Context, _ uint64) outcome {
		write := &consentv1.WriteEventsRequest{
			Tenant: l.o.Tenant,
			Events: []*consentv1.Event{granted(l.newSubject(), time.Now())},
		}
		reply, err := records.WriteEvents(ctx, write)
		if err != nil {
			return outcome{err: err}
		}
		return answered(len(reply.GetEffects()) == 1 &&
			reply.GetEffects()[0] == consentv1.Effect_EFFECT_APPLIED)
	}
}

// newMixedCaller sends 5 % writes and 95 % checks.
func newMixedCaller(l *load, conn *grpc.ClientConn) callerFunc {
	return mix(20, "write", newWriteCaller(l, l.conn()), "check", newCheckCaller(l, conn))
}

// newImportCaller imports 1,000 rows per request. It opens a new stream each time, because one
// long-lived stream per worker would exhaust the connection's stream limit.
func newImportCaller(l *load, conn *grpc.ClientConn) callerFunc {
	const rowsOfRequest = 1000
	return func(ctx context.Context, _ uint64) outcome {
		in, err := openImportStream(ctx, conn, l.o.Tenant)
		if err != nil {
			return outcome{err: err}
		}

		rows := make([]*consentv1.ImportRow, rowsOfRequest)
		at := time.Now().Add(-time.Hour)
		for i := range rows {
			rows[i] = &consentv1.ImportRow{
				Row:    uint64(i) + 1,
				Events: []*consentv1.Event{granted(l.newSubject(), at)},
			}
		}

		applied, err := in.send(rows)
		if err != nil {
			return outcome{err: err}
		}
		if err := in.finish(); err != nil {
			return outcome{err: err}
		}
		return outcome{units: rowsOfRequest, checked: rowsOfRequest, wrong: rowsOfRequest - applied}
	}
}

// importStream sends rows and waits for their results. Canceling its context closes the stream. If
// Send fails, the stream is aborted and Recv returns the cause.
type importStream struct {
	stream consentv1.RecordService_ImportEventsClient
}

func openImportStream(
	ctx context.Context, conn *grpc.ClientConn, tenant string,
) (s importStream, err error) {
	if s.stream, err = consentv1.NewRecordServiceClient(conn).ImportEvents(ctx); err != nil {
		return s, err
	}
	begin := &consentv1.ImportEventsRequest_Import{Import: &consentv1.Import{Tenant: tenant}}
	_ = s.stream.Send(&consentv1.ImportEventsRequest{Message: begin})
	return s, nil
}

// send imports rows, and returns the number of rows whose events were all applied.
func (s importStream) send(rows []*consentv1.ImportRow) (applied uint64, err error) {
	message := &consentv1.ImportEventsRequest_Rows{Rows: &consentv1.ImportRows{Rows: rows}}
	_ = s.stream.Send(&consentv1.ImportEventsRequest{Message: message})
	reply, err := s.stream.Recv()
	switch {
	case err != nil:
		return 0, err
	case len(reply.GetResults()) != len(rows):
		return 0, errNoAnswer
	}
	for _, r := range reply.GetResults() {
		if r.GetStatus() != nil {
			return 0, status.ErrorProto(r.GetStatus())
		}
		if !slices.ContainsFunc(r.GetEffects(), func(e consentv1.Effect) bool {
			return e != consentv1.Effect_EFFECT_APPLIED
		}) {
			applied++
		}
	}
	return applied, nil
}

// finish closes the stream after the last row.
func (s importStream) finish() error {
	_ = s.stream.CloseSend()
	if _, err := s.stream.Recv(); !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}
