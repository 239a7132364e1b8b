package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strconv"
	"strings"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/lib/wording"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/spf13/pflag"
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
// It reports whether the tenant has records, but none for a sampled id. If the lookup fails, the
// command continues with a warning.
func (c *Context) ReportUnknownIDs(
	ctx context.Context, server *client.Client, sample *IDSample, use SampleUse,
) (isNobodyKnown bool) {
	reply, err := c.countRecords(ctx, server, sample)
	if err != nil {
		cause, _ := c.ErrorText(err)
		c.Messagef("consentd: warning: skipped the check of the id format. If your application "+
			"uses a different id format, %s. Cause: %s", use.consequence, cause)
		return false
	}

	known := int(reply.GetWithRecord())
	if !reply.GetTenantHasRecords() || 100*known > len(sample.ids) {
		return false
	}

	c.Messagef("consentd: warning: no existing record for %s (ids look like %s). If your "+
		"application uses a different id format, %s",
		sample.unknownText(known, use.noun), sample.examples(), use.consequence)
	return known == 0
}

// KnowsAny reports whether a sampled id has a record. It is false if the lookup fails, which
// ReportUnknownIDs warns of.
func (c *Context) KnowsAny(ctx context.Context, server *client.Client, sample *IDSample) bool {
	reply, _ := c.countRecords(ctx, server, sample)
	return reply.GetWithRecord() > 0
}

// countRecords looks up a sample. The response is nil if there is nothing to compare.
func (c *Context) countRecords(
	ctx context.Context, server *client.Client, sample *IDSample,
) (*consentv1.CountRecordsResponse, error) {
	if len(sample.ids) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ExtraCall(ctx), c.Timeout)
	defer cancel()

	reply, err := consentv1.NewRecordServiceClient(server.Conn()).CountRecords(ctx,
		&consentv1.CountRecordsRequest{Tenant: c.NamedTenant(), Subjects: sample.ids})

	// A tenant without a policy has no records to compare, and commands report that themselves.
	if status.Code(err) == codes.NotFound {
		return nil, nil
	}
	return reply, err
}

// AudienceGuard stops an audience that is allowed only because nobody in it is known. Hashed ids or
// a wrong column miss every opt-out, and a legitimate interest then allows everybody.
type AudienceGuard struct {
	IDs, Aliases IDSample
	NewIDs       bool // the user vouches for the format of the ids

	held *heldOutput // nil without Hold
}

// minGuardedAudience is the smallest audience that an AudienceGuard stops. A few unknown people are
// ordinary.
const minGuardedAudience = 100

// AddFlag adds --new-ids.
func (g *AudienceGuard) AddFlag(flags *pflag.FlagSet) {
	flags.BoolVar(&g.NewIDs, "new-ids", false,
		"confirm that the ids have the right format, even if none of them has a record")
}

// Hold returns a writer that withholds an audience until Release is called, or Check passes. Unlike
// a file, standard output can't be discarded. The caller must call Close.
func (g *AudienceGuard) Hold(stdout io.Writer) io.Writer {
	if g.NewIDs {
		return stdout
	}
	g.held = &heldOutput{to: stdout}
	return g.held
}

// Release writes the withheld output, and lets the rest through. Call it once somebody is denied,
// because Check can no longer fail then.
func (g *AudienceGuard) Release() error {
	if g.held == nil {
		return nil
	}
	defer g.Close()

	g.held.isReleased = true
	_, err := io.Copy(g.held.to, g.held.spool.Reader())
	return err
}

// Close discards the withheld output.
func (g *AudienceGuard) Close() {
	if g.held != nil {
		_ = g.held.spool.Close() // best-effort removal of a temporary file
		g.held.spool = textfile.Spool{}
		g.held = nil
	}
}

// heldOutput spools its input until it is released.
type heldOutput struct {
	to         io.Writer
	spool      textfile.Spool
	isReleased bool
}

func (h *heldOutput) Write(p []byte) (int, error) {
	if h.isReleased {
		return h.to.Write(p)
	}
	return h.spool.Write(p)
}

// Check warns if almost no id has a record. It returns an error if none has, and if allAllowed
// reports that nobody is denied. Otherwise it releases the output.
func (g *AudienceGuard) Check(
	ctx context.Context, c *Context, server *client.Client, allAllowed func() (bool, error),
) error {
	if err := g.refuseUnknown(ctx, c, server, allAllowed); err != nil {
		return err
	}
	return g.Release()
}

func (g *AudienceGuard) refuseUnknown(
	ctx context.Context, c *Context, server *client.Client, allAllowed func() (bool, error),
) error {
	if g.NewIDs {
		return nil
	}
	isNobodyKnown := c.ReportUnknownIDs(ctx, server, &g.IDs, OptOutsMissed)
	if !isNobodyKnown || g.IDs.seen < minGuardedAudience {
		return nil
	}

	// The application may record everything under the aliases.
	aliases, err := c.countRecords(ctx, server, &g.Aliases)
	if err != nil || aliases.GetWithRecord() > 0 {
		return err
	}
	if isAllowed, err := allAllowed(); err != nil || !isAllowed {
		return err
	}
	return errors.New("everybody is allowed, but no sampled id has a record, so opt-outs may be " +
		"missed: pass the ids as they were recorded, or add --new-ids if their format is right")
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
