package lists

import (
	"context"
	"slices"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// maxSampledRows bounds the rows that are read twice in search of opt-outs.
const maxSampledRows = 20_000

// reportStrangers warns if hardly any of the list's first opt-outs is about a person with a record.
// It asks before the import, which gives each of them one.
//
// A row with a consent is left out, because it introduces its person.
func (i *importRun) reportStrangers(ctx context.Context, server *client.Client) error {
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
		if err != nil { // the end, or an error that the import reports
			break
		}
		if slices.ContainsFunc(row.Events, isOptOut) && !slices.ContainsFunc(row.Events, isConsent) {
			sample.Add(row.Subject)
		}
	}
	i.cli.ReportStrangers(ctx, server, &sample, cli.OptOutsReachNobody)

	_, err := i.list.Rewind()
	return err
}
