package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// retiringPurposes holds the purposes from which the tests build their policies.
var retiringPurposes = map[string]string{
	"raffle": "{bases: [consent], direct_marketing: true, channels: {email: }}",
	"offers": "{bases: [consent], direct_marketing: true, channels: {email: }}",
	"deals": "{bases: [consent], direct_marketing: true, double_opt_in: true, " +
		"channels: {email: }}",
	"texts": "{bases: [consent], direct_marketing: true, channels: {sms: }}",
	"stats": "{bases: [consent], direct_marketing: false}",
	"trends": "{bases: [legitimate_interest], direct_marketing: false, assessment: LIA-1, " +
		"notice_at_collection: true}",
}

// countingReplica is a real replica that counts the reads of policy versions, and can fail them.
type countingReplica struct {
	*fullReplica
	policyReads atomic.Int64
	failsReads  atomic.Bool
}

func (r *countingReplica) Policy(
	ctx context.Context, tenant string, version int64,
) (backend.PolicyVersion, error) {
	r.policyReads.Add(1)
	if r.failsReads.Load() {
		return backend.PolicyVersion{}, errors.New("injected read error")
	}
	return r.fullReplica.Policy(ctx, tenant, version)
}

// retiringRig is a server with a real store, whose policy changes.
type retiringRig struct {
	rig
	store *countingReplica
}

// newRetiringRig applies each of the versions, as by apply.
func newRetiringRig(t *testing.T, versions ...string) *retiringRig {
	t.Helper()
	r := openRetiringRig(t, cluster.Options{InMemory: true})
	r.apply(t, versions...)
	return r
}

func openRetiringRig(t *testing.T, options cluster.Options) *retiringRig {
	t.Helper()
	node := must[*cluster.Node](t)(cluster.Open(t.Context(), options))
	t.Cleanup(func() { node.Close() })
	testwait.For(t, "the replica to be ready", func() bool { return node.Ready() == nil })

	store := &countingReplica{fullReplica: &fullReplica{Node: node}}
	o := Options{
		State: store, Records: store, Policies: store, Cluster: store, Watching: store,
		Logger: slog.New(slog.DiscardHandler),
	}
	if usesSidecar(t) {
		behindSidecar(t, &o)
	}

	r := &retiringRig{store: store}
	r.server, r.conn = serve(t, o)
	r.connect(r.conn)
	return r
}

// apply stores a policy for each version, which lists keys of retiringPurposes.
func (r *retiringRig) apply(t *testing.T, versions ...string) {
	t.Helper()
	for _, version := range versions {
		document := "purposes:\n"
		for name := range strings.FieldsSeq(version) {
			document += fmt.Sprintf("  %s: %s\n", name, retiringPurposes[name])
		}

		r.store.waitForNextStamp(t)
		put := backend.PolicyPut{
			Tenant: defaultTenant, RequestID: newWriteID(), Document: []byte(document),
		}
		if _, _, err := r.store.PutPolicy(t.Context(), put); err != nil {
			t.Fatal(err)
		}
	}
	r.store.waitForNextStamp(t)
}

// wantUncovered writes events, and checks whether the response lists a name.
func (r *retiringRig) wantUncovered(t *testing.T, want bool, sent ...*consentv1.Event) {
	t.Helper()
	reply := r.write(t, sent...)
	isListed := len(reply.GetUncovered()) > 0
	hasEffect := slices.Contains(reply.GetEffects(), consentv1.Effect_EFFECT_UNCOVERED)
	if isListed != want || (hasEffect && !want) {
		t.Errorf("WriteEvents(%v) = uncovered %q with effects %v, want uncovered = %t",
			sent, listed(reply.GetUncovered()), reply.GetEffects(), want)
	}
	r.store.waitForNextStamp(t)
}

// datedEvent returns an event for anna with the given age, and with its own proof.
func datedEvent(kind consentv1.EventKind, age time.Duration, names ...string) *consentv1.Event {
	e := eventOf(anna, kind, names...)
	e.OccurredAt = ago(age)
	e.Evidence = &consentv1.Evidence{
		Method: consentv1.Method_METHOD_EMAIL, Source: "crm", Reference: uuid.New().String(),
	}
	return e
}

