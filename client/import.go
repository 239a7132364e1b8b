package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"time"

	"github.com/consentd/consentd/internal/pause"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// Limits of a message.
	importRows   = 500
	importEvents = 2_000
	// importsAhead is the number of unanswered messages that wait for the oldest one's reply. They
	// keep a replica busy during a round trip.
	importsAhead = 4
)

// ImportOptions configure an import.
type ImportOptions struct {
	// ValidateOnly returns the effects of each row as if it were the only one, and writes nothing.
	ValidateOnly bool
	// Interrupted is called before a broken import continues, with the cause. It may be nil.
	Interrupted func(error)
	// Number continues the import of an earlier reply, so that both are undone together. 0 begins one.
	Number uint64
	// Live is for rows that a running system sends in their order: see consentv1.Import.Live.
	Live bool
}

// ImportError is returned for an import that ended early. Importing its rows again is safe, because
// rows that are written already change nothing.
type ImportError struct {
	Number       uint64 // of the import, for UndoImport; 0 if it has none
	Acknowledged uint64 // every row up to this one is written or rejected
	Unknown      bool   // whether later rows may be written
	Err          error
}

func (e *ImportError) Error() string {
	return fmt.Sprintf("the import ended after row %d: %v", e.Acknowledged, e.Err)
}

// Unwrap returns the cause, preceded by consent.ErrOutcomeUnknown if later rows may be written.
func (e *ImportError) Unwrap() []error {
	return (&WriteError{Unknown: e.Unknown, Err: e.Err}).Unwrap()
}

// Import writes the events of any number of rows. The events of a row are written together or not
// at all, and an unusable row affects no other. Rows without a number are numbered from 1, and
// other numbers have to ascend.
//
// The sequence has the results of a few hundred rows at a time, in order. Unlike Write, it rejects
// a denial that is invalid: look at the status of each result. It ends after an error of rows,
// which it returns unchanged, or an *ImportError.
//
// Rows are read as needed in another goroutine, while earlier ones are being written. If a replica
// fails, the import continues with the first unacknowledged row. Rows that were written already are
// then UNCHANGED. The import gives up if no row is acknowledged for the time of WithWriteTimeout,
// or when the context ends. UndoImport takes it back, by the number in each reply.
func (c *Client) Import(
	ctx context.Context, rows iter.Seq2[*consentv1.ImportRow, error], o ImportOptions,
) iter.Seq2[*consentv1.ImportEventsResponse, error] {
	return func(yield func(*consentv1.ImportEventsResponse, error) bool) {
		next, stop := iter.Pull2(rows)
		defer stop()
		r := importRun{
			client: c, options: o, read: next, yield: yield, epoch: c.session.revision().Epoch,
			number: o.Number,
		}
		if err := r.run(withRoute(ctx)); err != nil && !errors.Is(err, errStopped) {
			yield(nil, err)
		}
	}
}

// errStopped is returned when the caller needs no further results.
var errStopped = errors.New("stopped")

// importRun is a running import. During an attempt, the sending goroutine owns the fields up to
// unsent, and the receiving one the others.
type importRun struct {
	client  *Client
	options ImportOptions
	read    func() (*consentv1.ImportRow, error, bool)
	lastRow uint64 // number of the last row that was read
	readErr error  // the error of the rows, or io.EOF after the last
	unsent  []*consentv1.ImportRows

	yield        func(*consentv1.ImportEventsResponse, error) bool
	number       uint64 // 0 before the first attempt, and if the import has none
	epoch        uint64 // of the session token when the import began
	acknowledged uint64
	maybeWritten uint64 // number of the last row that may be written
	progressAt   time.Time
	backoff      retryBackoff
}

