package client

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
	"uuid"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testtcf"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// signalPolicy covers every way in which a permission can depend on privacy signals. It also has a
// country-dependent permission.
const signalPolicy = `
marketing_without_consent:
  by_country: {DE: {post: {consumers: legitimate_interest, source: Art. 6(1)(f) GDPR}}}
tcf: {vendor: 755, consent: [1, 3, 4], interest: [2, 7, 9, 10], flexible: [2, 7, 9, 10]}
purposes:
  newsletter:
    direct_marketing: true
    bases: [consent]
    ask_again_after: 90d
    channels: {email: , post: }
  ads: {bases: [consent], tcf: [1, 3, 4], gpc: objection}
  reports:
    bases: [legitimate_interest]
    assessment: LIA-1
    notice_at_collection: true
    tcf: [7]
  flyers:
    direct_marketing: true
    bases: [legitimate_interest]
    assessment: LIA-2
    notice_at_collection: true
    channels: {post: }
`

// Consent strings for vendor 755.
var (
	tcAgreed        = testtcf.AcceptAll(time.Now()).String()
	tcRefused       = testtcf.RejectAll(time.Now()).String()
	gppWithUSOptOut = "DBACMMA~" + tcAgreed + "~CVQVAAAAAACA.YA" // opted out in the US
)

// putPolicy stores a policy for the given tenant.
func (r *fixture) putPolicy(tb testing.TB, tenant, document string) {
	tb.Helper()
	put := backend.PolicyPut{
		Tenant: tenant, RequestID: backend.RequestID(uuid.NewV7()),
		Document: []byte(document),
	}
	if _, _, err := r.node.PutPolicy(tb.Context(), put); err != nil {
		tb.Fatal(err)
	}
}

// randomEvent returns a random event for subject, of a kind that can change a decision.
func randomEvent(random *rand.Rand, subject string) *consentv1.Event {
	type kind = consentv1.EventKind
	permission := []string{"newsletter/email", "newsletter/post", "ads", "reports"}[random.IntN(4)]
	e := &consentv1.Event{
		Subject:    subject,
		OccurredAt: timestamppb.New(time.Now().Add(-time.Duration(random.IntN(1e6)) * time.Second)),
		Kind: []kind{
			consentv1.EventKind_EVENT_KIND_GRANTED, consentv1.EventKind_EVENT_KIND_GRANTED,
			consentv1.EventKind_EVENT_KIND_REFUSED, consentv1.EventKind_EVENT_KIND_WITHDRAWN,
			consentv1.EventKind_EVENT_KIND_SUPPRESSED, consentv1.EventKind_EVENT_KIND_UNSUPPRESSED,
			consentv1.EventKind_EVENT_KIND_RESTRICTED, consentv1.EventKind_EVENT_KIND_UNRESTRICTED,
			consentv1.EventKind_EVENT_KIND_ERASED, consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET,
			consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET,
		}[random.IntN(11)],
	}
	switch e.GetKind() {
	case consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET:
		country := []string{"DE", "DE", "PL"}[random.IntN(3)]
		e.Attributes = &consentv1.Attributes{Country: &country}
	case consentv1.EventKind_EVENT_KIND_GRANTED:
		e.Evidence = &consentv1.Evidence{
			NoticeVersion: 1, Method: consentv1.Method_METHOD_WEB_FORM, Source: "test",
			Reference: "forms/1",
		}
		fallthrough
	case consentv1.EventKind_EVENT_KIND_REFUSED, consentv1.EventKind_EVENT_KIND_WITHDRAWN:
		e.Scope = &consentv1.Scope{Permissions: []string{permission}}
	}
	return e
}

