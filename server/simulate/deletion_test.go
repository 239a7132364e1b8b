package simulate

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/consentd/consentd/internal/test/testcrash"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const (
	interestKeys = "assessment: LIA-1, notice_at_collection: true"
	contractKeys = "necessary_for_contract: true"
	groundsKeys  = interestKeys + ", direct_marketing: false, overriding_grounds: fraud"
)

// storedFor has the settings of the purposes for which data is stored. The oracle reads them as
// text. Several purposes lack the marketing keys on purpose.
var storedFor = map[string]string{
	"ads":      "bases: [consent], profiling_for_marketing: true, gpc: ignore",
	"short":    "bases: [consent], direct_marketing: false, expires_after: 3d",
	"unset":    "bases: [consent]",
	"similar":  "bases: [legitimate_interest], " + interestKeys,
	"tips":     "bases: [legitimate_interest], channels: {email: }, " + interestKeys,
	"offers":   "bases: [consent], direct_marketing: true, channels: {email: }",
	"orders":   "bases: [contract], channels: {email: }, " + contractKeys,
	"support":  "bases: [contract, legitimate_interest], " + contractKeys + ", " + interestKeys,
	"service":  "bases: [legitimate_interest, contract], " + contractKeys + ", " + interestKeys,
	"backups":  "bases: [consent, contract], expires_after: 3d, " + contractKeys,
	"recalls":  "bases: [vital_interest]",
	"screens":  "bases: [legitimate_interest, legal_obligation], statute: GwG, " + interestKeys,
	"invoices": "bases: [legal_obligation], statute: AO, exempt_from: {erasure: legal_obligation}",
	"fraud":    "bases: [legitimate_interest], " + groundsKeys,
	"claims": "bases: [legitimate_interest], " + groundsKeys +
		", exempt_from: {erasure: legal_claims, restriction: legal_claims}",
	"disputes": "bases: [contract, legitimate_interest], " + contractKeys + ", " + interestKeys +
		", exempt_from: {erasure: legal_claims}",
	"sharing": "bases: [legitimate_interest], gpc: objection, " + interestKeys,
}

// The actions that only deletions depend on.
const (
	signsContract action = "signs a contract"
	endsContract  action = "ends the contract"
	unrestricts   action = "restriction ends"
	overrides     action = "consents despite a restriction"
	unsubscribes  action = "unsubscribes from the offers"
)

// aliasesInHousehold has the aliases of each id of two customers who share a laptop.
var aliasesInHousehold = map[string][]string{
	"anna":   {"phone", "laptop"},
	"ben":    {"laptop"},
	"phone":  {"anna", "laptop"},
	"laptop": {"anna", "ben", "phone"},
}

var householdIDs = []string{"anna", "ben", "phone", "laptop"}

// everything stands for the last day whose data to delete, if that is all data.
const everything = math.MaxInt

// household has one step a day, beginning on day 1. It is the naive oracle of its deletions.
type household []step

// lastDay returns the day of the latest of the actions under one of the ids, or zero.
func (h household) lastDay(ids []string, actions ...action) (day int) {
	for i, s := range h {
		if !s.isRetracted && slices.Contains(ids, s.id) && slices.Contains(actions, s.action) {
			day = i + 1
		}
	}
	return day
}

// unrevoked returns the day of the latest action under one of the ids that isn't revoked under that
// id or under own.
func (h household) unrevoked(ids []string, own string, a, revocation action) (day int) {
	for _, id := range ids {
		if at := h.lastDay([]string{id}, a); at > h.lastDay([]string{id, own}, revocation) {
			day = max(day, at)
		}
	}
	return day
}

