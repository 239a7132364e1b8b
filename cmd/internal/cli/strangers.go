package cli

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"

	"github.com/consentd/consentd/client"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// SampleSize is the maximum number of ids in an IDSample.
const SampleSize = 1000

// SampleUse describes the ids of a sample, and the consequence of a wrong id format.
type SampleUse struct{ noun, consequence string }

// The uses of a sample, for ReportStrangers.
var (
	// OptOutsMissed is for a sample of all ids in a list that is checked.
	OptOutsMissed = SampleUse{"id", "their opt-outs are missed"}
	// OptOutsReachNobody is for a sample of the ids whose opt-outs are imported.
	OptOutsReachNobody = SampleUse{"opted-out id", "these opt-outs reach nobody"}
)

// IDSample is a random sample of the ids of a list, by reservoir sampling. The zero value is empty.
type IDSample struct {
	ids  []string
	seen int
}

// Add offers an id to the sample.
func (s *IDSample) Add(id string) {
	s.seen++
	if len(s.ids) < SampleSize {
		s.ids = append(s.ids, strings.Clone(id)) // it may be part of a large buffer
		return
	}
	if at := rand.IntN(s.seen); at < SampleSize { //nolint:gosec // no secret
		s.ids[at] = strings.Clone(id)
	}
}

// IsFull reports whether further ids would replace earlier ones.
func (s *IDSample) IsFull() bool { return len(s.ids) == SampleSize }

// ReportStrangers warns if at most one in a hundred ids of a list has a record, although the tenant
// has records. That catches spellings which no reader recognizes, such as a hash or a wrong column.
//
// It says nothing if the server can't tell: the list itself is handled all the same.
func (c *Context) ReportStrangers(
	ctx context.Context, server *client.Client, sample *IDSample, use SampleUse,
) {
	if len(sample.ids) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ExtraCall(ctx), c.Timeout)
	defer cancel()

	reply, err := consentv1.NewRecordServiceClient(server.Conn()).CountRecords(ctx,
		&consentv1.CountRecordsRequest{Tenant: c.NamedTenant(), Subjects: sample.ids})
	known := int(reply.GetWithRecord())
	if err != nil || !reply.GetTenantHasRecords() || 100*known > len(sample.ids) {
		return
	}

	c.Messagef("consentd: warning: %s, although the tenant has records of other people. The ids "+
		"look like %s. If they were recorded in another spelling, %s",
		sample.countText(known, use.noun), sample.examples(), use.consequence)
}

func (s *IDSample) countText(known int, noun string) string {
	asked := "the list's " + CountOf(len(s.ids), noun)
	if s.IsFull() {
		asked = "a sample of " + CountOf(len(s.ids), noun)
	}
	if known == 0 {
		return "no record was found for " + asked
	}
	return fmt.Sprintf("only %s found for %s", CountOf(known, "record")+wasOrWere(known), asked)
}

func wasOrWere(n int) string {
	if n == 1 {
		return " was"
	}
	return " were"
}

// examples returns a few ids in quotes, so that blanks and control characters show.
func (s *IDSample) examples() string {
	const shown = 3
	var quoted []string
	for _, id := range s.ids[:min(shown, len(s.ids))] {
		quoted = append(quoted, strconv.Quote(id))
	}
	return strings.Join(quoted, ", ")
}
