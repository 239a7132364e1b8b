package policy_test

import (
	"crypto/sha256"
	"fmt"
	"hash"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

// defaultPermission returns a permission with the given bases and default values for all other
// settings.
func defaultPermission(
	name string, kind event.ChannelKind, bases ...consent.Basis,
) policy.Permission {
	p := policy.Permission{
		Name: name, Kind: kind, Bases: bases, ProofRequired: true, AgeOfConsent: 16,
	}
	p.Purpose, p.Channel = event.SplitPermission(name)
	return p
}

// ignoreDefaults skips the fields that TestGPCDefault, TestUnclassified and the tests of the policy
// guard cover.
var ignoreDefaults = cmpopts.IgnoreFields(policy.Permission{},
	"Unclassified", "HonoursGPC", "GPCByDefault", "SaysIfMarketing", "SaysIfProfiling")

// TestPolicyKeys checks the parsing of every permission key, in a purpose with one channel or none.
func TestPolicyKeys(t *testing.T) {
	const hours = int64(3600 * 1000)
	tests := []struct {
		name, document string
		want           policy.Permission
		set            func(p *policy.Permission)
	}{
		{"nothing", "a: {bases: [consent]}",
			defaultPermission("a", event.KindNone, consent.BasisConsent),
			func(*policy.Permission) {}},
		{"description", "a: {bases: [consent], description: for people}",
			defaultPermission("a", event.KindNone, consent.BasisConsent),
			func(*policy.Permission) {}},
		{"bases in their order", "a: {bases: [consent, vital_interest, public_task, " +
			"legitimate_interest]}",
			defaultPermission("a", event.KindNone, consent.BasisConsent, consent.BasisVitalInterest,
				consent.BasisPublicTask, consent.BasisLegitimateInterest),
			func(*policy.Permission) {}},
		{"direct_marketing", "a: {bases: [consent], direct_marketing: true, channels: {email: }}",
			defaultPermission("a/email", event.KindEmail, consent.BasisConsent),
			func(p *policy.Permission) { p.DirectMarketing = true }},
		{"profiling_for_marketing", "a: {bases: [consent], profiling_for_marketing: true}",
			defaultPermission("a", event.KindNone, consent.BasisConsent),
			func(p *policy.Permission) { p.ProfilingForMarketing = true }},
		{"profiled_ads_online", "a: {bases: [consent], profiling_for_marketing: true, " +
			"profiled_ads_online: true}",
			defaultPermission("a", event.KindNone, consent.BasisConsent),
			func(p *policy.Permission) {
				p.ProfilingForMarketing, p.ProfiledAdsOnline = true, true
			}},
		{"special_category", "a: {bases: [consent], special_category: true}",
			defaultPermission("a", event.KindNone, consent.BasisConsent),
			func(p *policy.Permission) { p.SpecialCategory = true }},
		{"article_9_grounds", "a: {bases: [vital_interest], special_category: true, " +
			"article_9_grounds: {vital_interest: Art. 9(2)(c)}}",
			defaultPermission("a", event.KindNone, consent.BasisVitalInterest),
			func(p *policy.Permission) {
				p.SpecialCategory = true
				p.Article9Ground[consent.BasisVitalInterest] = "Art. 9(2)(c)"
			}},
		{"significant_decision", "a: {bases: [consent, contract], significant_decision: true, " +
			"necessary_for_contract: true}",
			defaultPermission("a", event.KindNone, consent.BasisConsent, consent.BasisContract),
			func(p *policy.Permission) {
				p.SignificantDecision, p.NecessaryForContract = true, true
			}},
		{"terminal_equipment, strictly_necessary",
			"a: {bases: [contract], terminal_equipment: true, strictly_necessary: true, " +
				"necessary_for_contract: true, channels: {app: }}",
			defaultPermission("a/app", event.KindApp, consent.BasisContract),
			func(p *policy.Permission) {
				p.TerminalEquipment, p.StrictlyNecessary, p.NecessaryForContract = true, true, true
			}},
		{"exempt_from", "a: {bases: [public_task], exempt_from: {erasure: legal_claims, " +
			"restriction: rights_of_others}}",
			defaultPermission("a", event.KindNone, consent.BasisPublicTask),
			func(p *policy.Permission) {
				p.ErasureExemption, p.RestrictionExemption = "legal_claims", "rights_of_others"
			}},
		{"double_opt_in, confirm_within", "a: {bases: [consent], double_opt_in: true, " +
			"confirm_within: 48h}",
			defaultPermission("a", event.KindNone, consent.BasisConsent),
			func(p *policy.Permission) { p.DoubleOptIn, p.ConfirmWithin = true, 48*hours }},
		{"ask_again_after, keep_proof_for", "a: {bases: [consent], ask_again_after: 6mo, " +
			"keep_proof_for: 3y}",
			defaultPermission("a", event.KindNone, consent.BasisConsent),
			func(p *policy.Permission) {
				p.AskAgainAfter, p.KeepProofFor = 180*24*hours, 3*365*24*hours
			}},
		{"no proof kept", "a: {bases: [consent], keep_proof_for: none}",
			defaultPermission("a", event.KindNone, consent.BasisConsent),
			func(p *policy.Permission) { p.KeepProofFor = policy.ProofNotKept }},
		{"title, public_description", "a: {bases: [consent], title: {de: Neues, en-GB: News}, " +
			"public_description: Offers}",
			defaultPermission("a", event.KindNone, consent.BasisConsent),
			func(p *policy.Permission) {
				p.Titles = policy.Texts{"de": "Neues", "en-gb": "News"}
				p.Descriptions = policy.Texts{"": "Offers"}
			}},
		{"recipients, storage_period, origin", "a: {bases: [consent], recipients: {de: Druckerei}, " +
			"storage_period: '3 years', origin: You}",
			defaultPermission("a", event.KindNone, consent.BasisConsent),
			func(p *policy.Permission) {
				p.Recipients = policy.Texts{"de": "Druckerei"}
				p.StoragePeriods = policy.Texts{"": "3 years"}
				p.Origins = policy.Texts{"": "You"}
			}},
		{"proof_required", "a: {bases: [consent], proof_required: false}",
			defaultPermission("a", event.KindNone, consent.BasisConsent),
			func(p *policy.Permission) { p.ProofRequired = false }},
		{"expires_after, dormant_after", "a: {bases: [consent], expires_after: 2y, " +
			"dormant_after: 18mo}",
			defaultPermission("a", event.KindNone, consent.BasisConsent),
			func(p *policy.Permission) {
				p.ExpiresAfter, p.DormantAfter = 2*365*24*hours, 18*30*24*hours
			}},
		{"notice", "a: {bases: [consent], notice: {current: 7, min_material: 5}}",
			defaultPermission("a", event.KindNone, consent.BasisConsent),
			func(p *policy.Permission) { p.NoticeCurrent, p.NoticeMin = 7, 5 }},
		{"the last notice", "a: {bases: [consent], notice: {current: 4294967295, min_material: 0}}",
			defaultPermission("a", event.KindNone, consent.BasisConsent),
			func(p *policy.Permission) { p.NoticeCurrent = 4294967295 }},
		{"notice_at_collection, assessment, relationships",
			"a: {bases: [legitimate_interest], notice_at_collection: true, " +
				"assessment: ' LIA-1 ', relationships: [customer, former_customer, none]}",
			defaultPermission("a", event.KindNone, consent.BasisLegitimateInterest),
			func(p *policy.Permission) {
				p.NoticeAtCollect, p.Assessment, p.Relationships = true, "LIA-1", 1<<1|1<<2|1<<3
			}},
		{"presumed_consent_grounds", "a: {bases: [presumed_consent], direct_marketing: true, " +
			"presumed_consent_grounds: trade, channels: {phone: }}",
			defaultPermission("a/phone", event.KindPhone, consent.BasisPresumedConsent),
			func(p *policy.Permission) { p.DirectMarketing, p.PresumedGrounds = true, "trade" }},
		{"statute", "a: {bases: [legal_obligation], statute: Sec. 147 AO}",
			defaultPermission("a", event.KindNone, consent.BasisLegalObligation),
			func(p *policy.Permission) { p.Statute = "Sec. 147 AO" }},
		{"overriding_grounds", "a: {bases: [public_task], overriding_grounds: fraud}",
			defaultPermission("a", event.KindNone, consent.BasisPublicTask),
			func(p *policy.Permission) { p.OverridingGround = "fraud" }},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			test.set(&test.want)
			got := parsed(t, "purposes: {"+test.document+"}").Permissions
			diff := cmp.Diff([]policy.Permission{test.want}, got, ignoreDefaults)
			if diff != "" {
				t.Errorf("ParsePolicy() permissions mismatch (-want +got):\n%s", diff)
			}
		})
	}
}