func datedWithdrawal(age time.Duration, names ...string) *consentv1.Event {
	return datedEvent(consentv1.EventKind_EVENT_KIND_WITHDRAWN, age, names...)
}

func datedConsent(age time.Duration, names ...string) *consentv1.Event {
	return datedEvent(consentv1.EventKind_EVENT_KIND_GRANTED, age, names...)
}

func asUndated(e *consentv1.Event) *consentv1.Event {
	e.Undated = true
	return e
}

func TestResentEventsOfARetiredPermissionAreUnchanged(t *testing.T) {
	const raffle = "raffle/email"
	r := newRetiringRig(t, "raffle texts stats")
	byChannel := datedWithdrawal(4 * time.Hour)
	byChannel.Scope.Channels = []string{"email"}
	byPurpose := datedWithdrawal(3 * time.Hour)
	byPurpose.Scope.Purposes = []string{"raffle"}
	sync := []*consentv1.Event{
		asUndated(datedConsent(12*time.Hour, raffle)),
		datedEvent(consentv1.EventKind_EVENT_KIND_REQUESTED, 11*time.Hour, raffle),
		datedConsent(10*time.Hour, raffle, "stats"),
		datedEvent(consentv1.EventKind_EVENT_KIND_CONFIRMED, 9*time.Hour, raffle),
		datedEvent(consentv1.EventKind_EVENT_KIND_USED, 8*time.Hour, raffle),
		datedEvent(consentv1.EventKind_EVENT_KIND_OBJECTED, 7*time.Hour, raffle),
		datedEvent(consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED, 6*time.Hour, raffle),
		datedWithdrawal(5*time.Hour, raffle),
		byChannel,
		byPurpose,
		datedWithdrawal(2*time.Hour, "raffle"),
	}
	r.write(t, sync...)
	want := r.write(t, sync...).GetEffects()
	r.apply(t, "texts stats")

	reply := r.write(t, sync...)
	if !slices.Equal(reply.GetEffects(), want) || len(reply.GetUncovered()) > 0 {
		t.Errorf("WriteEvents() = %v, want the effects %v, and no uncovered names", reply, want)
	}

	for _, isLive := range []bool{false, true} {
		rows := importRows(1, len(sync), func(i int) *consentv1.Event { return sync[i-1] })
		replies, err := importAll(t, &r.rig, importStart(&consentv1.Import{Live: isLive}), rows)
		if err != nil || len(replies) != 1 || len(replies[0].GetUncovered()) > 0 {
			t.Fatalf("ImportEvents(live: %t) = %v, %v, want no uncovered names",
				isLive, replies, err)
		}
		for _, result := range replies[0].GetResults() {
			if result.GetStatus() != nil {
				t.Errorf("ImportEvents(live: %t) rejected a row: %v", isLive, result)
			}
		}
	}
}

func TestConsentToARetiredPermissionNeedsAnEarlierTime(t *testing.T) {
	r := newRetiringRig(t, "raffle stats", "stats")
	for name, change := range map[string]func(*consentv1.Event){
		"after the removal":  func(e *consentv1.Event) { e.OccurredAt = ago(0) },
		"without a time":     func(e *consentv1.Event) { e.OccurredAt = nil },
		"stamped":            func(e *consentv1.Event) { e.Stamped = true },
		"undated, until now": func(e *consentv1.Event) { e.OccurredAt, e.Undated = ago(0), true },
		"in the future":      func(e *consentv1.Event) { e.OccurredAt = ago(-time.Hour) },
		"misspelled":         func(e *consentv1.Event) { e.Scope.Permissions[0] = "rafle/email" },
		"only the purpose":   func(e *consentv1.Event) { e.Scope.Permissions[0] = "raffle" },
	} {
		t.Run(name, func(t *testing.T) {
			sent := events(grant(anna, "raffle/email", change))
			_, err := r.records.WriteEvents(background(t), sent)
			wantError(t, err, codes.NotFound, "UNKNOWN_PERMISSION")
		})
	}
}