// deleteUpTo returns the last day whose data to delete under an id, or zero.
func (h household) deleteUpTo(purpose, own string, deleteExpired bool) int {
	has := func(text string) bool { return strings.Contains(storedFor[purpose], text) }
	ids := append([]string{own}, aliasesInHousehold[own]...)
	under := func(id string, actions ...action) int { return h.lastDay([]string{id}, actions...) }

	erasedOn := func(id string) int {
		if has("erasure:") {
			return 0
		}
		return under(id, erases)
	}
	optedOutOn := func(id string) int {
		day := max(h.lastDay(ids, withdraws),
			h.unrevoked(ids, id, objectsProcessing, liftsObjection))
		if has("[consent") {
			day = max(day, h.lastDay(ids, refuses))
		}
		if purpose == "offers" {
			day = max(day, h.lastDay(ids, unsubscribes))
		}
		for _, other := range ids {
			if other != id {
				day = max(day, erasedOn(other))
			}
		}
		return day
	}
	hasContract := func(id string) bool {
		return has(contractKeys) && under(id, signsContract) > under(id, endsContract, erases)
	}
	hasGroundsUnder := func(id string) bool {
		return has("overriding_grounds") && erasedOn(id) == 0 &&
			under(id, hasGrounds) > max(optedOutOn(id), under(id, erases))
	}

	// An erasure removes contracts and grounds, which an exempt purpose may still need.
	mayHaveLostBasis := func(id string) bool {
		day := under(id, erases)
		lostContract := has(contractKeys) && day > under(id, endsContract)
		lostGrounds := has("overriding_grounds") && day > optedOutOn(own)
		return has("erasure:") && (lostContract || lostGrounds)
	}

	if h.unrevoked(ids, "", restricts, unrestricts) > 0 {
		return 0
	}

	// An erasure and an opt-out of declared advertising reach every basis.
	ofAllBases := erasedOn(own)
	if has("marketing: true") {
		ofAllBases = max(ofAllBases, h.lastDay(ids, objectsMarketing),
			h.unrevoked(ids, own, suppresses, unsuppresses))
	}
	latest, consentedOn := ofAllBases, 0
	if has("[consent") || has("legitimate_interest") {
		latest = max(latest, optedOutOn(own))
	}
	if has("[consent") {
		consentedOn = under(own, consents, overrides)
	}

	// A consent that a later opt-out has canceled doesn't end an erasure.
	canceledOn := max(ofAllBases, h.lastDay(ids, withdraws, refuses, erases))
	isExpired := has("expires_after: 3d") && consentedOn > 0 && len(h)-consentedOn >= 3
	isRequired := has("[vital_interest") || has("statute")
	hasReturned := slices.ContainsFunc(h[under(own, erases):],
		func(s step) bool { return s.id == own })
	switch {
	case isRequired && hasReturned:
		return ofAllBases
	case ofAllBases > 0 && consentedOn < canceledOn && !hasContract(own):
		return everything
	case isRequired, slices.ContainsFunc(ids, hasContract),
		slices.ContainsFunc(ids, hasGroundsUnder), slices.ContainsFunc(ids, mayHaveLostBasis):
		return ofAllBases
	case latest > consentedOn, isExpired && deleteExpired:
		return everything
	default:
		return latest
	}
}

// TestDeletions compares the deletions of random histories with the oracle after each step.
func TestDeletions(t *testing.T) {
	const days = 9
	seed := testcrash.Seed(t)

	synctest.Test(t, func(t *testing.T) {
		r := startReplica(t, firstDay, false)
		document := "purposes:\n"
		for purpose, settings := range storedFor {
			document += fmt.Sprintf("  %s: {%s}\n", purpose, settings)
		}
		r.putPolicy(document)

		households := make([]household, cmp.Or(*peopleFlag, 200))
		var random []dice
		for number := range households {
			random = append(random, newDice(seed, number, lifeStream))
		}

		for day := 1; day <= days; day++ {
			r.advanceTo(timeOn(day, openingTime))
			for number, h := range households {
				households[number] = append(h, h.nextStep(r, random[number], number))
			}
			for purpose := range storedFor {
				compareDeletions(r, households, purpose, day%3 != 0)
			}
		}
	})
}

func compareDeletions(r *replica, households []household, purpose string, deleteExpired bool) {
	request := &consentv1.CheckDeletionRequest{
		Permission: permissionOfPurpose(purpose), DeleteExpired: deleteExpired,
	}
	for number := range households {
		for _, id := range householdIDs {
			owner := &consentv1.DataOwner{Subject: fmt.Sprint(id, "-", number)}
			for _, alias := range aliasesInHousehold[id] {
				owner.AlsoKnownAs = append(owner.AlsoKnownAs, fmt.Sprint(alias, "-", number))
			}
			request.Owners = append(request.Owners, owner)
		}
	}

	response, err := r.permissions.CheckDeletion(r.t.Context(), request)
	if err != nil || len(response.GetDeletions()) != len(request.GetOwners()) {
		r.t.Fatalf("CheckDeletion(%s) = %v, want a deletion for each owner", purpose, err)
	}

	for i, got := range response.GetDeletions() {
		h, id := households[i/len(householdIDs)], householdIDs[i%len(householdIDs)]
		want := h.deleteUpTo(purpose, id, deleteExpired)

		isRight := got.GetAll() == (want == everything) && got.GetReason() != 0
		if want == 0 || want == everything {
			isRight = isRight && got.GetUpTo() == nil
		} else {
			isRight = isRight && got.GetUpTo().AsTime().Equal(h[want-1].at)
		}
		if !isRight {
			r.t.Fatalf("CheckDeletion(%s, %s, expired: %t) = %v, want up to step %d, after\n%v",
				purpose, id, deleteExpired, got, want, biography(h))
		}
	}
}

