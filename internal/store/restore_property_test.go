package store

import (
	"fmt"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// restoredPolicies holds three versions of a policy, which differ in strictness and in their
// purposes.
var restoredPolicies = [...]string{`
notice: {current: 3, min_material: 3}
marketing_without_consent:
  default: DE
  by_country:
    DE:
      email: {consumers: existing_customer, businesses: existing_customer, source: Sec. 7(3) UWG}
      post: {consumers: legitimate_interest, businesses: legitimate_interest, source: Art. 6 GDPR}
    PL:
      email: {source: Art. 398 PKE}
purposes:
  news: {direct_marketing: true, bases: [consent, existing_customer], channels: {email: {}}}
  stock: {direct_marketing: true, bases: [consent], once: true, channels: {email: {}}}
  offers: {direct_marketing: true, ends_with_contract: true, bases: [consent], channels: {email: }}
  catalogue:
    direct_marketing: true
    bases: [legitimate_interest]
    relationships: [customer]
    assessment: LIA-1
    notice_at_collection: true
    channels: {post: {}}
  bills: {direct_marketing: false, bases: [contract], necessary_for_contract: true}
`, `
notice: {current: 4, min_material: 4}
purposes:
  news: {direct_marketing: true, double_opt_in: true, bases: [consent], channels: {email: {}}}
  bills: {direct_marketing: false, bases: [contract], necessary_for_contract: true}
`, `
purposes:
  news: {direct_marketing: true, bases: [consent, existing_customer], channels: {email: {}}}
  games:
    profiling_for_marketing: true
    bases: [legitimate_interest]
    assessment: LIA-1
    notice_at_collection: true
`}

// TestRestoreAllowsNothingNew restores a backup over random later states while writes continue. No
// decision may change from DENY to ALLOW unless the restore report lists the subject. A second
// restore must change nothing.
func TestRestoreAllowsNothingNew(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const subjects = 3
	runs := uint64(0)
	testrapid.Check(t, func(rt *rapid.T) {
		runs++
		f := newFeeder(t, openStore(t, Options{}))
		f.putRestored(rapid.IntRange(0, 2).Draw(rt, "policy"))
		write := func(label string, most int) {
			for range rapid.IntRange(0, most).Draw(rt, label) {
				key := nthKey(uint64(rapid.IntRange(1, subjects).Draw(rt, "subject")))
				switch rapid.IntRange(0, 9).Draw(rt, "what") {
				case 0:
					f.putRestored(rapid.IntRange(0, 2).Draw(rt, "policy"))
				case 1:
					f.apply(Command{Write: &WriteCommand{
						Tenant: testTenant, RequestID: f.id(), Events: linkEvents(0, nthKey(1), key),
					}})
				case 2:
					if events := history(t, f.store, key); len(events) > 0 {
						of := rapid.SampledFrom(events).Draw(rt, "event")
						f.apply(f.command(key, event.Event{
							Kind: event.Retracted, Retraction: event.Retraction{Of: of.Event.ID()},
						}))
					}
				default:
					f.apply(f.command(key, drawAnyFact(rt)))
				}
			}
		}
		write("events before", 10)
		stream := snapshotOf(t, f.store)
		write("events since", 10)

		var before map[Key][]string
		report := f.replace(t, 10*runs, stream, func() {
			write("events meanwhile", 3)
			before = f.answers(subjects, f.stamp+1)
		})
		now := f.stamp + 1
		after := f.answers(subjects, now)
		for key, allowed := range after {
			isNamed := slices.ContainsFunc(report.Subjects, func(s AllowedSubject) bool {
				return s.Key == key
			})
			for _, question := range allowed {
				if !isNamed && !slices.Contains(before[key], question) {
					rt.Fatalf("restore newly allows %v for %s, want the subject listed in "+
						"report %+v", key, question, report)
				}
			}
		}
		f.replaceKeeping(t, 10*runs+1, stream)
		if diff := cmp.Diff(after, f.answers(subjects, now)); diff != "" {
			rt.Fatalf("decisions changed after a second restore (-first +second):\n%s", diff)
		}
		if !f.replaysAlike() {
			rt.Fatal("replaying the log produced a different state")
		}
	})
}

// putRestored applies one of restoredPolicies.
func (f *feeder) putRestored(version int) {
	f.tb.Helper()
	f.apply(Command{Policy: &PolicyCommand{
		Tenant: testTenant, RequestID: f.id(), Document: []byte(restoredPolicies[version]),
	}})
}

// TestRestoreKeepsLimits checks that a restore keeps later events that restrict a permission
// allowed in the backup.
func TestRestoreKeepsLimits(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	yes, no, poland, child := true, false, "PL", event.Date{Year: 2020, Month: 1, Day: 1}
	set := func(a event.Attributes) event.Event {
		return event.Event{Kind: event.AttributesSet, Attributes: a}
	}
	contract, ended := set(event.Attributes{ContractActive: &yes}),
		set(event.Attributes{ContractActive: &no})
	bought := set(event.Attributes{
		Relationship: event.RelationshipCustomer, AddressFromSale: &yes, OptOutNoticeGiven: &yes,
	})
	for i, tt := range []struct {
		name, permission string
		before, since    []event.Event
	}{
		{"a birth date", "news/email", []event.Event{granted(0, "news/email")},
			[]event.Event{set(event.Attributes{BirthDate: &child})}},
		{"a country", "news/email", []event.Event{bought},
			[]event.Event{set(event.Attributes{Country: &poland})}},
		{"another relationship", "catalogue/post", []event.Event{bought},
			[]event.Event{set(event.Attributes{Relationship: event.RelationshipFormerCustomer})}},
		{"the end of a contract", "bills", []event.Event{contract}, []event.Event{ended}},
		{"a contract that began and ended again", "offers/email",
			[]event.Event{ended, granted(0, "offers/email")}, []event.Event{contract, ended}},
		{"a use", "stock/email", []event.Event{granted(0, "stock/email")},
			[]event.Event{eventAt(event.Used, 0, "stock/email")}},
		{"a guardian's no", "news/email", []event.Event{granted(0, "news/email"), set(
			event.Attributes{BirthDate: &child, GuardianAuthorised: &yes})},
			[]event.Event{set(event.Attributes{GuardianAuthorised: &no})}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{}))
			f.putRestored(0)
			isAllowed := func() bool {
				p := f.store.Head().Tenants[testTenant].Policy.Permission(tt.permission)
				q := rules.Question{SimilarGoods: true}
				return rules.Decide(p, f.record(nthKey(1)), q, f.stamp).Allowed
			}
			for _, e := range tt.before {
				f.newest(e)
			}
			stream, allowed := snapshotOf(t, f.store), isAllowed()
			for _, e := range tt.since {
				f.newest(e)
			}
			denied := !isAllowed()
			report := f.replace(t, uint64(i+1), stream)
			if !allowed || !denied || isAllowed() || report.Allowed != 0 {
				t.Errorf("allowed in backup = %t, denied later = %t, allowed after restore = %t, "+
					"report = %+v, want true, true, false, Allowed 0",
					allowed, denied, isAllowed(), report)
			}
		})
	}
}