// TestPolicyInheritance checks that, key by key, channel settings override purpose settings, which
// override top-level settings.
func TestPolicyInheritance(t *testing.T) {
	got := parsed(t, `
keep_case: true
format: 1
notice: {current: 3, min_material: 2}
age_of_consent: {default: 14, by_country: {NO: 15}}
channels: {whatsapp: messenger, push: {kind: push, electronic_mail: false}, alert: {kind: push}, bell: {kind: push, electronic_mail: true}}
purposes:
  a:
    bases: [consent, vital_interest]
    double_opt_in: true
    expires_after: 1y
    exempt_from: {restriction: storage}
    channels:
      whatsapp:
      push: {bases: [consent], double_opt_in: false, expires_after: none, exempt_from: {}}
      alert: {notice: {current: 4, min_material: 4}}
      bell: {}
  b:
    bases: [consent]
`)
	if !got.KeepCase {
		t.Error("ParsePolicy().KeepCase = false, want true")
	}
	base := func(name string, kind event.ChannelKind, bases ...consent.Basis) policy.Permission {
		p := defaultPermission(name, kind, bases...)
		p.NoticeCurrent, p.NoticeMin = 3, 2
		p.AgeOfConsent, p.AgeByCountry = 14, map[[2]byte]uint8{{'N', 'O'}: 15}
		return p
	}
	want := []policy.Permission{
		base("a/whatsapp", event.KindMessenger, consent.BasisConsent, consent.BasisVitalInterest),
		base("a/push", event.KindPush, consent.BasisConsent),
		base("a/alert", event.KindPush, consent.BasisConsent, consent.BasisVitalInterest),
		base("a/bell", event.KindPush, consent.BasisConsent, consent.BasisVitalInterest),
		base("b", event.KindNone, consent.BasisConsent),
	}
	for _, i := range []int{0, 2, 3} {
		want[i].DoubleOptIn, want[i].ExpiresAfter, want[i].RestrictionExemption = true,
			365*24*3600*1000, "storage"
	}
	for i := range want[:4] {
		want[i].MayBeMarketing = true
	}
	want[1].PushIsNoMail = true
	want[2].NoticeCurrent, want[2].NoticeMin = 4, 4
	if diff := cmp.Diff(want, got.Permissions, ignoreDefaults); diff != "" {
		t.Errorf("ParsePolicy() permissions mismatch (-want +got):\n%s", diff)
	}
}

