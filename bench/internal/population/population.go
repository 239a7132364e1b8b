// Package population generates a web publisher's data set, for production-scale benchmarks.
//
// Five in six ids are cookies with one consent banner response: 63 % accepted three permissions
// with a proof, 7 % accepted and withdrew, and 30 % refused. The sixth id is an email address with
// a confirmed newsletter consent, linked to the preceding cookie.
//
// Importing tens of millions of ids takes hours, so only a sample is imported. Inflate clones the
// sample's data for the remaining ids.
package population

import (
	"fmt"
	"iter"
	"math/rand/v2"
	"strconv"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// tenantName is the tenant of all ids.
const tenantName = "default"

// GroupSize is the length of the repeating pattern of id kinds. Sizes must be multiples of it.
const GroupSize = 6

// Offsets within each block of GroupSize consecutive ids. The first four ids are unlinked cookies.
const (
	linkedCookie = GroupSize - 2
	address      = GroupSize - 1
)

const (
	// Ads is the permission that is checked for cookies.
	Ads        = "ads/web"
	newsletter = "newsletter/email"
)

// Policy returns the tenant's policy. measurementExpiry, such as "13mo", is the consent lifetime
// for the measurement purpose. It doesn't affect the results of Population.Check.
func Policy(measurementExpiry string) string {
	return `purposes:
  ads:
    bases: [consent]
    direct_marketing: true
    profiling_for_marketing: true
    gpc: objection
    terminal_equipment: true
    expires_after: 13mo
    channels: {web: }
  recommendations:
    bases: [consent]
    direct_marketing: false
    terminal_equipment: true
    expires_after: 13mo
  measurement:
    bases: [consent]
    direct_marketing: false
    terminal_equipment: true
    expires_after: ` + measurementExpiry + `
  newsletter:
    bases: [consent]
    direct_marketing: true
    double_opt_in: true
    channels: {email: }
`
}

// Population describes a data set. Id i has the same events as id i % Sample.
type Population struct {
	Size   int
	Sample int       // the number of ids that are imported
	Now    time.Time // events fall in the eleven months before this time
}

// ID returns the i-th id.
func ID(i int) string {
	if i%GroupSize == address {
		return "reader" + strconv.Itoa(i) + "@example.com"
	}
	return "cookie-" + strconv.Itoa(i)
}

// partner returns the index of the id that is linked to id i, if any.
func partner(i int) (number int, isLinked bool) {
	switch i % GroupSize {
	case linkedCookie:
		return i + 1, true
	case address:
		return i - 1, true
	default:
		return 0, false
	}
}

// answer is a visitor's reaction to the banner.
type answer int

const (
	accepted answer = iota
	withdrawn
	refused
)

// person holds an id's randomly generated attributes.
type person struct {
	answer    answer
	age       time.Duration // age of the first event
	reference uint64
}

func (p Population) person(i int) person {
	const day = 24 * time.Hour
	random := rand.New(rand.NewPCG(uint64(i%p.Sample), 0))
	drawn := person{
		age:       10*day + time.Duration(random.Int64N(int64(320*day))),
		reference: random.Uint64(),
	}

	switch percentile := random.IntN(100); {
	case percentile < 30:
		drawn.answer = refused
	case percentile < 37:
		drawn.answer = withdrawn
	}
	return drawn
}

// Check returns the permission to check for an id, and whether it is allowed.
func (p Population) Check(i int) (permission string, allowed bool) {
	if i%GroupSize == address {
		return newsletter, true
	}
	return Ads, p.person(i).answer == accepted
}

// Rows yields an import row for each of the first p.Sample ids.
func (p Population) Rows() iter.Seq2[*consentv1.ImportRow, error] {
	return func(yield func(*consentv1.ImportRow, error) bool) {
		for i := range p.Sample {
			if !yield(&consentv1.ImportRow{Events: p.events(i)}, nil) {
				return
			}
		}
	}
}

// events returns the history of an id.
func (p Population) events(i int) []*consentv1.Event {
	drawn := p.person(i)
	event := func(kind consentv1.EventKind, after time.Duration, names ...string) *consentv1.Event {
		e := &consentv1.Event{
			Subject:    ID(i),
			Kind:       kind,
			OccurredAt: timestamppb.New(p.Now.Add(after - drawn.age)),
		}
		if len(names) > 0 {
			e.Scope = &consentv1.Scope{Permissions: names}
		}
		return e
	}
	proof := &consentv1.Evidence{
		NoticeVersion: 3,
		Method:        consentv1.Method_METHOD_BANNER,
		Source:        "www",
		Reference:     fmt.Sprintf("clicks/%016x", drawn.reference),
	}

	if i%GroupSize == address {
		proof.Method = consentv1.Method_METHOD_WEB_FORM
		grant := event(consentv1.EventKind_EVENT_KIND_GRANTED, 0, newsletter)
		confirmation := event(consentv1.EventKind_EVENT_KIND_CONFIRMED, time.Minute, newsletter)
		grant.Evidence, confirmation.Evidence = proof, proof

		login := event(consentv1.EventKind_EVENT_KIND_LINKED, time.Hour)
		login.Linked = []string{ID(i - 1)}
		return []*consentv1.Event{grant, confirmation, login}
	}

	banner := []string{Ads, "recommendations", "measurement"}
	click := event(consentv1.EventKind_EVENT_KIND_GRANTED, 0, banner...)
	click.Evidence = proof
	switch drawn.answer {
	case refused:
		click.Kind = consentv1.EventKind_EVENT_KIND_REFUSED
	case withdrawn:
		const week = 7 * 24 * time.Hour
		withdrawal := event(consentv1.EventKind_EVENT_KIND_WITHDRAWN, week, banner...)
		return []*consentv1.Event{click, withdrawal}
	case accepted:
	}
	return []*consentv1.Event{click}
}
