package bench

import (
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/consentd/consentd/bench/internal/bid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// permission is the permission that the data set records.
const permission = "offers/email"

// policy is the benchmark tenant's policy: consent with double opt-in.
const policy = `notice: {current: 1, min_material: 1}
purposes:
  offers:
    direct_marketing: true
    channels:
      email:
        bases: [consent]
        double_opt_in: true
`

// IsPolicy reports whether a document is a policy that Run installs in its tenants.
func IsPolicy(document string) bool { return document == policy || document == bid.Policy(policy) }

// createdReason is the policy reason that marks a tenant as created by Run.
const createdReason = "consentd bench created this tenant for test data"

// CreatedTenant reports whether a tenant's latest policy shows that Run created the tenant, and
// that the policy has never changed. Any other tenant may hold real opt-outs.
func CreatedTenant(newest *consentv1.Policy) bool {
	return IsPolicy(newest.GetDocument()) && newest.GetVersion() == 1 &&
		newest.GetReason() == createdReason
}

// dataset generates the subjects, and the expected answer for each, from a seed. The n-th subject
// has either confirmed or withdrawn consent.
//
// An erased id keeps its withdrawals and can't be reused. After an erasure, the generation field is
// therefore incremented, which yields fresh ids.
type dataset struct {
	subjects uint64
	allowed  uint64 // share of allowed subjects, in units of 2^-32
	seed     uint64

	generation uint64
}

func newDataset(o *Options) dataset {
	subjects := uint64(o.Subjects)
	return dataset{subjects: subjects, allowed: uint64(o.Allowed * (1 << 32)), seed: o.Seed}
}

// subject returns the ID of the n-th subject.
func (d dataset) subject(n uint64) string { return string(d.appendSubject(make([]byte, 0, 32), n)) }

func (d dataset) appendSubject(to []byte, n uint64) []byte {
	to = append(to, "subject-"...)
	if d.generation > 0 {
		to = append(strconv.AppendUint(to, d.generation, 10), '-')
	}

	for limit := uint64(1e9); n < limit && limit > 1; limit /= 10 {
		to = append(to, '0')
	}
	return strconv.AppendUint(to, n, 10)
}

// allows reports whether the n-th subject's answer is ALLOW.
func (d dataset) allows(n uint64) bool {
	return n != newVisitor && mix64(n^d.seed<<1)>>32 < d.allowed
}

// marker returns the ID of a subject that is written after all others. Each data set has its own,
// so its presence shows that this data set is complete.
func (d dataset) marker() string {
	marker := fmt.Sprintf("data set %d/%d/%d", d.subjects, d.allowed, d.seed)
	if d.generation > 0 {
		marker += fmt.Sprintf("/%d", d.generation)
	}
	return marker
}

// mix64 is the finalizer of SplitMix64.
func mix64(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

func scope() *consentv1.Scope { return &consentv1.Scope{Permissions: []string{permission}} }

func granted(subject string, at time.Time) *consentv1.Event {
	return &consentv1.Event{
		Subject:    subject,
		Kind:       consentv1.EventKind_EVENT_KIND_GRANTED,
		OccurredAt: timestamppb.New(at),
		Scope:      scope(),
		Evidence: &consentv1.Evidence{
			NoticeVersion: 1,
			Method:        consentv1.Method_METHOD_WEB_FORM,
			Source:        "bench",
			// A consent with the reference of a withdrawn one would be ignored.
			Reference: "forms/" + strconv.FormatInt(at.UnixMilli(), 36),
		},
	}
}

// confirmed returns a grant and its confirmation.
func confirmed(subject string, at time.Time) []*consentv1.Event {
	return []*consentv1.Event{granted(subject, at), {
		Subject:    subject,
		Kind:       consentv1.EventKind_EVENT_KIND_CONFIRMED,
		OccurredAt: timestamppb.New(at.Add(time.Minute)),
		Scope:      scope(),
	}}
}

func withdrawn(subject string, at time.Time) *consentv1.Event {
	return &consentv1.Event{
		Subject:    subject,
		Kind:       consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		OccurredAt: timestamppb.New(at),
		Scope:      scope(),
	}
}

// rows returns import rows for the subjects in [from, to).
func (d dataset) rows(from, to uint64, at time.Time) (rows []*consentv1.ImportRow) {
	for n := from; n < to; n++ {
		events := confirmed(d.subject(n), at)
		if !d.allows(n) {
			events = append(events, withdrawn(d.subject(n), at.Add(2*time.Minute)))
		}
		rows = append(rows, &consentv1.ImportRow{Row: n + 1, Events: events})
	}
	return rows
}

// newVisitor is the sentinel number for a subject that is checked only once. Each such subject gets
// a new id, which has no record and is denied.
const newVisitor = math.MaxUint64

// keyPicker selects each request's subject. The choice is deterministic for a given seed.
type keyPicker struct {
	n, seed     uint64
	zipf        *zipf  // nil for a uniform distribution
	newVisitors uint64 // share of the requests, in units of 2^-32
}

func newKeyPicker(o *Options) keyPicker {
	d := keyPicker{n: uint64(o.Subjects), seed: mix64(o.Seed + 1)}
	d.newVisitors = uint64(o.NewVisitors * (1 << 32))

	if o.Skew > 0 {
		zeta := 0.0
		for rank := range d.n {
			zeta += math.Pow(float64(rank+1), -o.Skew)
		}

		half := math.Pow(0.5, o.Skew)
		d.zipf = &zipf{
			n:     float64(d.n),
			zeta:  zeta,
			half:  half,
			alpha: 1 / (1 - o.Skew),
			eta:   (1 - math.Pow(2/float64(d.n), 1-o.Skew)) / (1 - (1+half)/zeta),
		}
	}
	return d
}

// pick returns the number of the subject that request i checks, or newVisitor.
func (k keyPicker) pick(i uint64) uint64 {
	random := mix64(i*0x9E3779B97F4A7C15 + k.seed)
	if mix64(random)>>32 < k.newVisitors {
		return newVisitor
	}
	if k.zipf == nil {
		return random % k.n
	}
	// Hash the rank, so that popular subjects are scattered across the data set.
	return mix64(k.zipf.rank(float64(random>>11)/(1<<53))) % k.n
}

// zipf maps uniform numbers to ranks below n. Rank r has a probability proportional to
// 1/(r+1)^skew, for a skew below 1: Gray et al., Quickly Generating Billion-Record Synthetic
// Databases, SIGMOD 1994, as in YCSB.
type zipf struct {
	n, zeta, half, alpha, eta float64
}

// rank maps a uniform random number in [0, 1) to a zero-based Zipf rank.
func (z *zipf) rank(u float64) uint64 {
	switch at := u * z.zeta; {
	case at < 1:
		return 0
	case at < 1+z.half:
		return min(1, uint64(z.n)-1)
	}
	return uint64(min(z.n*math.Pow(z.eta*u-z.eta+1, z.alpha), z.n-1))
}