// TestPolicyDurations covers every unit, and the longest duration in each.
func TestPolicyDurations(t *testing.T) {
	const day = int64(24 * 3600 * 1000)
	for text, want := range map[string]int64{
		"1min": 60_000, "90min": 90 * 60_000, "1h": day / 24, "1d": day, "1w": 7 * day,
		"1mo": 30 * day, "1y": 365 * day, "100y": 36500 * day, "36500d": 36500 * day,
		"876000h": 36500 * day, "none": 0,
	} {
		p := parsed(t, "purposes: {a: {bases: [consent], expires_after: "+text+"}}")
		if got := p.Permissions[0].ExpiresAfter; got != want {
			t.Errorf("ExpiresAfter for %q = %d ms, want %d", text, got, want)
		}
	}
	for _, text := range []string{
		"", "1", "d", "1m", "1s", "1 d", "1D", "1.5d", "-1d", "+1d", "0d", "0x1d", "1d2h", "36501d",
		"99999999999999999999y", "4294967295y", "None",
	} {
		document := "purposes: {a: {bases: [consent], expires_after: '" + text + "'}}"
		if _, err := rules.ParsePolicy([]byte(document)); err == nil {
			t.Errorf("ParsePolicy(expires_after: %q) succeeded, want an error", text)
		}
	}
}

