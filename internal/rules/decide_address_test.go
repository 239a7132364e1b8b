package rules

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
)

// addressHead is a policy header that allows each kind of advertising on a legal basis other than
// consent.
const addressHead = `
marketing_without_consent:
  default: FR
  by_country:
    FR:
      email: {consumers: [existing_customer, legitimate_interest], businesses: [existing_customer, legitimate_interest], source: a law}
      sms: {consumers: existing_customer, businesses: existing_customer, source: a law}
      post: {consumers: legitimate_interest, businesses: legitimate_interest, source: a law}
      phone: {businesses: presumed_consent, source: a law}
`

const addressPolicy = addressHead + `
channels: {texts: sms, letterbox: post, notices: email}
purposes:
  news: {direct_marketing: true, bases: [legitimate_interest], assessment: a, notice_at_collection: true, channels: {email: , letterbox: }}
  offers: {direct_marketing: true, bases: [consent, existing_customer], channels: {email: , texts: }}
  calls: {direct_marketing: true, bases: [presumed_consent], presumed_consent_grounds: a, channels: {phone: }}
  orders: {direct_marketing: false, bases: [contract], necessary_for_contract: true, channels: {notices: }}
  flyers: {direct_marketing: true, bases: [legitimate_interest], assessment: a, notice_at_collection: true, channels: {post: }}
`

// renamedPolicy renames the purposes and channels of addressPolicy, and reuses "letterbox" for a
// different channel kind. It also has two non-advertising purposes, and one purpose that leaves
// direct_marketing unset.
const renamedPolicy = addressHead + `
channels: {letterbox: sms, notices: email}
purposes:
  events: {direct_marketing: true, bases: [consent, legitimate_interest], assessment: a, notice_at_collection: true, channels: {email: , post: }}
  offers: {direct_marketing: true, bases: [existing_customer], channels: {sms: , email: }}
  sales: {direct_marketing: true, bases: [presumed_consent], presumed_consent_grounds: a, channels: {phone: }}
  orders: {direct_marketing: false, bases: [contract], necessary_for_contract: true, channels: {notices: }}
  service: {direct_marketing: false, bases: [legitimate_interest], assessment: a, notice_at_collection: true, channels: {email: , post: , sms: }}
  unsaid: {bases: [legitimate_interest], assessment: a, notice_at_collection: true, channels: {post: , letterbox: }}
`

