package cli

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/lib/wording"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// SampleSize is the maximum number of ids in an IDSample.
const SampleSize = 1000

// SampleUse holds the wording for a ReportUnknownIDs warning: what the sampled ids are, and the
// consequence of a wrong id format.
type SampleUse struct{ noun, consequence string }

// Predefined SampleUse values.
var (
	// OptOutsMissed is used when checking a list.
	OptOutsMissed = SampleUse{"id", "existing opt-outs are missed"}
	// OptOutsHaveNoEffect is used when importing opt-outs.
	OptOutsHaveNoEffect = SampleUse{"opted-out id", "these opt-outs have no effect"}
)

// IDSample is a reservoir sample of a list's ids. The zero value is an empty sample.
type IDSample struct {
	ids  []string
	seen int
}

// Add offers an id to the sample.
func (s *IDSample) Add(id string) {
	s.seen++
	if len(s.ids) < SampleSize {
		s.ids = append(s.ids, strings.Clone(id)) // avoid pinning a large buffer
		return
	}
	if at := rand.IntN(s.seen); at < SampleSize {
		s.ids[at] = strings.Clone(id)
	}
}

// IsFull reports whether the sample holds SampleSize ids.
func (s *IDSample) IsFull() bool { return len(s.ids) == SampleSize }

// ReportUnknownIDs warns if at most 1 % of a list's ids have a record, although the tenant has
// records. This catches id mismatches that parsing can't detect, such as hashes or a wrong column.
//
// If the lookup fails, the command continues with a warning.
func (c *Context) ReportUnknownIDs(
	ctx context.Context, server *client.Client, sample *IDSample, use SampleUse,
) {
	if len(sample.ids) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ExtraCall(ctx), c.Timeout)
	defer cancel()

	reply, err := consentv1.NewRecordServiceClient(server.Conn()).CountRecords(ctx,
		&consentv1.CountRecordsRequest{Tenant: c.NamedTenant(), Subjects: sample.ids})
	if err != nil {
		// A tenant without a policy has no records to compare, and commands report that themselves.
		if status.Code(err) != codes.NotFound {
			cause, _ := c.ErrorText(err)
			c.ReportSkippedIDCheck(cause, use)
		}
		return
	}

	known := int(reply.GetWithRecord())
	if !reply.GetTenantHasRecords() || 100*known > len(sample.ids) {
		return
	}

	c.Messagef("consentd: warning: no existing record for %s (ids look like %s). If your "+
		"application uses a different id format, %s",
		sample.unknownText(known, use.noun), sample.examples(), use.consequence)
}

// ReportSkippedIDCheck warns that ReportUnknownIDs couldn't compare a list's ids with the records.
func (c *Context) ReportSkippedIDCheck(cause string, use SampleUse) {
	c.Messagef("consentd: warning: skipped the check of the id format. If your application uses a "+
		"different id format, %s. Cause: %s", use.consequence, cause)
}

// unknownText returns the number of ids without a record, such as "995 of 1000 sampled ids".
func (s *IDSample) unknownText(known int, noun string) string {
	if s.IsFull() {
		noun = "sampled " + noun
	}
	return fmt.Sprintf("%d of %s", len(s.ids)-known, wording.CountOf(len(s.ids), noun))
}

// examples returns a few ids, quoted so that whitespace and control characters are visible.
func (s *IDSample) examples() string {
	const shown = 3
	var quoted []string
	for _, id := range s.ids[:min(shown, len(s.ids))] {
		quoted = append(quoted, strconv.Quote(id))
	}
	return strings.Join(quoted, ", ")
}
