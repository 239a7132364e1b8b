package client

import (
	"context"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// UndoneImport has the figures of an undo so far.
type UndoneImport struct {
	Subjects uint64 // the number of people from whom something was taken back
	// NowAllowed and NowDenied are the numbers of answers, each to one subject and permission, that
	// changed.
	NowAllowed, NowDenied uint64
	// LaterRows are the import's rows of subjects with events that were recorded after it began.
	// These events still apply.
	LaterRows []uint64
}

// undoPageTimeout is the time for one page of an undo, with all its retries.
const undoPageTimeout = time.Minute

// UndoImport takes back all that an import recorded, given the number in ImportEventsResponse.
// Events that were also recorded elsewhere stay. Undone events apply again once they are imported
// again.
//
// To undo an import takes no longer than to write it. progress, if it isn't nil, is called
// after each page. After an error, the result has the counts until then, and a retry
// does the rest. An unknown number is a consent.ErrUnknownImport.
func (c *Client) UndoImport(
	ctx context.Context, number uint64, progress func(UndoneImport),
) (undone UndoneImport, err error) {
	r := &consentv1.UndoImportRequest{Tenant: c.requestTenant, Number: number}
	for {
		var reply *consentv1.UndoImportResponse
		epoch := c.session.revision().Epoch
		page, cancel := context.WithTimeout(ctx, undoPageTimeout)
		err := c.Retry(page, func(ctx context.Context) (err error) { // a retry does no harm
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

		r.PageToken = reply.GetNextPageToken()
		if r.PageToken == "" {
			return undone, nil
		}
	}
}
