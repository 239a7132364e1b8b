package simulate

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testcrash"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const optOutPolicy = `
tcf: {vendor: 755, consent: [1, 3, 4, 5, 6]}
purposes:
  ads: {bases: [consent], profiling_for_marketing: true, gpc: objection, tcf: [1, 3, 4]}
  statistics: {bases: [consent], expires_after: 1d}
  newsletter: {bases: [consent], direct_marketing: true, channels: {email: }}
  reminders: {bases: [consent], channels: {push: }}
  offers: {bases: [existing_customer], direct_marketing: true, channels: {email: }}
  fraud:
    bases: [legitimate_interest]
    assessment: LIA-1
    notice_at_collection: true
    overriding_grounds: repeated chargebacks
  census: {bases: [public_task], exempt_from: {erasure: public_interest}}
  orders: {bases: [contract], necessary_for_contract: true, channels: {email: }}
  recalls: {bases: [vital_interest]}
  invoices: {bases: [legal_obligation], statute: AO 147, exempt_from: {erasure: legal_obligation}}
`

// An action is something that a person says, or that the shop records about them.
type action string

const (
	withdraws         action = "withdraws"
	refuses           action = "refuses"
	objects           action = "objects"
	objectsMarketing  action = "objects to marketing"
	objectsProcessing action = "objects to processing"
	objectsProfiling  action = "objects to profiling"
	suppresses        action = "is suppressed"
	erases            action = "is erased"
	erasesOtherID     action = "is erased under a linked id"
	guardianRefuses   action = "guardian refuses"
	sendsGPC          action = "sends GPC"
	rejectsBanner     action = "rejects the banner"

	acceptsBanner  action = "accepts the banner"
	consents       action = "consents"
	liftsObjection action = "lifts all objections"
	unsuppresses   action = "is unsuppressed"
	guardianAgrees action = "guardian agrees"
	hasGrounds     action = "overriding grounds"
	invalidates    action = "consent is invalid"
	restricts      action = "is restricted"
	bounces        action = "bounces"
	links          action = "links"
	unlinks        action = "unlinks"
	retracts       action = "retraction"
)

// optOutsOf lists by hand the actions that can deny each permission of optOutPolicy.
var optOutsOf = func() map[string][]action {
	saysNo := []action{withdraws, refuses, objects, objectsProcessing}
	erasure := []action{erases, erasesOtherID}
	marketing := []action{objectsMarketing, suppresses}
	guardian := []action{guardianRefuses}
	profiling := []action{objectsProfiling, sendsGPC, rejectsBanner}

	return map[string][]action{
		"ads":              slices.Concat(saysNo, erasure, marketing, guardian, profiling),
		"statistics":       slices.Concat(saysNo, erasure, guardian),
		"newsletter/email": slices.Concat(saysNo, erasure, marketing, guardian),
		"reminders/push":   slices.Concat(saysNo, erasure, marketing, guardian),
		"offers/email":     slices.Concat(saysNo, erasure, marketing),
		"fraud":            slices.Concat(saysNo, erasure),
		"census":           saysNo,
		"orders/email":     {erases},
		"recalls":          {erases},
		"invoices":         nil,
	}
}()

// revokedBy maps an opt-out to the action that clears its time. The other opt-outs keep their time.
var revokedBy = map[action]action{
	objects: liftsObjection, objectsMarketing: liftsObjection, objectsProcessing: liftsObjection,
	objectsProfiling: liftsObjection, sendsGPC: liftsObjection, suppresses: unsuppresses,
	guardianRefuses: guardianAgrees,
}

// step is an action under one id.
type step struct {
	action      action
	id          string
	at          time.Time
	scope       string // a permission, a purpose, "/channel", or empty for everything
	revision    string
	isRetracted bool
}

func (s step) covers(permission string) bool {
	// An opt-out of the newsletter refuses the address, which is all that the offers rest on.
	if permission == "offers/email" && strings.HasPrefix(s.scope, "newsletter") {
		return true
	}
	return strings.HasPrefix(permission, s.scope) || strings.HasSuffix(permission, s.scope)
}

// biography is the history of a person with two ids, and the naive oracle of their opt-out times.
type biography []step

// last returns the time of the latest action of a kind under one of the ids.
func (b biography) last(a action, ids ...string) (at time.Time) {
	for _, s := range b {
		if s.action == a && !s.isRetracted && (ids == nil || slices.Contains(ids, s.id)) {
			at = s.at
		}
	}
	return at
}

func (b biography) optedOutAt(id, permission string) (at time.Time) {
	isLinked, unlinkedAt := !b.last(links).IsZero(), b.last(unlinks)
	for _, s := range b {
		if s.action == erases && s.id != id {
			s.action = erasesOtherID
		}

		isShared := isLinked && (unlinkedAt.IsZero() || s.at.Before(unlinkedAt))
		switch {
		case s.isRetracted, s.id != id && !isShared:
		case !slices.Contains(optOutsOf[permission], s.action), !s.covers(permission):
		case b.last(revokedBy[s.action], id, s.id).After(s.at):
		case permission == "fraud" && s.action != erases && b.last(hasGrounds, id).After(s.at):
		default:
			at = s.at
		}
	}
	return at
}

// TestOptOutTimes compares the opt-out times of random histories with the oracle after each step.
func TestOptOutTimes(t *testing.T) {
	const steps = 12
	seed := testcrash.Seed(t)

	synctest.Test(t, func(t *testing.T) {
		r := startReplica(t, firstDay, false)
		r.putPolicy(optOutPolicy)

		people := make([]biography, cmp.Or(*peopleFlag, 100))
		var ids []string
		var random []dice
		for number := range people {
			ids = append(ids, fmt.Sprint("customer-", number), fmt.Sprint("cookie-", number))
			random = append(random, newDice(seed, number, lifeStream))
		}

		for day := range steps {
			r.advanceTo(timeOn(day, openingTime))
			for number := range people {
				people[number] = people[number].extend(r, random[number], ids[2*number:][:2])
			}

			for permission := range optOutsOf {
				for i, got := range r.optOutTimes("", permission, ids...) {
					b := people[i/2]
					if want := b.optedOutAt(ids[i], permission); !got.Equal(want) {
						t.Fatalf("opt-out time of %s for %s = %v, want %v, after\n%v",
							ids[i], permission, got, want, b)
					}
				}
			}
		}
	})
}

func (b biography) String() (text string) {
	for _, s := range b {
		text += fmt.Sprintf("%s %s: %s %s (retracted: %t)\n",
			s.at.Format(time.DateOnly), s.id, s.action, s.scope, s.isRetracted)
	}
	return text
}

func pick[T any](random dice, choices ...T) T { return choices[random.IntN(len(choices))] }

// extend records a random step, unless the step makes no sense yet.
func (b biography) extend(r *replica, random dice, ids []string) biography {
	s := step{id: pick(random, ids...), at: r.now()}
	s.action = pick(random, withdraws, refuses, objects, objectsMarketing, objectsProcessing,
		objectsProfiling, suppresses, erases, guardianRefuses, sendsGPC, rejectsBanner,
		acceptsBanner, consents, consents, liftsObjection, unsuppresses, guardianAgrees, hasGrounds,
		invalidates, restricts, bounces, links, links, links, unlinks, retracts, retracts)
	event := &consentv1.Event{
		Subject: s.id, Kind: eventKinds[s.action], Objection: objectionKinds[s.action],
		OccurredAt: timestamppb.New(s.at),
		Evidence: &consentv1.Evidence{
			Method: consentv1.Method_METHOD_WEB_FORM, Source: "shop",
			Reference: fmt.Sprint("forms/", random.Uint64()),
		},
	}

	isRepeated := !b.last(s.action).IsZero()
	switch s.action {
	case withdraws, refuses, objects, objectsMarketing, objectsProcessing:
		s.scope = pick(random, "", "", "ads", "statistics", "newsletter", "newsletter/email",
			"orders/email", "/email", "/push", "fraud", "invoices")
		event.Scope = scopeOf(s.scope)
	case objectsProfiling:
		// Together with a general objection to the same name, this one counts as a signal, and
		// denies the ads. The model omits that case.
		s.scope = pick(random, "", "ads", "reminders/push")
		event.Scope = scopeOf(s.scope)
	case consents, invalidates:
		event.Scope = scopeOf(pick(random, "ads", "statistics", newsletter, "reminders/push"))
	case hasGrounds:
		event.Scope = scopeOf("fraud")
	case bounces:
		event.Scope = scopeOf("/email")
	case guardianRefuses, guardianAgrees:
		event.Attributes = &consentv1.Attributes{GuardianAuthorised: new(s.action == guardianAgrees)}
	case links, unlinks:
		if isRepeated || (s.action == unlinks && b.last(links).IsZero()) {
			return b
		}
		if s.action == links {
			event.Linked = []string{ids[1-slices.Index(ids, s.id)]}
		}
	case retracts:
		i := random.IntN(len(b) + 1)
		if i == len(b) || !b[i].canBeRetracted() {
			return b
		}
		b[i].isRetracted = true
		s.id = b[i].id
		event = &consentv1.Event{Subject: s.id, Kind: event.GetKind()}
		event.Retraction = &consentv1.Retraction{
			Revision: b[i].revision, Reason: "wrong person", Author: "service desk",
		}
	case sendsGPC, rejectsBanner, acceptsBanner:
		// The model omits a repeated GPC signal, unless somebody has consented in between.
		if s.action == sendsGPC && isRepeated {
			return b
		}
		if _, err := r.records.RecordSignal(r.t.Context(), s.signal()); err != nil {
			r.t.Fatal(err)
		}
		return append(b, s)
	}

	response, err := r.records.WriteEvents(r.t.Context(),
		&consentv1.WriteEventsRequest{Events: []*consentv1.Event{event}})
	if err != nil {
		r.t.Fatalf("WriteEvents(%v) = %v, after\n%v", event, err, b)
	}
	s.revision = response.GetRevision()
	return append(b, s)
}

func (s step) canBeRetracted() bool {
	kinds := []action{withdraws, refuses, objects, objectsProfiling, suppresses, erases}
	return slices.Contains(kinds, s.action) && !s.isRetracted
}

func (s step) signal() *consentv1.RecordSignalRequest {
	if s.action == sendsGPC {
		return &consentv1.RecordSignalRequest{
			Subject: s.id, OccurredAt: timestamppb.New(s.at), Signals: &consentv1.Signals{Gpc: true},
		}
	}

	said := statement{at: s.at, id: s.id, kind: refused}
	if s.action == acceptsBanner {
		said.kind = granted
	}
	return trueTimes.signalOf(said)
}

func scopeOf(name string) *consentv1.Scope {
	switch channel, isChannel := strings.CutPrefix(name, "/"); {
	case name == "":
		return nil
	case isChannel:
		return &consentv1.Scope{Channels: []string{channel}}
	case name == "newsletter":
		return &consentv1.Scope{Purposes: []string{name}}
	default:
		return &consentv1.Scope{Permissions: []string{name}}
	}
}

var eventKinds = map[action]consentv1.EventKind{
	withdraws:         withdrawn,
	refuses:           refused,
	objects:           consentv1.EventKind_EVENT_KIND_OBJECTED,
	objectsMarketing:  consentv1.EventKind_EVENT_KIND_OBJECTED,
	objectsProcessing: consentv1.EventKind_EVENT_KIND_OBJECTED,
	objectsProfiling:  consentv1.EventKind_EVENT_KIND_OBJECTED,
	suppresses:        consentv1.EventKind_EVENT_KIND_SUPPRESSED,
	erases:            erased,
	guardianRefuses:   consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET,
	consents:          granted,
	liftsObjection:    consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED,
	unsuppresses:      consentv1.EventKind_EVENT_KIND_UNSUPPRESSED,
	guardianAgrees:    consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET,
	hasGrounds:        consentv1.EventKind_EVENT_KIND_GROUNDS_RECORDED,
	invalidates:       consentv1.EventKind_EVENT_KIND_INVALIDATED,
	restricts:         consentv1.EventKind_EVENT_KIND_RESTRICTED,
	bounces:           undeliverable,
	links:             linked,
	unlinks:           unlinked,
	retracts:          consentv1.EventKind_EVENT_KIND_RETRACTED,
}

var objectionKinds = map[action]consentv1.ObjectionKind{
	objectsMarketing:  consentv1.ObjectionKind_OBJECTION_KIND_MARKETING,
	objectsProcessing: consentv1.ObjectionKind_OBJECTION_KIND_PROCESSING,
	objectsProfiling:  consentv1.ObjectionKind_OBJECTION_KIND_PROFILING,
}

// TestForgettingDeletesOptOutTimes checks that the time goes with the record, and not before.
func TestForgettingDeletesOptOutTimes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const days = 3
		p := &publisher{t: t, replica: startReplica(t, firstDay, true), ids: map[string]idFacts{}}
		p.settings = publisherSettings{analytics: "bases: [consent]", days: days}
		p.makePass(keyDay)

		said := statement{id: "anna", kind: withdrawn, permissions: []string{analytics}}
		p.send(0, message{statement: said, route: prompt, event: eventOf(said)})

		for day := range 2 * days {
			p.replica.advanceTo(timeOn(day, policyTime))
			p.makePass(keyDay + 1 + day)

			got := p.replica.optOutTimes(forgetting, analytics, said.id)[0]
			if isDue := day >= days; got.IsZero() != isDue {
				t.Errorf("day %d: opt-out time = %v, want it deleted: %t", day, got, isDue)
			}
		}
	})
}

// optOutTimes returns the time of each id's latest opt-out, or the zero time.
func (r *replica) optOutTimes(tenant, permission string, ids ...string) (times []time.Time) {
	r.t.Helper()
	stream, err := r.permissions.CheckSegment(r.t.Context())
	if err != nil {
		r.t.Fatal(err)
	}
	defer stream.CloseSend()

	// Recv reports any error of Send.
	_ = stream.Send(&consentv1.CheckSegmentRequest{Message: &consentv1.CheckSegmentRequest_Segment{
		Segment: &consentv1.Segment{
			Tenant:     tenant,
			Permission: permission,
			Form:       consentv1.SegmentForm_SEGMENT_FORM_OPT_OUT_TIMES,
		},
	}})
	_ = stream.Send(&consentv1.CheckSegmentRequest{Message: &consentv1.CheckSegmentRequest_Subjects{
		Subjects: &consentv1.SubjectList{Ids: ids},
	}})
	response, err := stream.Recv()
	if err != nil || len(response.GetAnswers()) != 8*len(ids) {
		r.t.Fatalf("CheckSegment() = %v, %v, want %d times", response, err, len(ids))
	}

	for answer := range slices.Chunk(response.GetAnswers(), 8) {
		times = append(times, consent.Time(binary.BigEndian.Uint64(answer)).Std())
	}
	return times
}