// A retired permission may be restored, so an email must not confirm its phone number.
func TestConfirmationOfARetiredPermissionNeedsItsMethod(t *testing.T) {
	r := newRetiringRig(t, "texts stats", "stats")
	byEmail := datedEvent(consentv1.EventKind_EVENT_KIND_CONFIRMED, time.Hour, "texts/sms")
	_, err := r.records.WriteEvents(background(t), events(byEmail))
	wantViolation(t, err, "events[0].evidence.method")
}

func TestUsesOfARetiredPermission(t *testing.T) {
	r := newRetiringRig(t, "raffle stats", "stats")
	uses := &consentv1.RecordUsesRequest{
		Permission: "raffle/email",
		Subjects:   &consentv1.SubjectList{Ids: []string{anna}},
		UsedAt:     ago(time.Hour),
	}
	must[*consentv1.RecordUsesResponse](t)(r.records.RecordUses(background(t), uses))

	for _, usedAt := range []*timestamppb.Timestamp{nil, ago(0)} {
		uses.UsedAt = usedAt
		_, err := r.records.RecordUses(background(t), uses)
		wantError(t, err, codes.NotFound, "UNKNOWN_PERMISSION")
	}
}

func TestOptOutFromARetiredPermission(t *testing.T) {
	tests := []struct {
		name     string
		versions []string
		// These fields say whether an opt-out is uncovered: one from before the removal, the same
		// for a person with an older consent to offers/email, and one from after the removal.
		before, beforeIfAllowed, after bool
	}{
		{"no successor", []string{"raffle offers", "offers"}, false, false, false},
		{"an unrelated successor", []string{"raffle stats", "stats", "stats texts"},
			false, false, false},
		{"a rename", []string{"raffle", "offers"}, true, true, true},
		{"added before the removal", []string{"raffle", "raffle offers", "offers"},
			false, false, true},
		{"added after the removal", []string{"raffle stats", "stats", "stats offers"},
			false, true, true},
		{"renamed twice", []string{"raffle", "deals", "offers"}, false, true, true},
		{"declared again", []string{"raffle", "offers", "raffle offers"}, false, false, false},
		{"retired again", []string{"raffle stats", "stats", "raffle stats", "stats offers"},
			true, true, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := newRetiringRig(t, tt.versions...)
			scopes := []*consentv1.Scope{
				{Permissions: []string{"raffle/email"}},
				{Permissions: []string{"raffle"}},
				{Purposes: []string{"raffle"}},
			}
			send := func(want bool, at *timestamppb.Timestamp) {
				t.Helper()
				for _, scope := range scopes {
					optOut := datedWithdrawal(0)
					optOut.OccurredAt, optOut.Scope = at, scope
					r.wantUncovered(t, want, optOut)
					r.wantUncovered(t, want, optOut) // a resend has the same answer
				}
			}

			send(tt.before, ago(time.Hour))
			send(tt.after, ago(0))
			send(tt.after, nil)
			send(tt.after, ago(-time.Hour))

			if strings.Contains(tt.versions[len(tt.versions)-1], "offers") {
				r.write(t, datedConsent(2*time.Hour, "offers/email"))
				send(tt.beforeIfAllowed, ago(time.Hour))
			}
			r.wantUncovered(t, true, datedWithdrawal(time.Hour, "raffle/email", "rafle/email"))
		})
	}
}