// randomQuestion returns a check request for a random subject, with up to three other subjects as
// aliases and with random signals.
func randomQuestion(random *rand.Rand, subjects []string) Question {
	ids := random.Perm(len(subjects))
	q := Question{
		Subject:    subjects[ids[0]],
		Permission: []string{"newsletter/email", "ads", "reports", "flyers/post"}[random.IntN(4)],
	}
	if further := random.IntN(4); further > 0 {
		q.AlsoKnownAs = NewIDs()
		for _, i := range ids[1 : 1+further] {
			*q.AlsoKnownAs = append(*q.AlsoKnownAs, subjects[i])
		}
	}
	if random.IntN(2) == 0 {
		q.Signals = &Signals{
			TCString: []string{"", tcAgreed, tcRefused, "CQlH"}[random.IntN(4)],
			GPP:      []string{"", "", gppWithUSOptOut, "DBGBM"}[random.IntN(4)],
			GPC:      random.IntN(4) == 0,
		}
		if random.IntN(2) == 0 {
			q.Signals.GPPSID = []int32{2}
		}
		if random.IntN(2) == 0 {
			q.Signals.Vendors = [][]uint32{{755}, {2, 755}, {52, 2, 2}, {3, 32}}[random.IntN(4)]
		}
	}
	return q
}

// TestNearAgreesWithReplicaAboutPeople compares the answers of a near cache and of a replica over a
// random history, for random aliases and signals.
func TestNearAgreesWithReplicaAboutPeople(t *testing.T) {
	testlong.Skip(t)
	r := newFixture(t, 1)
	r.putPolicy(t, "people", signalPolicy)
	far := r.dial(t, WithTenant("people"))
	near := r.dial(t, WithTenant("people"), WithNearCache(nearBytes))
	random := rand.New(rand.NewPCG(17, 0))
	reasons, vendors, askable := map[consent.Reason]int{}, 0, 0
	for step := range 300 {
		var subjects []string
		for i := range 5 { // rotate subjects, because most end up erased
			subjects = append(subjects, fmt.Sprintf("Id%d@person-%d.example", i, step/10))
		}
		written, err := far.Write(t.Context(), &consentv1.WriteEventsRequest{
			Events: []*consentv1.Event{randomEvent(random, subjects[random.IntN(4)])},
		})
		if err != nil {
			t.Fatal(err)
		}
		at, err := consent.ParseRevision(written.GetRevision())
		if err != nil {
			t.Fatal(err)
		}
		var questions []Question
		for range 5 {
			q := randomQuestion(random, subjects)
			q.Consistency.AtLeast = at
			questions = append(questions, q)
		}
		batch, err := far.BatchCheck(t.Context(), questions)
		if err != nil {
			t.Fatal(err)
		}
		nearBatch, err := near.BatchCheck(t.Context(), questions)
		if err != nil {
			t.Fatal(err)
		}
		for i, q := range questions {
			want, err := far.Check(t.Context(), q)
			if err != nil {
				t.Fatal(err)
			}
			checked, err := q.checkedIDs(new(checkcore.IDSpace))
			if err != nil {
				t.Fatal(err)
			}
			got, err := near.near.check(limited(t), near, &q, checked)
			if err != nil {
				t.Fatal(err)
			}
			all, err := near.CheckAll(t.Context(), q, q.Permission)
			if err != nil {
				t.Fatal(err)
			}
			reasons[want.Reason]++
			if want.MayAskFrom != 0 {
				askable++
			}
			if want.AllowedVendors != nil {
				vendors += len(*want.AllowedVendors)
			}
			for way, a := range map[string]Answer{
				"Check of the near cache": got, "CheckAll": all[0].Answer,
				"BatchCheck": batch[i].Answer, "BatchCheck of the near cache": nearBatch[i].Answer,
			} {
				if diff := diffAnswers(want, a); diff != "" {
					t.Fatalf("%s(%s, %s, aliases %q, %+v) differs from a replica (-want +got):\n%s",
						way, q.Subject, q.Permission, q.alsoKnownAs(), q.Signals, diff)
				}
			}
		}
	}
	if len(reasons) < 10 || vendors == 0 || askable == 0 ||
		reasons[consent.ReasonChannelConsentRequired] == 0 {
		t.Errorf("insufficient coverage: got reasons %v, %d allowed vendors, %d results with "+
			"MayAskFrom; want at least 10 reasons including CHANNEL_CONSENT_REQUIRED, and "+
			"nonzero counts", reasons, vendors, askable)
	}
	t.Log(reasons)
}