// TestDenialReachesKindOfChannel checks that an advertising opt-out blocks all advertising without
// consent over the same kind of channel. This holds for any legal basis, and even if the next
// policy renames purposes and channels. All other permissions remain allowed.
func TestDenialReachesKindOfChannel(t *testing.T) {
	over := func(kind event.Kind, s event.Scope) event.Event {
		return event.Event{Kind: kind, OccurredAt: onDay(2), Scope: s}
	}
	object := func(kind event.ObjectionKind, s event.Scope) event.Event {
		e := over(event.Objected, s)
		e.Objection = kind
		return e
	}
	lift := func(s event.Scope) event.Event {
		return event.Event{Kind: event.ObjectionLifted, OccurredAt: onDay(3), Scope: s}
	}
	permission := func(names ...string) event.Scope { return event.Scope{Permissions: names} }
	channel := func(names ...string) event.Scope { return event.Scope{Channels: names} }
	mail, post := []string{"events/email", "offers/email"},
		[]string{"events/post", "unsaid/post"}
	sms := []string{"offers/sms", "unsaid/letterbox"}
	tests := []struct {
		name    string
		history []event.Event
		closed  []string
	}{
		{"nothing", nil, nil},
		{"withdrawn", []event.Event{over(event.Withdrawn, permission("news/email"))}, mail},
		{"refused", []event.Event{over(event.Refused, permission("news/email"))}, mail},
		{"objected",
			[]event.Event{object(event.ObjectionProcessing, permission("news/email"))}, mail},
		{"objected to marketing",
			[]event.Event{object(event.ObjectionMarketing, permission("news/email"))}, mail},
		{"calls", []event.Event{over(event.Withdrawn, permission("calls/phone"))},
			[]string{"sales/phone"}},
		{"letters", []event.Event{over(event.Withdrawn, permission("flyers/post"))}, post},
		{"a purpose", []event.Event{over(event.Withdrawn, event.Scope{Purposes: []string{"news"}})},
			slices.Concat(mail, post, sms)},
		{"a purpose, written as a permission",
			[]event.Event{over(event.Withdrawn, permission("news"))},
			slices.Concat(mail, post, sms)},
		{"a channel with another name",
			[]event.Event{over(event.Withdrawn, permission("offers/texts"))}, sms},
		{"a channel with another kind",
			[]event.Event{over(event.Withdrawn, permission("news/letterbox"))},
			slices.Concat(post, sms)},
		{"only channels, objected to marketing",
			[]event.Event{object(event.ObjectionMarketing, channel("texts"))}, sms},
		{"only channels, withdrawn", []event.Event{over(event.Withdrawn, channel("texts"))}, sms},
		{"a channel that no policy declared",
			[]event.Event{over(event.Withdrawn, permission("news/fax-2"))},
			slices.Concat(mail, post, sms, []string{"sales/phone"})},
		{"no marketing", []event.Event{over(event.Withdrawn, permission("orders/notices"))}, nil},
		{"lifted by its name", []event.Event{over(event.Withdrawn, permission("news/email")),
			lift(permission("news/email"))}, nil},
		{"lifted for one", []event.Event{over(event.Withdrawn, permission("news/email")),
			lift(permission("events/email"))}, []string{"offers/email"}},
		{"all objections lifted",
			[]event.Event{over(event.Withdrawn, permission("news/email")), lift(event.Scope{})},
			mail},
		{"a consent to one", []event.Event{over(event.Withdrawn, permission("news/email")),
			grantOn(3, "offers/email")}, []string{"events/email"}},
		{"a consent that has ended", []event.Event{over(event.Withdrawn, permission("news/email")),
			grantOn(3, "offers/email", until(onDay(9)))}, mail},
		{"a consent of a child", []event.Event{attributesOn(1, born(2009, 1, 1)),
			over(event.Withdrawn, permission("news/email")), grantOn(3, "offers/email")}, mail},
	}
	q := Question{SimilarGoods: true, SubjectType: consent.Business}
	facts := customer
	facts.Business, facts.ContractActive = &isTrue, &isTrue
	before, names, err := parsed(t, addressPolicy).Bind(1, nil)
	if err != nil {
		t.Fatal(err)
	}
	after, names, err := parsed(t, renamedPolicy).Replacing(before).Bind(2, names)
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			c, pol := FoldContext{Tenant: 1, Names: names, Rules: version.NewestRules}, after
			for _, e := range tt.history {
				with, err := c.Names.AddScope(e.Scope)
				if err != nil {
					t.Fatal(err)
				}
				pol, c.Names = pol.WithNames(c.Names, with), with
			}
			r := FoldHistory(append([]event.Event{attributesOn(1, facts)}, tt.history...), c)
			var closed []string
			for i := range pol.Permissions {
				p := &pol.Permissions[i]
				d := Decide(p, r, q, onDay(4000))
				checkSteps(t, d, Explain(p, r, q, onDay(4000)))
				if !d.Allowed {
					closed = append(closed, p.Name)
				}
			}
			slices.Sort(closed)
			want := slices.Sorted(slices.Values(tt.closed))
			if got, want := strings.Join(closed, " "), strings.Join(want, " "); got != want {
				t.Errorf("denied permissions = %q, want %q", got, want)
			}
		})
	}
}

// TestConsentOverridesOptOutUntilExpiry checks that a consent overrides an earlier opt-out only
// until the consent expires.
func TestConsentOverridesOptOutUntilExpiry(t *testing.T) {
	w := newFixture(t, addressPolicy)
	r := FoldHistory([]event.Event{eventOn(event.Withdrawn, 2, "news/letterbox"),
		grantOn(3, "flyers/post", until(onDay(9)))}, w.c)
	p := w.permission(t, "flyers/post")
	if d := Decide(p, r, Question{}, onDay(8)); !d.Allowed || d.NextChange != onDay(9) {
		t.Errorf("Decide() before the consent expires = %+v, want ALLOW until day 9", d)
	}
	if d := Decide(p, r, Question{}, onDay(9)); d.Allowed {
		t.Errorf("Decide() after the consent expires = %+v, want DENY", d)
	}
}

