package listcmd

import (
	"context"
	"slices"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// maxSampledRows is the maximum number of rows to read when sampling opt-outs.
const maxSampledRows = 20_000

// warnUnknownIDs warns if almost none of the first opted-out ids has a record, which suggests a
// wrong id format. It must run before the import creates those records.
func (i *importRun) warnUnknownIDs(ctx context.Context, server *client.Client) error {
	if err := i.list.Reset(); err != nil {
		return err
	}

	var sample cli.IDSample
	for rows := 0; rows < maxSampledRows && !sample.IsFull(); rows++ {
		row, err := i.list.Next()
		if err != nil { // EOF, or an error that the import will report
			break
		}
		if needsRecord(row.Events) {
			sample.Add(row.Subject)
		}
	}
	i.cli.ReportUnknownIDs(ctx, server, &sample, cli.OptOutsHaveNoEffect)
	return i.list.Reset()
}

// needsRecord reports whether a row opts out an id that should already have a record. A row with a
// consent is expected to be a new person.
func needsRecord(events []*consentv1.Event) bool {
	isOptOut := func(e *consentv1.Event) bool {
		return event.Kind(e.GetKind()).IsDenial()
	}
	isConsent := func(e *consentv1.Event) bool {
		return e.GetKind() == consentv1.EventKind_EVENT_KIND_GRANTED
	}
	return slices.ContainsFunc(events, isOptOut) && !slices.ContainsFunc(events, isConsent)
}