// TestRestoreKeepsUnlinked restores a backup after two ids were linked and unlinked. A withdrawal
// recorded after the unlink must not affect the other id.
func TestRestoreKeepsUnlinked(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.newest(granted(0, "news/email"))
	stream := snapshotOf(t, f.store)
	f.apply(Command{Write: &WriteCommand{
		Tenant: testTenant, RequestID: f.id(), Events: linkEvents(0, nthKey(1), nthKey(2)),
	}})
	f.newest(eventAt(event.Unlinked, 0))
	f.apply(f.command(nthKey(2), eventAt(event.Withdrawn, 0)))
	isGiven := func() bool { return f.consent("news/email").State == rules.StateGiven }
	unlinked := isGiven()
	f.replaceKeeping(t, 1, stream)
	if !unlinked || !isGiven() {
		t.Errorf("consent given = %t before and %t after the restore, want true for both",
			unlinked, isGiven())
	}
}

// TestRestoreKeepsReplayedLink restores a backup with a link that was later removed, recreated and
// removed again. The subject stays unlinked only if the history retains the second link, so that
// link must survive repeated restores.
func TestRestoreKeepsReplayedLink(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	link := func() {
		f.apply(Command{Write: &WriteCommand{
			Tenant: testTenant, RequestID: f.id(), Events: linkEvents(0, nthKey(1), nthKey(2)),
		}})
	}
	f.newest(granted(0, "news/email"))
	link()
	stream := snapshotOf(t, f.store)
	f.newest(eventAt(event.Unlinked, 0))
	link()
	f.newest(eventAt(event.Unlinked, 0))
	f.apply(f.command(nthKey(2), eventAt(event.Withdrawn, 0)))
	for restores := range uint64(3) {
		if state := f.consent("news/email").State; state != rules.StateGiven {
			t.Fatalf("consent state after %d restores = %v, want StateGiven", restores, state)
		}
		f.replaceKeeping(t, restores+1, stream)
	}
}