func permissionOfPurpose(purpose string) string {
	if strings.Contains(storedFor[purpose], "channels") {
		return purpose + "/email"
	}
	return purpose
}

// nextStep records a random step of the household with the given number.
func (h household) nextStep(r *replica, random dice, number int) step {
	s := step{id: pick(random, householdIDs...), at: r.now()}
	s.action = pick(random, consents, consents, consents, consents, overrides, withdraws, refuses,
		objectsProcessing, liftsObjection, objectsMarketing, unsubscribes, suppresses, unsuppresses,
		restricts, unrestricts, signsContract, signsContract, endsContract, erases, hasGrounds,
		bounces, sendsGPC, retracts, retracts, retracts)

	if s.action == sendsGPC {
		_, err := r.records.RecordSignal(r.t.Context(), &consentv1.RecordSignalRequest{
			Subject: fmt.Sprint(s.id, "-", number), Signals: &consentv1.Signals{Gpc: true},
		})
		if err != nil {
			r.t.Fatalf("RecordSignal() = %v, after\n%v", err, biography(h))
		}
		return s
	}

	var retraction *consentv1.Retraction
	if s.action == retracts {
		s.action = bounces // if there is nothing to retract
		if i := random.IntN(len(h) + 1); i < len(h) && h.canRetract(i) {
			h[i].isRetracted = true
			s.id, s.action = h[i].id, retracts
			retraction = &consentv1.Retraction{
				Revision: h[i].revision, Reason: "bug", Author: "ops",
			}
		}
	}

	event := &consentv1.Event{Kind: eventKinds[retracts], Retraction: retraction}
	if retraction == nil {
		event = deletionEvent(s, fmt.Sprint("forms/", random.Uint64()))
	}
	event.Subject = fmt.Sprint(s.id, "-", number)

	response, err := r.records.WriteEvents(r.t.Context(),
		&consentv1.WriteEventsRequest{Events: []*consentv1.Event{event}})
	if err != nil {
		r.t.Fatalf("WriteEvents(%v) = %v, after\n%v", event, err, biography(h))
	}
	s.revision = response.GetRevision()
	return s
}

// canRetract reports whether step i is a blocking event that no erasure has removed.
func (h household) canRetract(i int) bool {
	kinds := []action{
		withdraws, refuses, objectsProcessing, objectsMarketing, suppresses, restricts,
	}
	return slices.Contains(kinds, h[i].action) && !h[i].isRetracted &&
		h.lastDay([]string{h[i].id}, erases) <= i
}

// deletionEvent returns the event of a step, without its subject.
func deletionEvent(s step, reference string) *consentv1.Event {
	event := &consentv1.Event{
		Kind: eventKinds[s.action], Objection: objectionKinds[s.action],
		OccurredAt: timestamppb.New(s.at),
		Evidence: &consentv1.Evidence{
			Method: consentv1.Method_METHOD_WEB_FORM, Source: "shop", Reference: reference,
		},
	}
	onConsent := &consentv1.Scope{
		Permissions: []string{"ads", "short", "unset", "offers/email", "backups"},
	}

	switch s.action {
	case consents, refuses:
		event.Scope = onConsent
	case overrides:
		event.Kind, event.Scope = granted, onConsent
		event.Terms = &consentv1.GrantTerms{OverridesRestriction: true}
	case unsubscribes:
		event.Kind, event.Scope = withdrawn, scopeOf("offers/email")
	case liftsObjection:
		event.Objection = objectionKinds[objectsProcessing]
	case unrestricts:
		event.Kind = consentv1.EventKind_EVENT_KIND_UNRESTRICTED
	case signsContract, endsContract:
		event.Kind = consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET
		event.Attributes = &consentv1.Attributes{ContractActive: new(s.action == signsContract)}
	case hasGrounds:
		event.Scope = &consentv1.Scope{Permissions: []string{"fraud", "claims"}}
	case bounces:
		event.Scope = scopeOf("/email")
	}
	return event
}