// run makes attempts until all rows are acknowledged.
func (r *importRun) run(ctx context.Context) error {
	r.progressAt = time.Now()
	for {
		err := r.client.asRefusal(ctx, r.attempt(ctx))
		switch {
		case err == nil && errors.Is(r.readErr, io.EOF), errors.Is(err, errStopped):
			return err
		case err == nil:
			return r.readErr
		case r.client.streams.ctx.Err() != nil:
			err = ErrClosed
		}
		before := r.backoff.last
		_, hasDeadline := ctx.Deadline()
		if !isWriteRetryable(err) ||
			!hasDeadline && time.Since(r.progressAt) > r.client.o.writeTimeout ||
			pause.For(ctx, r.backoff.next(err)) != nil {
			return &ImportError{
				r.number, r.acknowledged, r.maybeWritten > r.acknowledged,
				asError(withPrevious(before, err)),
			}
		}
		if r.options.Interrupted != nil {
			r.options.Interrupted(asError(err))
		}
	}
}

// attempt sends the unsent rows, and then further ones, on a new stream. Sending and receiving run
// concurrently: a sender that doesn't read its replies would block for ever once the flow-control
// windows are full. The rows without a reply are unsent again.
func (r *importRun) attempt(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// The import gets its number before the first row is sent, so that whatever is written can be
	// undone. Servers of older versions have no numbers.
	if !r.options.ValidateOnly && r.number == 0 {
		limited, stop := withTimeout(ctx, r.client.o.writeTimeout)
		request := &consentv1.BeginImportRequest{Tenant: r.client.requestTenant}
		reply, err := r.client.records.BeginImport(limited, request)
		stop()
		if r.number = reply.GetNumber(); err != nil && status.Code(err) != codes.Unimplemented {
			return errorOf(err)
		}
	}
	stream, err := r.client.records.ImportEvents(ctx)
	if err != nil {
		return errorOf(err)
	}
	sent := make(chan *consentv1.ImportRows, importsAhead)
	go r.send(ctx, stream, r.number, sent)
	// The stream is cancelled if there is no reply for the timeout of writes, unless the caller gave a
	// deadline.
	receive := func() (*consentv1.ImportEventsResponse, error) {
		if _, hasDeadline := ctx.Deadline(); !hasDeadline {
			timer := time.AfterFunc(r.client.o.writeTimeout, func() { cancel(errTimeout) })
			defer timer.Stop()
		}
		reply, err := stream.Recv()
		if cause := context.Cause(ctx); err != nil && errors.Is(cause, errTimeout) {
			return nil, cause
		}
		return reply, errorOf(err)
	}

	var unanswered []*consentv1.ImportRows
	for rows := range sent {
		if err == nil {
			var reply *consentv1.ImportEventsResponse
			if reply, err = receive(); err == nil {
				err = r.accept(rows, reply)
			} else if errors.Is(err, io.EOF) {
				err = ErrUnreachable
			}
		}
		if err != nil {
			cancel(err)
			unanswered = append(unanswered, rows)
		}
	}
	if err == nil {
		if _, err = receive(); errors.Is(err, io.EOF) {
			err = nil // the replica ends the stream after the last reply
		} else if err == nil {
			err = errMismatch
		}
	}
	r.unsent = append(unanswered, r.unsent...)
	if n := len(unanswered); n > 0 && !r.options.ValidateOnly && mayHaveHappened(err) {
		r.maybeWritten = max(r.maybeWritten, lastOf(unanswered[n-1]))
	}
	return err
}

// send passes each message to the receiver before sending it. After a failed Send, Recv returns the
// reason.
func (r *importRun) send(
	ctx context.Context, stream consentv1.RecordService_ImportEventsClient, number uint64,
	sent chan<- *consentv1.ImportRows,
) {
	defer close(sent)
	err := stream.Send(&consentv1.ImportEventsRequest{
		Message: &consentv1.ImportEventsRequest_Import{Import: &consentv1.Import{
			Tenant: r.client.requestTenant, ValidateOnly: r.options.ValidateOnly,
			Number: number, Live: r.options.Live,
		}},
	})
	for err == nil {
		if len(r.unsent) == 0 && !r.readMessage() {
			_ = stream.CloseSend()
			return
		}
		select {
		case sent <- r.unsent[0]:
		case <-ctx.Done():
			return
		}
		err = stream.Send(&consentv1.ImportEventsRequest{
			Message: &consentv1.ImportEventsRequest_Rows{Rows: r.unsent[0]},
		})
		r.unsent = r.unsent[1:]
	}
}

