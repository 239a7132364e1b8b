package importtablecmd

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/consentd/consentd/cmd/internal/backoffice/consenttable"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/answerdiff"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/lib/wording"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// overrides counts the ids for which the table's consents would override a recorded opt-out.
type overrides struct {
	People map[string]int `json:"people"` // by permission, including linked ids
	// Incomplete is set if some consents weren't compared with the recorded opt-outs.
	Incomplete bool `json:"incomplete"`

	compared int    // the number of ids in successful comparisons
	cause    string // the reason for Incomplete
}

// These limits keep a comparison within those of the server, which returns up to 10,000 answers.
// Half of the answers are left for linked ids.
const (
	maxComparedEvents  = 1_000
	maxComparedAnswers = 5_000
)

var errNotCompared = errors.New("the server compared no answers, because the role read is " +
	"missing or checks are failing")

// findOverrides previews the table's consents at the server. A failure only makes the result
// incomplete, because the rest of the dry run needs no access to the records. The only error
// is apierrors.ErrOldServer.
func (j *job) findOverrides(ctx context.Context) (*overrides, error) {
	ctx = cli.ExtraCall(ctx)
	found := &overrides{People: map[string]int{}}
	if j.table.Len(consenttable.Yes) == 0 || j.isTenantEmpty(ctx) {
		return found, nil
	}

	progress := j.cli.NewProgress()
	defer progress.Clear()

	var events []*consentv1.Event
	ids := 0
	flush := func() error {
		if ids == 0 {
			return nil
		}
		err := found.compare(ctx, j, events, ids)
		progress.Renew(0, 0, func() string { return fmt.Sprint("compared ", found.compared) })
		events, ids = nil, 0
		return err
	}

	// A person's events share a batch, because a later opt-out in the table cancels a consent.
	err := j.table.EachConsenting(ctx, func(id string, own []*consentv1.Event) error {
		if _, problem := consent.CheckableSubject(id, j.policy.KeepCase); problem != "" {
			return nil // no check allows this id, and the server would omit the whole comparison
		}

		isFull := len(events)+len(own) > maxComparedEvents ||
			(ids+1)*len(j.policy.Permissions) > maxComparedAnswers
		if isFull {
			if err := flush(); err != nil {
				return err
			}
		}
		events = append(events, own...)
		ids++
		return nil
	})
	if err == nil {
		err = flush()
	}

	if errors.Is(err, apierrors.ErrOldServer) {
		return nil, err
	}
	if err != nil {
		found.Incomplete = true
		found.cause, _ = j.cli.ErrorText(err)
	}
	return found, nil
}

// isTenantEmpty reports whether the tenant is known to have no records, as in a rehearsal.
func (j *job) isTenantEmpty(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, j.cli.Timeout)
	defer cancel()

	reply, err := people.Ask(ctx, j.server.Client, j.server.Records.CountRecords,
		&consentv1.CountRecordsRequest{
			Tenant:   j.cli.NamedTenant(),
			Subjects: []string{j.table.Samples[0].GetEvents()[0].GetSubject()},
		})
	return err == nil && !reply.GetTenantHasRecords()
}

// compare previews the events of the given number of ids, and counts the overridden opt-outs.
func (o *overrides) compare(ctx context.Context, j *job, events []*consentv1.Event, ids int) error {
	ctx, cancel := context.WithTimeout(ctx, j.cli.Timeout)
	defer cancel()

	// If the caller may not read answers, the server omits them instead of rejecting the call.
	reply, err := j.server.Write(ctx, &consentv1.WriteEventsRequest{
		Tenant:       j.cli.NamedTenant(),
		Events:       events,
		ValidateOnly: true,
		Compare:      true,
	})
	if err != nil {
		return err
	}
	comparison := reply.GetComparison()
	if comparison == nil {
		return errNotCompared
	}
	if err := answerdiff.RequireAllChecks(comparison); err != nil {
		return err
	}

	o.compared += ids
	for _, subject := range comparison.GetSubjects() {
		for _, answer := range subject.GetAnswers() {
			if answerdiff.OverridesOptOut(answer) {
				o.People[answer.GetPermission()]++
			}
		}
	}
	return nil
}

func (o *overrides) warn(c *cli.Context) {
	for _, name := range cli.ByCount(o.People) {
		c.Messagef("consentd: warning: the import would override the opt-out from %s for %s", name,
			wording.CountOf(o.People[name], "id"))
	}
}

func (o *overrides) print(w io.Writer) {
	const label = "recorded opt-outs:\t"
	for _, name := range cli.ByCount(o.People) {
		fmt.Fprintf(w, label+"%s: would be overridden for %s\n", name,
			wording.CountOf(o.People[name], "id"))
	}

	switch {
	case o.Incomplete && o.compared == 0:
		fmt.Fprintf(w, label+"not checked, so the import may override some (%s)\n", o.cause)
	case o.Incomplete:
		fmt.Fprintf(w, label+"only partly checked, so the import may override others (%s)\n",
			o.cause)
	case len(o.People) == 0:
		fmt.Fprintln(w, label+"no override found in today's answers")
	}

	// An answer has only one reason, so the comparison doesn't show these opt-outs.
	if o.compared > 0 {
		fmt.Fprintln(w,
			"not counted:\topt-outs behind another denial, such as a bounce or restriction")
	}
}