// TestOptOutOutlivesItsChannel checks that an opt-out for one channel still applies after the
// policy renames that channel or removes all channels from the purpose. Other channels are
// unaffected.
func TestOptOutOutlivesItsChannel(t *testing.T) {
	const tips = "tips: {bases: [%s], assessment: a, notice_at_collection: true"
	const interest, both = "legitimate_interest", "consent, legitimate_interest"
	const site = "channels: {site: }"
	objected := eventOn(event.Objected, 2, "tips/web")
	withdrawn := eventOn(event.Withdrawn, 2, "tips/web")
	profiling, lifted := objected, eventOn(event.ObjectionLifted, 3, "tips/web")
	profiling.Objection = event.ObjectionProfiling
	over := func(channel string) event.Event {
		return event.Event{
			Kind: event.Objected, OccurredAt: onDay(2),
			Scope: event.Scope{Channels: []string{channel}},
		}
	}
	tests := []struct {
		name, bases, settings string // the purpose's configuration after the opt-out
		permission            string
		want                  consent.Reason
		history               []event.Event
	}{
		{"objected", interest, "", "tips", consent.ReasonObjected, []event.Event{objected}},
		{"objected to the channel", interest, "", "tips", consent.ReasonObjected,
			[]event.Event{over("web")}},
		{"objected to another channel", interest, "", "tips", consent.ReasonLegitimateInterest,
			[]event.Event{over("sms")}},
		{"objected to profiling", interest, "profiling_for_marketing: true", "tips",
			consent.ReasonObjectedMarketing, []event.Event{profiling}},
		{"refused", both, "", "tips", consent.ReasonRefused,
			[]event.Event{eventOn(event.Refused, 2, "tips/web")}},
		{"withdrawn", both, "", "tips", consent.ReasonWithdrawn, []event.Event{withdrawn}},
		{"withdrawn after an older consent", both, "", "tips", consent.ReasonWithdrawn,
			[]event.Event{grantOn(1, "tips"), withdrawn}},
		{"a later consent", both, "", "tips", consent.ReasonConsent,
			[]event.Event{withdrawn, grantOn(3, "tips")}},
		{"lifted", interest, "", "tips", consent.ReasonLegitimateInterest,
			[]event.Event{objected, lifted}},
		{"one of two is lifted", interest, "", "tips", consent.ReasonObjected,
			[]event.Event{objected, eventOn(event.Objected, 2, "tips/app"), lifted}},
		{"lifted for the purpose", interest, "", "tips", consent.ReasonLegitimateInterest,
			[]event.Event{objected, eventOn(event.ObjectionLifted, 3, "tips")}},
		{"the channel has another name", interest, site, "tips/site", consent.ReasonObjected,
			[]event.Event{objected}},
		{"the channel is dropped", interest, "channels: {app: }", "tips/app",
			consent.ReasonLegitimateInterest, []event.Event{objected}},
		{"another channel beside it", interest, "channels: {web: , site: }", "tips/site",
			consent.ReasonLegitimateInterest, []event.Event{objected}},
		{"a consent under the channel's new name", both, site, "tips/site", consent.ReasonWithdrawn,
			[]event.Event{grantOn(1, "tips/site"), withdrawn}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			before := newFixture(t, "purposes:\n  tips: {bases: [consent], channels: {web: , app: }}")
			text := "channels: {site: web}\npurposes:\n  " + fmt.Sprintf(tips, tt.bases)
			if tt.settings != "" {
				text += ", " + tt.settings
			}
			after, names, err := parsed(t, text+"}").Replacing(before.policy).Bind(2, before.c.Names)
			if err != nil {
				t.Fatal(err)
			}
			c := before.c
			for i := range tt.history {
				if c.Names, err = names.AddScope(tt.history[i].Scope); err != nil {
					t.Fatal(err)
				}
				after, names = after.WithNames(names, c.Names), c.Names
			}
			p, r := after.Permission(tt.permission), FoldHistory(tt.history, c)
			near, err := parsed(t, text+"}").BindTo(2,
				map[string]policy.Binding{
					p.Name:     {ID: p.ID, PurposeID: p.PurposeID, ChannelID: p.ChannelID},
					"tips/web": {ID: 1, PurposeID: 2, ChannelID: 3},
				})
			if err != nil {
				t.Fatal(err)
			}
			d := Decide(p, r, Question{}, onDay(9))
			there := near.WithSameAddress(after.SameAddress()).Permission(p.Name)
			if got := Decide(there, r, Question{}, onDay(9)); got != d {
				t.Errorf("Decide() with the near cache's policy = %+v, want %+v", got, d)
			}
			if d.Reason != tt.want {
				t.Errorf("Decide().Reason = %v, want %v", d.Reason, tt.want)
			}
			checkSteps(t, d, Explain(p, r, Question{}, onDay(9)))
			var batch BatchDecider
			batch.Reset(p, Question{})
			if batch.Decide(nil, onDay(9)); batch.Decide(r, onDay(9)) != d {
				t.Errorf("BatchDecider.Decide() = %+v, want %+v", batch.Decide(r, onDay(9)), d)
			}
		})
	}
}