// TestRestoreKeepsPolicies checks that restoring an older backup keeps the newest policy.
func TestRestoreKeepsPolicies(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	empty := snapshotOf(t, f.store)
	f.putRestored(0)
	f.newest(granted(0, "news/email"))
	first := snapshotOf(t, f.store)
	f.putRestored(1)
	f.putRestored(2)
	third := snapshotOf(t, f.store)
	policy := func() string {
		p, err := f.store.Policy(testTenant, 0)
		if err != nil {
			t.Fatal(err)
		}
		return string(p.Document)
	}
	for i, tt := range []struct {
		stream               []byte
		backup, after, holds int
	}{
		{third, 0, 0, 2},
		{first, 1, 3, 2},
		{empty, 0, 3, 2},
	} {
		report := f.replace(t, uint64(i+1), tt.stream)
		var want []ReplacedPolicy
		if tt.after != 0 {
			want = []ReplacedPolicy{{testTenant, 3, int64(tt.backup), int64(tt.after)}}
		}
		if diff := cmp.Diff(want, report.Policies); diff != "" || policy() != restoredPolicies[tt.holds] {
			t.Errorf("restore %d: report.Policies (-want +got):\n%s\npolicy = %q, want "+
				"restoredPolicies[%d]", i, diff, policy(), tt.holds)
		}
	}
	if !f.replaysAlike() {
		t.Error("replaying the log produced a different state")
	}
}

// answers returns, for each subject, the allowed combinations of permission and check parameters.
func (f *feeder) answers(subjects uint64, now consent.Time) map[Key][]string {
	allowed := map[Key][]string{}
	tenant := f.store.Head().Tenants[testTenant]
	for n := range subjects {
		key := nthKey(n + 1)
		for i := range tenant.Policy.Permissions {
			p := &tenant.Policy.Permissions[i]
			for _, q := range [...]rules.Question{{}, {SimilarGoods: true},
				{SubjectType: consent.Business, SimilarGoods: true}} {
				if rules.Decide(p, f.record(key), q, now).Allowed {
					allowed[key] = append(allowed[key], fmt.Sprint(p.Name, q.SimilarGoods, q.SubjectType))
				}
			}
		}
	}
	return allowed
}

// drawAnyFact draws an event of any kind, mostly without a time.
func drawAnyFact(t *rapid.T) event.Event {
	some := func(label string, scopes ...[]string) event.Scope {
		return event.Scope{Permissions: rapid.SampledFrom(scopes).Draw(t, label)}
	}
	single := [][]string{
		{"news/email"}, {"stock/email"}, {"offers/email"}, {"catalogue/post"}, {"games"},
	}
	e := event.Event{Kind: rapid.SampledFrom([]event.Kind{
		1, 1, 1, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 10, 11, 12, 13, 14, 15, 16, 17, 17, 17, 17, 18, 19, 22,
	}).Draw(t, "kind")}
	switch e.Kind {
	case event.Granted, event.Requested, event.Confirmed, event.EvidenceAdded, event.Used:
		e.Scope = some("permission", single...)
		e.Evidence = event.Evidence{
			NoticeVersion: rapid.Uint32Range(2, 4).Draw(t, "notice"), Method: event.MethodWebForm,
			Source: "checkout", Reference: fmt.Sprint(rapid.IntRange(1, 4).Draw(t, "form")),
		}
		if e.Kind == event.Granted && rapid.IntRange(0, 3).Draw(t, "a term") == 3 {
			e.Terms.ExpiresAt = firstStamp + 10*second
		}
	case event.Withdrawn, event.Refused, event.Objected, event.ObjectionLifted,
		event.Invalidated, event.Undeliverable, event.Deliverable, event.GroundsRecorded:
		e.Scope = some("scope", append(single, nil)...)
		if e.Kind == event.Objected || e.Kind == event.ObjectionLifted {
			e.Objection = event.ObjectionKind(rapid.IntRange(0, 3).Draw(t, "objection"))
		}
	case event.AttributesSet:
		e.Attributes = drawAttributes(t)
	default:
	}
	return e
}

func drawAttributes(t *rapid.T) (a event.Attributes) {
	answer := func(of **bool, label string) {
		if n := rapid.IntRange(0, 3).Draw(t, label); n > 1 {
			yes := n == 2
			*of = &yes
		}
	}
	answer(&a.GuardianAuthorised, "guardian")
	answer(&a.AddressFromSale, "sale")
	answer(&a.OptOutNoticeGiven, "notice given")
	answer(&a.ContractActive, "contract")
	answer(&a.Business, "business")
	a.Relationship = event.Relationship(rapid.IntRange(0, 3).Draw(t, "relationship"))
	if country := rapid.SampledFrom([]string{"-", "", "DE", "PL"}).Draw(t, "country"); country != "-" {
		a.Country = &country
	}
	if year := rapid.SampledFrom([]uint16{0, 1, 1980, 2020}).Draw(t, "born"); year > 1 {
		a.BirthDate = &event.Date{Year: year, Month: 1, Day: 1}
	} else if year == 1 {
		a.BirthDate = &event.Date{}
	}
	return a
}