// readMessage adds the next rows to unsent. It returns false if there are none.
func (r *importRun) readMessage() bool {
	message := &consentv1.ImportRows{}
	for events := 0; r.readErr == nil && len(message.Rows) < importRows && events < importEvents; {
		row, err, more := r.read()
		if !more {
			err = io.EOF
		}
		if r.readErr = err; err != nil {
			break
		}
		row.Row = cmp.Or(row.GetRow(), r.lastRow+1)
		r.lastRow = row.GetRow()
		message.Rows = append(message.Rows, row)
		events += len(row.GetEvents())
	}
	if len(message.GetRows()) == 0 {
		return false
	}
	r.unsent = append(r.unsent, message)
	return true
}

// accept passes on the reply to a message, if it has a result for each row. It returns the first
// error that may pass, so that the rows are sent again.
func (r *importRun) accept(
	rows *consentv1.ImportRows, reply *consentv1.ImportEventsResponse,
) error {
	same := func(row *consentv1.ImportRow, result *consentv1.ImportRowResult) bool {
		return row.GetRow() == result.GetRow()
	}
	if !slices.EqualFunc(rows.GetRows(), reply.GetResults(), same) {
		return errMismatch
	}
	for _, result := range reply.GetResults() {
		if s := result.GetStatus(); s != nil && isWriteRetryable(itemError(s)) {
			return itemError(s)
		}
	}
	if !r.options.ValidateOnly {
		if err := r.client.session.updateBy(reply, r.epoch); err != nil {
			return err
		}
	}
	r.number = cmp.Or(reply.GetNumber(), r.number) // a restored backup changes it
	r.acknowledged, r.backoff = lastOf(rows), retryBackoff{}
	if !r.yield(reply, nil) {
		return errStopped
	}
	r.progressAt = time.Now() // the caller may have taken long
	return nil
}

// lastOf returns the number of the last row of a message.
func lastOf(rows *consentv1.ImportRows) uint64 {
	return rows.GetRows()[len(rows.GetRows())-1].GetRow()
}

// UndoneImport is what an undo has done so far.
type UndoneImport struct {
	Subjects uint64 // from whom something was taken back
	// NowAllowed and NowDenied are the numbers of answers, each to one subject and permission, that
	// changed.
	NowAllowed, NowDenied uint64
	// LaterRows are the import's rows of subjects with events that were recorded after it began.
	// These events stand.
	LaterRows []uint64
}

// undoPageTimeout is the time for one page of an undo, with all its retries.
const undoPageTimeout = time.Minute

// UndoImport takes back all that an import recorded, given the number in ImportEventsResponse.
// Events that were also recorded elsewhere stay. Undone events count again once they are imported
// again.
//
// To undo an import takes no longer than to write it. progress, if it isn't nil, is called
// after each page. After an error, the result has the figures until then, and a repeated
// call does the rest. An unknown number is a consent.ErrUnknownImport.
func (c *Client) UndoImport(
	ctx context.Context, number uint64, progress func(UndoneImport),
) (undone UndoneImport, err error) {
	r := &consentv1.UndoImportRequest{Tenant: c.requestTenant, Number: number}
	for {
		var reply *consentv1.UndoImportResponse
		epoch := c.session.revision().Epoch
		page, cancel := context.WithTimeout(ctx, undoPageTimeout)
		err := c.Retry(page, func(ctx context.Context) (err error) { // a repeat does no harm
			reply, err = c.records.UndoImport(ctx, r)
			return err
		})
		cancel()
		if err != nil {
			return undone, err
		}
		if err := c.session.updateBy(reply, epoch); err != nil {
			return undone, asError(err)
		}
		undone.Subjects += reply.GetSubjects()
		undone.NowAllowed += reply.GetNowAllowed()
		undone.NowDenied += reply.GetNowDenied()
		undone.LaterRows = append(undone.LaterRows, reply.GetLaterRows()...)
		if progress != nil {
			progress(undone)
		}
		if r.PageToken = reply.GetNextPageToken(); r.PageToken == "" {
			return undone, nil
		}
	}
}
