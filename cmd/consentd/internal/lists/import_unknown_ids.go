package lists

import (
	"context"
	"slices"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// maxSampledRows is the maximum number of rows to read when sampling opt-outs.
const maxSampledRows = 20_000

// warnUnknownIDs warns if almost none of the first opted-out ids has a record, which suggests a
// wrong id format. It must run before the import creates those records.
//
// Rows with a consent are skipped, because they are expected to be new people.
func (i *importRun) warnUnknownIDs(ctx context.Context, server *client.Client) error {
	if canRewind, err := i.list.Rewind(); !canRewind {
		return err
	}

	isOptOut := func(e *consentv1.Event) bool {
		return consent.EventKind(e.GetKind()).IsDenial() //nolint:gosec // the kinds match
	}
	isConsent := func(e *consentv1.Event) bool {
		return e.GetKind() == consentv1.EventKind_EVENT_KIND_GRANTED
	}

	var sample cli.IDSample
	for rows := 0; rows < maxSampledRows && !sample.IsFull(); rows++ {
		row, err := i.list.Next()
		if err != nil { // EOF, or an error that the import will report
			break
		}
		if slices.ContainsFunc(row.Events, isOptOut) && !slices.ContainsFunc(row.Events, isConsent) {
			sample.Add(row.Subject)
		}
	}
	i.cli.ReportUnknownIDs(ctx, server, &sample, cli.OptOutsHaveNoEffect)

	_, err := i.list.Rewind()
	return err
}
