package client

import (
	"context"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// UndoneImport reports the progress of an undo.
type UndoneImport struct {
	Subjects uint64 // number of people whose events were reverted
	// NowAllowed and NowDenied count the changed answers, one per subject and permission. They
	// include linked ids, and checks with any options.
	NowAllowed, NowDenied uint64
	// Flips lists the same answers by permission and reason. Each page adds its own elements.
	Flips []*consentv1.Flip
	// Undercounted is set if more answers may have changed, because the server is too old to count
	// them all, or because a page was retried and its first response is lost.
	Undercounted bool
	// LaterRows are the rows whose subjects have events recorded after the import began. Those
	// events still apply.
	LaterRows []uint64
}

// undoPageTimeout is the timeout for undoing one page of an import, including retries.
const undoPageTimeout = time.Minute

// UndoImport reverts an import, given the number in ImportEventsResponse. Events that were also
// recorded in another way are kept. Reverted events apply again if they are reimported.
//
// An undo takes no longer than the import did. If progress isn't nil, it is called after each page.
// On an error, the result has the counts so far, and a retry completes the undo. An unknown number
// returns consent.ErrUnknownImport.
func (c *Client) UndoImport(
	ctx context.Context, number uint64, progress func(UndoneImport),
) (undone UndoneImport, err error) {
	r := &consentv1.UndoImportRequest{Tenant: c.requestTenant, Number: number}
	for {
		var reply *consentv1.UndoImportResponse
		attempts := 0
		epoch := c.session.revision().Epoch
		page, cancel := context.WithTimeout(ctx, undoPageTimeout)
		err := c.Retry(page, func(ctx context.Context) (err error) { // the call is idempotent
			attempts++
			reply, err = c.records.UndoImport(ctx, r)
			return err
		})
		cancel()

		if err != nil {
			return undone, err
		}
		if err := c.session.updateFromReply(reply, epoch); err != nil {
			return undone, asError(err)
		}

		undone.Subjects += reply.GetSubjects()
		undone.NowAllowed += reply.GetNowAllowed()
		undone.NowDenied += reply.GetNowDenied()
		undone.Flips = append(undone.Flips, reply.GetFlips()...)
		undone.Undercounted = undone.Undercounted || attempts > 1 || !reply.GetAllChecksCompared()
		undone.LaterRows = append(undone.LaterRows, reply.GetLaterRows()...)
		if progress != nil {
			progress(undone)
		}

		r.PageToken = reply.GetNextPageToken()
		if r.PageToken == "" {
			return undone, nil
		}
	}
}
