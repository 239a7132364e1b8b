package retention

import (
	"fmt"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// TestForgettingAllowsNothing applies the same events and policies to two simulated stores, only
// one of which deletes expired records. Apart from the two documented limitations, that store never
// allows more than the other, and a retention pass never changes its decisions.
func TestForgettingAllowsNothing(t *testing.T) {
	const runsPerCheck = 5
	deleted := 0
	parsed := map[string]*policy.Policy{}

	testrapid.Check(t, func(t *rapid.T) {
		for range runsPerCheck {
			w := newWorlds(t, parsed)
			for range rapid.IntRange(5, 25).Draw(t, "steps") {
				w.step()
			}
			deleted += w.deleted
		}
	})

	t.Logf("%d ids were deleted", deleted)
	if deleted == 0 {
		t.Error("got 0 deleted ids, want at least 1")
	}
}

// histories holds the events of two ids that are aliases of each other.
type histories [2][]event.Event

type worlds struct {
	t      *rapid.T
	parsed map[string]*policy.Policy // keyed by document; nil for an invalid policy
	tenant *policy.Tenant
	state  Tenant
	today  int

	forgetting, keeping histories
	sent                []event.Event
	deleted             int

	// These fields are indexed by id.
	wasDeleted      [2]bool
	mayMissOriginal [2]bool // received an untimed consent after deletion
}

// The first entries in each list are drawn most often, and allow records to expire.
var (
	periodChoices = []string{
		forgets, forgets, "bases: [consent], expires_after: 30d",
		"bases: [consent], expires_after: 10d, forget_after: 10d",
		"bases: [consent], expires_after: 70d, forget_after: 70d",
		"bases: [consent, legitimate_interest], assessment: LIA-1, notice_at_collection: true",
		"bases: [consent]",
	}
	settingChoices = []string{
		"description: plain", "description: plain", "description: plain", "tcf: [1]",
		"proof_required: false", "double_opt_in: true", "once: true", "dormant_after: 5d",
	}
	channelChoices = []string{"web: ", "web: , app: ", "app: "}
	permissions    = []string{"ads/web", "ads/web", "ads/app", "stats/web"}

	kindChoices = []event.Kind{
		event.Granted, event.Refused, event.Granted, event.Withdrawn, event.Confirmed,
		event.EvidenceAdded, event.Used, event.Requested,
	}
)

func pick[T any](t *rapid.T, label string, choices ...T) T {
	return rapid.SampledFrom(choices).Draw(t, label)
}

func newWorlds(t *rapid.T, parsed map[string]*policy.Policy) *worlds {
	w := &worlds{t: t, parsed: parsed, state: Tenant{Clock: StartClock(start)}}
	w.tenant = newTenant(t, purpose("other", "bases: [consent]"))
	w.changePolicy()
	return w
}

func (w *worlds) drawPurposes() []string {
	const noAds = "direct_marketing: false"
	channels := fmt.Sprintf("channels: {%s}", pick(w.t, "channels", channelChoices...))
	period := pick(w.t, "period", periodChoices...)

	return []string{
		purpose("ads", noAds, channels, period, pick(w.t, "setting", settingChoices...)),
		purpose("stats", noAds, "channels: {web: }", pick(w.t, "other", forgets, periodChoices[4])),
	}
}

func (w *worlds) step() {
	switch pick(w.t, "step", "event", "wait", "event", "replay", "policy") {
	case "event":
		w.write(w.drawEvent())
	case "replay":
		w.replay()
	case "policy":
		w.changePolicy()
	default:
		for range pick(w.t, "days", 31, 11, 1, 71, 400) {
			w.today++
			w.state.Clock = w.state.Clock.Advance(onDay(w.today))
		}
	}

	w.deleteExpired()
	allowed := w.allowed(&w.keeping)
	for _, question := range w.allowed(&w.forgetting) {
		if !slices.Contains(allowed, question) && !w.isBeyondLimits(question) {
			w.t.Fatalf("check of %s = ALLOW with retention, want DENY as without it", question)
		}
	}
}

// isBeyondLimits reports whether one of the limitations in the package comment applies to c.
func (w *worlds) isBeyondLimits(c check) bool {
	lacksAlias := c.withAlias && w.wasDeleted[1-c.id]
	return w.mayMissOriginal[c.id] ||
		(lacksAlias && slices.ContainsFunc(w.keeping[c.id], isUntimedConsent))
}

func isUntimedConsent(e event.Event) bool { return !e.IsDenial() && (e.Stamped || e.Undated) }

func (w *worlds) changePolicy() {
	text := document(w.drawPurposes()...)
	pol, isKnown := w.parsed[text]
	if !isKnown {
		pol, _ = rules.ParsePolicy([]byte(text))
		w.parsed[text] = pol
	}
	if pol == nil {
		return // the settings are invalid for these legal bases
	}

	next := bind(w.t, w.tenant, pol)
	if w.state.CheckPolicy(next, nil, w.tenant.Policy) == nil {
		w.tenant = next
	}
}

func (w *worlds) drawEvent() event.Event {
	n := w.today - pick(w.t, "age", 0, 0, 3, 40)
	e := eventOn(pick(w.t, "kind", kindChoices...), pick(w.t, "permission", permissions...), n)
	e.OccurredAt += consent.Time(len(w.sent))

	switch {
	case e.IsDenial():
		w.change(&e, "none", "purpose")
	case e.Kind == event.Granted:
		w.nameForm(&e)
		w.change(&e, "none", "none", "no proof", "string", "end")
		w.change(&e, "none", "undated", "stamped")
	default:
		w.nameForm(&e)
	}
	return e
}

var changes = map[string]change{
	"none": func(*event.Event) {}, "purpose": ofPurpose, "end": endsSoon,
	"undated": undated, "stamped": stamped,
	"no proof": func(e *event.Event) { e.Evidence = event.Evidence{} },
	"string": func(e *event.Event) {
		fromString(e)
		e.Evidence.Reference = fmt.Sprint("strings/", e.Scope.Permissions[0], e.OccurredAt/day)
	},
}

func (w *worlds) change(e *event.Event, names ...string) {
	changes[pick(w.t, "change", names...)](e)
}

// nameForm sets an event's form reference to one of a few values. References aren't shared between
// permissions: once an alias is deleted, it can't supply the original time for a replay of its form
// under a permission without forget_after.
func (w *worlds) nameForm(e *event.Event) {
	e.Evidence.Reference = fmt.Sprint(e.Scope.Permissions[0], pick(w.t, "form", 1, 2, 3))
}

// replay sends an earlier event again, under either id.
func (w *worlds) replay() {
	if len(w.sent) == 0 {
		return
	}

	e := pick(w.t, "original", w.sent...)
	if rapid.Bool().Draw(w.t, "losesTime") {
		e.OccurredAt = onDay(w.today) + consent.Time(len(w.sent))
		w.change(&e, "stamped", "undated")
	}
	w.write(e)
}

func (w *worlds) write(e event.Event) {
	w.sent = append(w.sent, e)
	id := rapid.IntRange(0, 1).Draw(w.t, "id")

	// The server accepts only opt-outs for an undeclared permission.
	if !e.IsDenial() && w.tenant.Policy.Permission(e.Scope.Permissions[0]) == nil {
		return
	}

	w.forgetting[id] = append(w.forgetting[id], e)
	w.keeping[id] = append(w.keeping[id], e)
	if w.wasDeleted[id] && isUntimedConsent(e) {
		w.mayMissOriginal[id] = true
	}
}

func (w *worlds) now() consent.Time { return onDay(w.today) + day/24 }

func (w *worlds) records(h *histories) [2]rules.Record {
	return [2]rules.Record{fold(w.t, w.tenant, h[0]...), fold(w.t, w.tenant, h[1]...)}
}

// deleteExpired simulates the store's retention pass.
func (w *worlds) deleteExpired() {
	by := NewRules(w.tenant, w.state.Clock.Trusted)
	keepsID := func(e event.Event) bool { return !IsPlain(&e) || IsUndatedConsent(&e) }

	for id, record := range w.records(&w.forgetting) {
		footprint := by.Expired(record)
		if footprint == nil || slices.ContainsFunc(w.forgetting[id], keepsID) {
			continue
		}

		w.wasDeleted[id] = true
		before := slices.DeleteFunc(w.allowed(&w.forgetting), w.isBeyondLimits)
		w.state = w.state.WithDeleted(footprint, w.tenant.Names, 0, w.now())
		w.forgetting[id] = nil
		w.deleted++

		after := slices.DeleteFunc(w.allowed(&w.forgetting), w.isBeyondLimits)
		if !slices.Equal(before, after) {
			w.t.Fatalf("allowed checks after deleting id %d = %v, want %v", id, after, before)
		}
	}
}

// check is a check request for one permission.
type check struct {
	id                    int
	permission            string
	withAlias, withString bool
}

func (c check) String() string {
	return fmt.Sprintf("%s for id %d (alias: %t, TC string: %t)",
		c.permission, c.id, c.withAlias, c.withString)
}

// allowed returns the checks that are allowed given the histories h.
func (w *worlds) allowed(h *histories) (checks []check) {
	records := w.records(h)
	withString := rules.Question{Signal: rules.Signal{Kind: rules.SignalGiven, At: w.now()}}

	for id, alone := range records {
		for aliases, record := range []rules.Record{
			alone, alone.WithDenialsOf(records[1-id], w.tenant),
		} {
			for i := range w.tenant.Policy.Permissions {
				p := &w.tenant.Policy.Permissions[i]
				if rules.Decide(p, record, rules.Question{}, w.now()).Allowed {
					checks = append(checks, check{id, p.Name, aliases > 0, false})
				}
				if p.TCF != 0 && rules.Decide(p, record, withString, w.now()).Allowed {
					checks = append(checks, check{id, p.Name, aliases > 0, true})
				}
			}
		}
	}
	return checks
}