// Each case writes an event after an opt-out from a retired permission, and resends that opt-out.
func TestLaterEventSettlesAnOptOutFromARetiredPermission(t *testing.T) {
	const offers = "offers/email"
	objection := func(kind consentv1.ObjectionKind) *consentv1.Event {
		e := datedEvent(consentv1.EventKind_EVENT_KIND_OBJECTED, 0)
		e.Scope, e.Objection = &consentv1.Scope{Everything: true}, kind
		return e
	}
	ofPerson := func(kind consentv1.EventKind) *consentv1.Event {
		return &consentv1.Event{Subject: anna, Kind: kind}
	}

	tests := []struct {
		name, successor string
		event           *consentv1.Event
		age             time.Duration // of the event
		settles         bool
	}{
		{"an opt-out", "offers", datedWithdrawal(0, offers), 0, true},
		{"an older opt-out", "offers", datedWithdrawal(0, offers), time.Hour, false},
		{"an opt-out from one of two", "offers deals", datedWithdrawal(0, offers), 0, false},
		{"a consent", "offers", datedConsent(0, offers), 0, true},
		{"a copy of an old consent", "offers", datedConsent(0, offers), time.Hour, false},
		{"an undated consent", "offers", asUndated(datedConsent(0, offers)), 0, false},
		{"an unconfirmed consent", "deals", datedConsent(0, "deals/email"), 0, false},
		{"a restriction", "offers", ofPerson(consentv1.EventKind_EVENT_KIND_RESTRICTED), 0, false},
		{"a suppression", "offers", ofPerson(consentv1.EventKind_EVENT_KIND_SUPPRESSED), 0, true},
		{"an objection to marketing", "offers",
			objection(consentv1.ObjectionKind_OBJECTION_KIND_MARKETING), 0, true},
		{"an objection that misses the successor", "trends",
			objection(consentv1.ObjectionKind_OBJECTION_KIND_MARKETING), 0, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := newRetiringRig(t, "raffle", tt.successor)
			optOut := datedWithdrawal(0, "raffle/email")
			r.wantUncovered(t, true, optOut)

			later := proto.CloneOf(tt.event)
			later.OccurredAt = ago(tt.age)
			r.write(t, later)
			r.wantUncovered(t, !tt.settles, optOut)
		})
	}
}

func TestEventThatNamesTheSuccessorIsCovered(t *testing.T) {
	r := newRetiringRig(t, "raffle", "offers")
	dryRun := events(datedWithdrawal(0, "raffle/email", "offers/email"))
	dryRun.ValidateOnly = true
	reply := must[*consentv1.WriteEventsResponse](t)(r.records.WriteEvents(background(t), dryRun))
	if names := listed(reply.GetUncovered()); len(names) > 0 {
		t.Errorf("uncovered names of a dry run = %q, want none", names)
	}

	for _, kind := range []consentv1.EventKind{
		consentv1.EventKind_EVENT_KIND_INVALIDATED, consentv1.EventKind_EVENT_KIND_UNDELIVERABLE,
	} {
		old := datedEvent(kind, 0, "raffle/email")
		r.wantUncovered(t, true, old)
		r.write(t, datedEvent(kind, 0, "offers/email"))
		r.wantUncovered(t, false, old)
	}
}

func TestLiftingEventForARetiredPermission(t *testing.T) {
	const lifted = consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED
	r := newRetiringRig(t, "raffle stats", "stats")
	r.wantUncovered(t, false, datedEvent(lifted, 0, "raffle/email"))

	r.apply(t, "stats offers")
	r.wantUncovered(t, false, datedEvent(lifted, time.Hour, "raffle/email"))
	r.wantUncovered(t, true, datedEvent(lifted, 0, "raffle/email"))
}

// An undated opt-out keeps the time of its first import.
func TestUndatedOptOutFromARetiredPermission(t *testing.T) {
	r := newRetiringRig(t, "raffle", "raffle offers")
	wantUncovered := func(subject string, want bool) {
		t.Helper()
		rows := importRows(1, 1, func(int) *consentv1.Event {
			return eventOf(subject, consentv1.EventKind_EVENT_KIND_WITHDRAWN, "raffle/email")
		})
		replies, err := importAll(t, &r.rig, importStart(&consentv1.Import{}), rows)
		if err != nil || len(replies) != 1 || len(replies[0].GetUncovered()) > 0 != want {
			t.Errorf("ImportEvents(%s) = %v, %v, want uncovered = %t", subject, replies, err, want)
		}
		r.store.waitForNextStamp(t)
	}
	wantUncovered("ben", false)
	r.apply(t, "offers")

	wantUncovered("ben", false)
	wantUncovered(anna, true)
	wantUncovered(anna, true)
	r.write(t, datedWithdrawal(0, "offers/email"))
	wantUncovered(anna, false)
}

