package nearcache

import (
	"time"

	"github.com/consentd/consentd/cache"
	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func (r *reader) isInSequence(m *consentv1.WatchResponse) bool {
	return deliberate("take messages out of turn") || r.soundIsInSequence(m)
}

func (p *ping) provenAt(age time.Duration) time.Time {
	if deliberate("forget the age of a proof") {
		age = 0
	}
	return p.soundProvenAt(age)
}

func (n *Cache) needsProof(c consent.Consistency) bool {
	if deliberate("answer without a round") {
		c.Full = false
	}
	return n.soundNeedsProof(c)
}

func (n *Cache) resultOf(
	reply *consentv1.FillResponse, wanted cache.FillRequest,
) (cache.FillResult, error) {
	result, err := n.soundResultOf(reply, wanted)
	if deliberate("date a record by what was asked for") && result.Record != nil {
		result.Revision = wanted.AtLeast
	}
	return result, err
}

func (b *bounds) effective() time.Duration {
	if deliberate("forget the staleness bound of near caches") {
		return time.Hour
	}
	return b.soundEffective()
}
