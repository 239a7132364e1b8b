package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
)

// scanningNode counts the scans of the guard, and runs a hook after the first one.
type scanningNode struct {
	*cluster.Node
	scans     atomic.Int64
	afterScan atomic.Pointer[func()]
}

func (n *scanningNode) EachChangedRecord(
	ctx context.Context, t *policy.Tenant, after consent.Revision, f func(rules.Record) error,
) error {
	n.scans.Add(1)
	err := n.Node.EachChangedRecord(ctx, t, after, f)
	if hook := n.afterScan.Swap(nil); hook != nil {
		(*hook)()
	}
	return err
}

// guardRig is a server on a real node.
type guardRig struct {
	rig
	node *scanningNode
}

func newGuardRig(t *testing.T) *guardRig {
	t.Helper()
	node, err := cluster.Open(t.Context(), cluster.Options{
		InMemory:     true,
		MaxStaleness: time.Minute,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { node.Close() })
	testwait.For(t, "the node to be ready", func() bool { return node.Ready() == nil })

	r := &guardRig{node: &scanningNode{Node: node}}
	o := optionsOf(node)
	o.Records = r.node
	_, r.conn = serve(t, o)
	r.connect(r.conn)
	return r
}

func (r *guardRig) put(
	t *testing.T, request *consentv1.PutPolicyRequest,
) (*consentv1.PutPolicyResponse, error) {
	t.Helper()
	return r.policies.PutPolicy(background(t), request)
}

func (r *guardRig) mustPut(t *testing.T, tenant, document string) {
	t.Helper()
	must[*consentv1.PutPolicyResponse](t)(
		r.put(t, &consentv1.PutPolicyRequest{Tenant: tenant, Document: document}))
}

// Settings and purposes of the guard's tests.
const (
	interest   = "bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true"
	noAds      = interest + ", direct_marketing: false"
	profiling  = interest + ", profiling_for_marketing: true"
	byConsent  = "bases: [consent], direct_marketing: false"
	byStatute  = "bases: [legal_obligation], statute: AO, direct_marketing: false"
	byPost     = ", channels: {post: }"
	withString = byConsent + ", tcf: [1, 3]"
)

// purposes returns a policy with a purpose "other", and the given pairs of a name and its settings.
func purposes(pairs ...string) string {
	document := "purposes:\n  other: {" + noAds + "}\n"
	for pair := range slices.Chunk(pairs, 2) {
		document += fmt.Sprintf("  %s: {%s}\n", pair[0], pair[1])
	}
	if strings.Contains(document, "tcf:") {
		document += "tcf: {vendor: 755, consent: [1, 3]}\n"
	}
	return document
}

func objection(subject string, permissions ...string) *consentv1.Event {
	return eventOf(subject, consentv1.EventKind_EVENT_KIND_OBJECTED, permissions...)
}

func TestPolicyGuard(t *testing.T) {
	t.Parallel()
	type events = []*consentv1.Event
	var (
		objects    = events{objection(anna, "a")}
		suppressed = events{{Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_SUPPRESSED}}
		restricted = events{{Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_RESTRICTED}}
		erased     = events{{Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_ERASED}}
	)
	withdrawal := eventOf(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, "a")
	withdrawal.OccurredAt = ago(100 * 24 * time.Hour)
	oldConsent := grant(anna, "a", func(e *consentv1.Event) { e.OccurredAt = ago(72 * time.Hour) })
	refusesLetters := objection(anna)
	refusesLetters.Scope = &consentv1.Scope{Channels: []string{"letter"}}

	const letters, byLetter = "channels: {letter: post}\n", ", channels: {letter: }"
	const onePerson = "would allow 1 person who has opted out"
	const anyScans, noScan = false, true
	r := newGuardRig(t)
	for i, test := range []struct {
		name string
		// versions are applied in order, and the events follow the first. Only the last version may
		// be refused, with a message that contains want.
		versions   []string
		events     events
		want       string
		isOrdinary bool
	}{
		{"rename", []string{purposes("a", noAds), purposes("b", noAds)},
			events{objection(anna, "a"), objection("bob", "a"), objection("carl", "other")},
			"2 people who have opted out: b (after an opt-out of a,", anyScans},
		{"rename with another basis", []string{purposes("a", byConsent), purposes("b", byStatute)},
			events{withdrawal}, onePerson, anyScans},
		{"rename without an objector", []string{purposes("a", noAds), purposes("b", noAds)},
			events{objection(anna, "other")}, "", anyScans},
		{"rename under consent", []string{purposes("a", byConsent), purposes("b", byConsent)},
			events{withdrawal}, "", noScan},
		{"rename under a consent string",
			[]string{purposes("a", withString), purposes("b", withString)},
			events{withdrawal}, onePerson, anyScans},
		{"rename that keeps a suppression",
			[]string{purposes("a", profiling), purposes("b", profiling)}, suppressed, "", anyScans},
		{"rename of a purpose and its channel, in two steps", []string{
			letters + purposes("a", noAds+byLetter),
			letters + purposes("a", noAds+byLetter, "b", noAds+byPost),
			letters + purposes("b", noAds+byPost),
		}, events{refusesLetters}, onePerson, anyScans},
		{"remove, then add", []string{purposes("a", noAds), purposes(), purposes("b", noAds)},
			objects, onePerson, anyScans},
		{"remove, add something else, then add", []string{
			purposes("a", noAds), purposes(), purposes("c", byConsent),
			purposes("c", byConsent, "b", noAds),
		}, objects, onePerson, anyScans},
		{"add, then remove", []string{
			purposes("a", noAds), purposes("a", noAds, "b", noAds), purposes("b", noAds),
		}, objects, onePerson, anyScans},
		{"remove, then restore with another basis",
			[]string{purposes("a", noAds), purposes(), purposes("a", byStatute)},
			objects, onePerson, anyScans},
		{"remove, then restore", []string{purposes("a", noAds), purposes(), purposes("a", noAds)},
			objects, "", noScan},
		{"remove", []string{purposes("a", noAds), purposes()}, objects, "", noScan},
		{"add long after a harmless rename", []string{
			purposes("a", profiling), purposes("b", profiling),
			purposes("b", profiling, "c", noAds),
		}, suppressed, "", anyScans},
		{"rename under consent, then another basis",
			[]string{purposes("a", noAds), purposes("b", byConsent), purposes("b", noAds)},
			objects, onePerson, anyScans},
		{"rename to an undocumented interest", []string{
			purposes("a", noAds),
			purposes("b", "bases: [legitimate_interest], direct_marketing: false"),
		}, objects, onePerson, anyScans},
		{"rename before the objector is a customer", []string{
			purposes("a", noAds+", relationships: [customer]"),
			purposes("b", noAds+", relationships: [customer]"),
		}, objects, onePerson, anyScans},
		{"remove, then add with a channel",
			[]string{purposes("a", noAds), purposes(), purposes("b", noAds+byPost)},
			objects, onePerson, anyScans},
		{"remove, then add a duty", []string{
			purposes("a", noAds), purposes(), purposes("b", byStatute),
		}, objects, "", noScan},
		{"remove, add a duty, then give it another basis", []string{
			purposes("a", noAds), purposes(), purposes("b", byStatute), purposes("b", noAds),
		}, objects, onePerson, anyScans},
		{"remove, add advertising, then reclassify it", []string{
			purposes("a", noAds), purposes(), purposes("b", interest+", direct_marketing: true"),
			purposes("b", noAds),
		}, objects, onePerson, anyScans},
		{"reclassify, remove, then add the old settings", []string{
			purposes("a", noAds), purposes("a", interest+", direct_marketing: true"), purposes(),
			purposes("b", noAds),
		}, objects, onePerson, anyScans},
		{"drop the channel, remove, then add on another channel", []string{
			purposes("a", noAds+", channels: {web: }"), purposes("a", noAds), purposes(),
			purposes("b", noAds+", channels: {app: }"),
		}, events{objection(anna, "a/web")}, onePerson, anyScans},
		{"remove, then add advertising on a contract", []string{
			purposes("a", interest), purposes(),
			purposes("b", "bases: [contract], necessary_for_contract: true, direct_marketing: true"),
		}, objects, onePerson, anyScans},
		{"remove, then add without a marketing key", []string{
			purposes("a", noAds), purposes(), purposes("b", profiling),
		}, objects, onePerson, anyScans},
		{"remove, and loosen an older purpose",
			[]string{purposes("a", noAds, "b", byConsent), purposes("b", noAds)},
			objects, onePerson, anyScans},
		{"remove without an orphaned opt-out", []string{
			purposes("a", profiling), purposes("a", profiling, "b", noAds), purposes("b", noAds),
		}, suppressed, "", anyScans},
		{"first channel", []string{
			purposes("a", noAds), purposes("a", noAds, "b", noAds),
			purposes("a", noAds+byPost, "b", noAds),
		}, objects, "", anyScans},
		{"first channel and a new purpose",
			[]string{purposes("a", noAds), purposes("a", noAds+byPost, "b", noAds)},
			objects, onePerson, anyScans},

		{"renamed channels keep their opt-outs", []string{
			purposes("a", noAds+", channels: {web: , post: }"),
			"channels: {site: web, letter: post}\n" +
				purposes("a", noAds+", channels: {site: , letter: }"),
		}, events{objection(anna, "a/web")}, "", anyScans},
		{"channel of another kind", []string{
			purposes("a", noAds+", channels: {web: }"), purposes("a", noAds+", channels: {app: }"),
		}, events{objection(anna, "a/web")}, onePerson, anyScans},

		{"basis without opt-outs", []string{purposes("a", noAds), purposes("a", byStatute)},
			objects, onePerson + ": a.", anyScans},
		{"basis that keeps the opt-out", []string{purposes("a", byConsent), purposes("a", noAds)},
			events{withdrawal, objection("bob", "other")}, "", anyScans},
		{"no longer profiling", []string{
			purposes("a", profiling+", gpc: objection"), purposes("a", noAds+", gpc: objection"),
		}, suppressed, onePerson, anyScans},
		{"marketing key turns false", []string{
			purposes("a", interest+byPost+", direct_marketing: true"), purposes("a", noAds+byPost),
		}, suppressed, onePerson, anyScans},
		{"marketing key is dropped, then false", []string{
			purposes("a", interest+byPost+", direct_marketing: true"),
			purposes("a", interest+byPost), purposes("a", noAds+byPost),
		}, suppressed, onePerson, anyScans},
		{"marketing key turns false under consent", []string{
			purposes("a", "bases: [consent], direct_marketing: true"+byPost),
			purposes("a", byConsent+byPost), purposes("a", noAds+byPost),
		}, suppressed, onePerson, anyScans},
		{"contract that the objector lacks", []string{
			purposes("a", noAds),
			purposes("a", "bases: [contract], necessary_for_contract: true"),
		}, objects, onePerson, anyScans},
		{"exemption from restriction", []string{
			purposes("a", byStatute),
			purposes("a", byStatute+", exempt_from: {restriction: storage}"),
		}, restricted, onePerson, anyScans},
		{"exemption from erasure", []string{
			purposes("a", byStatute),
			purposes("a", byStatute+", exempt_from: {erasure: legal_obligation}"),
		}, erased, onePerson, anyScans},
		{"unconfirmed consent after a withdrawal",
			[]string{purposes("a", byConsent+", double_opt_in: true"), purposes("a", byConsent)},
			events{withdrawal, oldConsent}, onePerson, anyScans},
		{"longer consent after a withdrawal",
			[]string{purposes("a", byConsent+", expires_after: 1d"), purposes("a", byConsent)},
			events{withdrawal, oldConsent}, "", anyScans},

		{"Global Privacy Control",
			[]string{purposes("a", noAds+", gpc: objection"), purposes("a", noAds)},
			objects, "terminal_equipment): a", anyScans},
		{"rename that drops a signal",
			[]string{purposes("a", noAds+", gpc: objection"), purposes("b", noAds)},
			events{objection(anna, "other")}, "terminal_equipment): b", anyScans},
		{"remove, then add without the signal",
			[]string{purposes("a", noAds+", gpc: objection"), purposes(), purposes("b", noAds)},
			events{objection(anna, "other")}, "terminal_equipment): b", anyScans},
		{"first channel that drops a signal",
			[]string{purposes("a", noAds+", gpc: objection"), purposes("a", noAds+byPost)},
			events{objection(anna, "other")}, "terminal_equipment): a/post", anyScans},
		{"device access", []string{
			purposes("a", byConsent+", terminal_equipment: true"), purposes("a", byConsent),
		}, events{oldConsent}, "terminal_equipment): a", anyScans},
		{"consent strings", []string{purposes("a", withString), purposes("a", byConsent)},
			events{oldConsent}, "terminal_equipment): a", anyScans},
		{"keep_case is set", []string{purposes(), "keep_case: true\n" + purposes()},
			events{objection(anna, "other"), grant("bob", "other")},
			"the records of 2 people, including 1 person who has opted out", anyScans},
		{"keep_case is cleared", []string{"keep_case: true\n" + purposes(), purposes()},
			events{objection(anna, "other")}, "changes keep_case", anyScans},
		{"keep_case without records", []string{purposes(), "keep_case: true\n" + purposes()},
			nil, "", anyScans},
		{"keep_case in the first policy", []string{"", "keep_case: true\n" + purposes()},
			objects, "changes keep_case", anyScans},

		{"first policy", []string{"", purposes("b", noAds)}, objects, "", noScan},
		{"same policy", []string{purposes("a", noAds), purposes("a", noAds)}, objects, "", noScan},
		{"title", []string{purposes("a", noAds), purposes("a", noAds+", title: A")},
			objects, "", noScan},
		{"new purposes", []string{
			purposes("a", interest+byPost+", direct_marketing: true"),
			purposes("a", interest+byPost+", direct_marketing: true", "b", noAds+byPost,
				"c", interest+byPost+", direct_marketing: true"),
		}, events{objection(anna, "a/post"), objection("bob", "b/post")}, "", noScan},
		{"classified purpose", []string{purposes("a", interest), purposes("a", noAds)},
			suppressed, "", noScan},
		{"classified messages", []string{
			purposes("a", interest+byPost, "b", interest+byPost+", direct_marketing: true"),
			purposes("a", noAds+byPost, "b", interest+byPost+", direct_marketing: true"),
		}, events{suppressed[0], objection("bob", "a/post")}, "", noScan},
		{"classified after its first channel", []string{
			purposes("a", interest), purposes("a", interest+", channels: {web: }"),
			purposes("a", noAds+", channels: {web: }"),
		}, suppressed, "", anyScans},
		{"classified signal",
			[]string{purposes("a", profiling), purposes("a", profiling+", gpc: ignore")},
			suppressed, "", noScan},
		{"classified with another basis",
			[]string{purposes("a", interest), purposes("a", byStatute)},
			objects, onePerson, anyScans},
	} {
		t.Run(test.name, func(t *testing.T) {
			tenant := fmt.Sprint("case_", i)
			last := len(test.versions) - 1
			for number, document := range test.versions[:last] {
				if document != "" {
					r.mustPut(t, tenant, document)
				}
				if number == 0 && test.events != nil {
					must[*consentv1.WriteEventsResponse](t)(r.records.WriteEvents(background(t),
						&consentv1.WriteEventsRequest{Tenant: tenant, Events: test.events}))
				}
			}

			r.node.scans.Store(0)
			r.wantRefusal(t, tenant, test.versions[last], test.want)
			if scans := r.node.scans.Load(); test.isOrdinary && scans > 0 {
				t.Errorf("the guard scanned the records %d times, want no scan", scans)
			}
		})
	}
}

// TestConfirmationCoversOneVersion confirms a needless refusal, and then really renames the
// purpose.
func TestConfirmationCoversOneVersion(t *testing.T) {
	t.Parallel()
	r := newGuardRig(t)
	r.mustPut(t, defaultTenant, purposes("a", noAds+", gpc: objection"))
	r.write(t, objection(anna, "a"))

	r.wantRefusal(t, defaultTenant, purposes("fraud", noAds), "1 person")
	r.wantRefusal(t, defaultTenant, purposes("fraud", noAds+", title: Fraud"), "")
	r.wantRefusal(t, defaultTenant, purposes("fraud", noAds, "b", noAds),
		"b (after an opt-out of a, which it may replace). It also would ignore opt-outs")
}

// TestRefusalNamesEveryReplacement checks that an unrelated purpose doesn't hide a real rename.
func TestRefusalNamesEveryReplacement(t *testing.T) {
	t.Parallel()
	r := newGuardRig(t)
	r.mustPut(t, defaultTenant, purposes("analytics", noAds, "heatmaps", noAds))
	r.mustPut(t, defaultTenant, purposes("analytics", noAds, "heatmaps", noAds, "errors", noAds))
	r.write(t, objection(anna, "analytics", "heatmaps"))

	const cause = " (after an opt-out of analytics, heatmaps, which it may replace)"
	r.wantRefusal(t, defaultTenant, purposes("errors", noAds, "insights", noAds),
		"1 person who has opted out: errors"+cause+", insights"+cause)
}

func TestPreviewNamesUnrelatedPermissions(t *testing.T) {
	t.Parallel()
	r := newGuardRig(t)
	const web, app = ", channels: {web: }", ", channels: {app: }"
	later := []string{
		"b", byStatute, "c", noAds + app, "d", interest + ", direct_marketing: true",
		"e", profiling, "f", byConsent + app,
	}
	old := []string{"a", noAds + ", profiling_for_marketing: false" + web}
	r.mustPut(t, defaultTenant, purposes(old...))
	r.mustPut(t, defaultTenant, purposes(append(old, later...)...))

	unrelatedIn := func(document string) []string {
		request := &consentv1.PutPolicyRequest{Document: document, ValidateOnly: true}
		return must[*consentv1.PutPolicyResponse](t)(r.put(t, request)).GetUnrelated()
	}
	want := []string{
		"b doesn't count as a replacement of a/web, because no opt-out can stop it",
		"c/app doesn't count as a replacement of a/web, because it has another kind of channel",
		"d doesn't count as a replacement of a/web, because its direct_marketing differs",
		"e doesn't count as a replacement of a/web, because its profiling_for_marketing differs",
	}
	if got := unrelatedIn(purposes(later...)); !slices.Equal(got, want) {
		t.Errorf("unrelated = %q, want %q", got, want)
	}

	r.mustPut(t, defaultTenant, purposes(later...))
	if got := unrelatedIn(purposes(later...) + "# A comment.\n"); len(got) > 0 {
		t.Errorf("unrelated of the next version = %q, want none", got)
	}
}

// TestOrdinaryVersionsPass applies twenty versions of a shop's policy. Somebody has opted out of
// each purpose that is retired.
func TestOrdinaryVersionsPass(t *testing.T) {
	t.Parallel()
	const (
		ads      = "bases: [consent], direct_marketing: true"
		byEmail  = ", channels: {email: }"
		bySMS    = ", channels: {sms: }"
		onWeb    = ", channels: {web: }"
		contract = "bases: [contract], necessary_for_contract: true, direct_marketing: false"
	)
	declared := map[string]string{}
	var refused []int
	r := newGuardRig(t)
	for i, changes := range []map[string]string{
		{
			"newsletter": ads + byEmail, "raffle": ads + byEmail, "orders": contract + byEmail,
			"analytics": noAds + onWeb, "recommendations": profiling + onWeb,
		},
		{"invoices": byStatute},
		{"raffle": ""},
		{"advent": ads + byEmail},
		{"fraud": noAds},
		{"advent": ""},
		{"orders": contract + ", channels: {email: , sms: }"},
		{"flash_sales": ads + bySMS},
		{"catalog": interest + ", direct_marketing: true" + byPost},
		{"flash_sales": ""},
		{"surveys": byConsent + byEmail},
		{"newsletter": ads + byEmail + ", title: Our news"},
		{"returns": contract},
		{"surveys": ""},
		{"launch": ads + ", channels: {push: }"},
		{"catalog": ""},
		{"warranty": byStatute + byEmail},
		{"launch": ""},
		{"analytics": ""},
		{"loyalty": ads + byEmail},
	} {
		for name, settings := range changes {
			declared[name] = settings
			if settings == "" {
				optOut := objection("refuses-" + name)
				optOut.Scope = &consentv1.Scope{Purposes: []string{name}}
				r.write(t, optOut)
				delete(declared, name)
			}
		}

		var pairs []string
		for name, settings := range declared {
			pairs = append(pairs, name, settings)
		}
		request := &consentv1.PutPolicyRequest{Document: purposes(pairs...)}
		if _, err := r.put(t, request); err != nil {
			wantError(t, err, codes.FailedPrecondition, "ALLOWS_OPTED_OUT")
			refused = append(refused, i+1)
			request.AllowOptedOut = true
			must[*consentv1.PutPolicyResponse](t)(r.put(t, request))
		}
	}

	// The fraud check came later than analytics, and could be its new name.
	if want := []int{19}; !slices.Equal(refused, want) {
		t.Errorf("versions that need a confirmation = %v, want %v", refused, want)
	}
}

// wantRefusal previews and stores a policy. If want is empty, the policy must need no confirmation.
func (r *guardRig) wantRefusal(t *testing.T, tenant, document, want string) {
	t.Helper()
	request := &consentv1.PutPolicyRequest{Tenant: tenant, Document: document, ValidateOnly: true}
	refusal := must[*consentv1.PutPolicyResponse](t)(r.put(t, request)).GetRefusal()
	if !strings.Contains(refusal, want) || (refusal == "") != (want == "") {
		t.Fatalf("refusal of the preview = %q, want %q", refusal, want)
	}

	request.ValidateOnly = false
	if want != "" {
		_, err := r.put(t, request)
		got := wantError(t, err, codes.FailedPrecondition, "ALLOWS_OPTED_OUT").Message()
		namesFlags := strings.Contains(got, "--allow-opted-out") &&
			strings.Contains(got, "allow_opted_out")
		if got != refusal || !namesFlags {
			t.Errorf("PutPolicy() = %q, want the preview's %q, with the flag and field",
				got, refusal)
		}
		request.AllowOptedOut = true
	}

	stored := must[*consentv1.PutPolicyResponse](t)(r.put(t, request))
	if want != "" && !stored.GetChanged() {
		t.Error("the refused policy was stored before it was confirmed")
	}
}

// TestPolicyGuardSeesConcurrentChanges changes the tenant after the guard has read its records.
func TestPolicyGuardSeesConcurrentChanges(t *testing.T) {
	t.Parallel()
	r := newGuardRig(t)
	for tenant, change := range map[string]func(tenant string){
		"opt_out": func(tenant string) {
			_, err := r.records.WriteEvents(background(t), &consentv1.WriteEventsRequest{
				Tenant: tenant,
				Events: []*consentv1.Event{objection("bob", "a")},
			})
			if err != nil {
				t.Errorf("WriteEvents() during the examination = %v, want nil", err)
			}
		},
		"policy": func(tenant string) {
			_, err := r.put(t, &consentv1.PutPolicyRequest{
				Tenant:   tenant,
				Document: purposes("a", noAds, "c", noAds),
			})
			if err != nil {
				t.Errorf("PutPolicy() during the examination = %v, want nil", err)
			}
		},
	} {
		r.mustPut(t, tenant, purposes("a", noAds))
		must[*consentv1.WriteEventsResponse](t)(r.records.WriteEvents(background(t),
			&consentv1.WriteEventsRequest{
				Tenant: tenant,
				Events: []*consentv1.Event{objection(anna, "c")},
			}))

		r.node.afterScan.Store(new(func() { change(tenant) }))
		_, err := r.put(t, &consentv1.PutPolicyRequest{
			Tenant:   tenant,
			Document: purposes("b", noAds),
		})
		wantError(t, err, codes.FailedPrecondition, "ALLOWS_OPTED_OUT")
	}
}

// TestPolicyGuardFailsClosed checks that neither a sample nor a failed scan lets a policy through.
func TestPolicyGuardFailsClosed(t *testing.T) {
	r := newRig(t, func(o *Options) { o.Records = emptySampler{o.Records} })
	r.memory.put(t, defaultTenant, purposes("a", noAds))
	r.write(t, objection(anna, "a"))
	request := &consentv1.PutPolicyRequest{Document: purposes("b", noAds), AllowEstimate: true}

	_, err := r.policies.PutPolicy(background(t), request)
	wantError(t, err, codes.FailedPrecondition, "ALLOWS_OPTED_OUT")

	r.memory.failWith(func(call string) error {
		if call == "EachRecord" {
			return consent.ErrNotReady
		}
		return nil
	})
	_, err = r.policies.PutPolicy(background(t), request)
	wantError(t, err, codes.Unavailable, "NOT_READY")
}

// emptySampler draws samples that miss every record.
type emptySampler struct{ Records }

func (emptySampler) SampleRecords(
	context.Context, *policy.Tenant, func() bool, func(rules.Record) error,
) (float64, error) {
	return 0.01, nil
}