func TestFormWithARetiredPermission(t *testing.T) {
	r := newRetiringRig(t, "raffle stats", "stats")
	wantOutcome := func(form *consentv1.RecordFormRequest, reason string, isFinal bool) error {
		t.Helper()
		outcome, err := r.records.RecordForm(background(t), form)
		got := ""
		if err != nil {
			outcome, got = rpcerror.FormOutcome(err), errorReason(err)
		}
		if got != reason || outcome.GetIsFinal() != isFinal {
			t.Errorf("RecordForm(%v) = %v, %v, want reason %q and final = %t",
				form, outcome, err, reason, isFinal)
		}
		r.store.waitForNextStamp(t)
		return err
	}

	wantOutcome(formOf("ben", time.Hour, "raffle/email", "stats"), "", true)
	wantOutcome(formOf("ben", 0, "raffle/email"), "UNKNOWN_PERMISSION", true)
	wantOutcome(formOf("ben", 0, "-raffle/email", "stats"), "", true)

	r.apply(t, "stats offers")
	oldLink := formOf(anna, 0, "-raffle/email")
	wantOutcome(oldLink, "UNCOVERED", false)
	err := wantOutcome(oldLink, "UNCOVERED", false)
	if !strings.Contains(fmt.Sprint(err), "offers/email") {
		t.Errorf("RecordForm() = %v, want an error that names the successor", err)
	}

	wantOutcome(formOf(anna, 0, "-offers/email"), "", true)
	wantOutcome(oldLink, "", true)
	wantOutcome(formOf("cem", 0, "-offers/email", "-raffle/email"), "", true)
}

func TestRetiredPermissionsSurviveARestart(t *testing.T) {
	options := cluster.Options{DataDir: t.TempDir()}
	r := openRetiringRig(t, options)
	r.apply(t, "raffle stats", "raffle stats offers")
	between := datedConsent(0, "raffle/email", "stats")
	r.apply(t, "offers")
	after := datedConsent(0, "raffle/email")
	r.apply(t, "offers texts")
	if err := r.store.Close(); err != nil {
		t.Fatal(err)
	}

	r = openRetiringRig(t, options)
	r.wantUncovered(t, false, between, datedWithdrawal(time.Hour, "raffle/email"))
	r.wantUncovered(t, true, datedWithdrawal(0, "raffle/email"))
	_, err := r.records.WriteEvents(background(t), events(after))
	wantError(t, err, codes.NotFound, "UNKNOWN_PERMISSION")
}

func TestEarlierPoliciesAreReadOnce(t *testing.T) {
	r := newRetiringRig(t, "raffle stats", "raffle stats texts", "stats texts")
	rows := importRows(1, 50, func(i int) *consentv1.Event {
		optOut := datedWithdrawal(time.Hour, "raffle/email")
		optOut.Subject = fmt.Sprint("customer-", i)
		return optOut
	})
	wantImport := func(uncovered int, reads int64) {
		t.Helper()
		before := r.store.policyReads.Load()
		replies, err := importAll(t, &r.rig, importStart(&consentv1.Import{}), rows)
		if err != nil || len(replies) != 1 || len(replies[0].GetUncovered()) != uncovered {
			t.Fatalf("ImportEvents() = %v, %v, want %d uncovered names", replies, err, uncovered)
		}
		if got := r.store.policyReads.Load() - before; got != reads {
			t.Errorf("ImportEvents() read %d policy versions, want %d", got, reads)
		}
	}

	// A failed read fails closed, and isn't cached.
	r.store.failsReads.Store(true)
	wantImport(1, 1)
	r.store.failsReads.Store(false)
	wantImport(0, 2)
	wantImport(0, 0)
}

// The store keeps replaced policies for a while, so this test uses a copy of the policy.
func TestRetiredCacheReleasesAnUnusedPolicy(t *testing.T) {
	r := newRetiringRig(t, "raffle", "offers")
	view := must[backend.View](t)(r.store.View(t.Context(), consent.Consistency{Full: true}))
	tenant := *view.Tenants[defaultTenant]
	tenant.Policy = new(*tenant.Policy)

	var cache retiredCache
	if index, err := cache.indexOf(t.Context(), r.store, &tenant); len(index) == 0 {
		t.Fatalf("indexOf() = %v, %v, want the retired permission", index, err)
	}
	tenant.Policy = nil

	testwait.For(t, "the cache to drop the unused policy", func() bool {
		runtime.GC()
		for range cache.byPolicy.Range {
			return false
		}
		return true
	})
}