// TestShopPolicy checks that the example has the permissions that the demo and the README describe.
func TestShopPolicy(t *testing.T) {
	document, err := os.ReadFile("../../../examples/shop/policy.yaml")
	if err != nil {
		t.Fatal(err)
	}
	got, err := rules.ParsePolicy(document)
	if err != nil {
		t.Fatal(err)
	}
	ages := map[[2]byte]uint8{{'A', 'T'}: 14, {'F', 'R'}: 15}
	titles := map[string]policy.Texts{
		"newsletter":         {"en": "News and offers", "de": "Neuigkeiten und Angebote"},
		"recommendations":    {"en": "Product recommendations", "de": "Produktempfehlungen"},
		"ad_personalization": {"en": "Personalized ads", "de": "Personalisierte Werbung"},
		"crm_storage": {
			"en": "Storage of orders and letters", "de": "Aufbewahrung von Bestellungen und Briefen",
		},
	}
	permission := func(
		purpose, channel string, kind event.ChannelKind, bases ...consent.Basis,
	) policy.Permission {
		name := purpose
		if channel != "" {
			name += "/" + channel
		}
		return policy.Permission{
			Name: name, Purpose: purpose, Channel: channel, Kind: kind, Bases: bases,
			Titles:     titles[purpose],
			Recipients: policy.Texts{"en": "our mailing service", "de": "unser Versanddienst"},
			StoragePeriods: policy.Texts{
				"en": "three years after your last order", "de": "drei Jahre nach der letzten Bestellung",
			},
			Origins: policy.Texts{"en": "from you", "de": "von Ihnen"}, ProofRequired: true,
			NoticeCurrent: 3, NoticeMin: 2, AgeOfConsent: 16, AgeByCountry: ages,
		}
	}
	email := permission("newsletter", "email", event.KindEmail, consent.BasisConsent,
		consent.BasisExistingCustomer)
	email.DirectMarketing, email.DoubleOptIn = true, true
	post := permission("newsletter", "post", event.KindPost, consent.BasisLegitimateInterest)
	post.DirectMarketing, post.NoticeAtCollect = true, true
	post.Assessment, post.Relationships = "LIA-2026-01, letters to customers",
		1<<event.RelationshipCustomer
	phone := permission("newsletter", "phone", event.KindPhone, consent.BasisConsent)
	phone.DirectMarketing = true
	want := []policy.Permission{email, post, phone}
	for _, purpose := range []string{"recommendations", "ad_personalization"} {
		for _, kind := range []event.ChannelKind{event.KindWeb, event.KindApp} {
			p := permission(purpose, kind.String(), kind, consent.BasisConsent)
			p.TerminalEquipment, p.ProfilingForMarketing, p.HonoursGPC = true, true, true
			p.ExpiresAfter = 13 * 30 * policy.Day
			want = append(want, p)
		}
	}
	crm := permission("crm_storage", "", event.KindNone, consent.BasisContract,
		consent.BasisLegalObligation)
	crm.NecessaryForContract, crm.Statute = true, "Sec. 147 AO, Sec. 257 HGB"
	crm.ErasureExemption, crm.RestrictionExemption = "legal_obligation", "storage"
	want = append(want, crm)
	ignoreKeys := cmpopts.IgnoreFields(policy.Permission{}, "SaysIfMarketing", "SaysIfProfiling")
	if diff := cmp.Diff(want, got.Permissions, ignoreKeys); diff != "" {
		t.Errorf("shop policy permissions mismatch (-want +got):\n%s", diff)
	}
}

func parsed(t *testing.T, document string) *policy.Policy {
	t.Helper()
	p, err := rules.ParsePolicy([]byte(document))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// hashVerdicts parses many nearly valid documents under UnversionedRules, and hashes the results:
// whether each document is accepted, and the settings of each permission.
func hashVerdicts(tb testing.TB) (taken, refused int, sum string) {
	tb.Helper()
	shop, err := os.ReadFile("testdata/first_rules.yaml")
	if err != nil {
		tb.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(string(shop)), "\n")
	values := []string{"", "true", "none", "7d", "2", "[consent]", "{a: b}", "email", `"text"`}
	of := sha256.New()
	add := func(lines []string) {
		if hashVerdict(of, strings.Join(lines, "\n")) {
			taken++
		} else {
			refused++
		}
	}
	add(lines)
	for i, line := range lines {
		add(slices.Delete(slices.Clone(lines), i, i+1))
		add(slices.Insert(slices.Clone(lines), i, line))
		key, _, _ := strings.Cut(line, ":")
		for _, value := range values {
			add(append(append(slices.Clone(lines[:i]), key+": "+value), lines[i+1:]...))
		}
	}
	return taken, refused, fmt.Sprintf("%x", of.Sum(nil))
}

func hashVerdict(of hash.Hash, document string) (taken bool) {
	pol, err := rules.ParsePolicyBy([]byte(document), version.UnversionedRules)
	if err != nil {
		fmt.Fprintln(of, "refused")
		return false
	}
	for i := range pol.Permissions {
		p := &pol.Permissions[i]
		fmt.Fprintln(of, p.Name, p.Kind, fmt.Sprintf("%v", p.Bases), p.DoubleOptIn, p.ConfirmWithin,
			p.ExpiresAfter, p.DormantAfter, p.NoticeMin, p.AgeOfConsent, p.ProofRequired,
			p.DirectMarketing, p.Relationships)
	}
	return true
}

// TestUnversionedRulesAreUnchanged checks that parsing under UnversionedRules gives the same
// results as release 0.1.0. Any difference would make replicas diverge.
func TestUnversionedRulesAreUnchanged(t *testing.T) {
	taken, refused, sum := hashVerdicts(t)
	const want = "71d21e11b40be63193489829c38c2885ccf8a7eb606feae04050c7281f26023f"
	if sum != want || taken < 50 || refused < 50 {
		t.Errorf("hashVerdicts() = %d accepted, %d rejected, hash %s, want at least 50 of each "+
			"and hash %s; parser changes require a new rules version", taken, refused, sum, want)
	}
}
