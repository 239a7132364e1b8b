package policycmd

import (
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/clitest"
)

// unfilled matches the # of a template's commented-out optional settings.
var unfilled = regexp.MustCompile(`(?m)^( *)#(\S)`)

// templateFor returns the parsed policy template for the given countries. If filled is true, all
// optional settings are uncommented. Any warning fails the test.
func templateFor(t *testing.T, filled bool, countries ...string) *policy.Policy {
	t.Helper()
	document := clitest.Run(t, "policy", "template", "--country",
		strings.Join(countries, ",")).Stdout
	if filled {
		document = unfilled.ReplaceAllString(document, "$1$2")
	}
	pol, err := rules.ParsePolicy([]byte(document))
	if err != nil {
		t.Fatalf("ParsePolicy(template for %v): %v\n%s", countries, err, document)
	}
	if warnings := slices.Concat(pol.Warnings, pol.Undecided); len(warnings) > 0 {
		t.Errorf("ParsePolicy(template for %v) warnings = %v, want none", countries, warnings)
	}
	return pol
}

func TestTemplatesAreValid(t *testing.T) {
	all := slices.Sorted(maps.Keys(countryLaws()))
	for _, filled := range []bool{false, true} {
		for _, country := range all {
			templateFor(t, filled, country)
		}
		templateFor(t, filled, all...)
	}
	if len(all) != 32 {
		t.Errorf("got %d countries, want 32 (30 in the EEA, GB and CH)", len(all))
	}
}

// TestTemplateNamesItsSources checks that every country rule cites a legal provision or states that
// none was checked, and that its comment gives the review status.
func TestTemplateNamesItsSources(t *testing.T) {
	line := regexp.MustCompile(`((?:\n +#.*)+)\n +((?:email|sms|phone|post): [^}]*)`)
	howSure := regexp.MustCompile(`Checked against the law on \d+ \w+ \d{4}|not checked against|n't checked`)
	source := regexp.MustCompile(`source: "(.*\b(Art|Sec|[Rr]eg)\. ?\w+.*|no law checked, so .*)"`)
	for country, law := range countryLaws() {
		found := line.FindAllStringSubmatch("\n"+law.Lines, -1)
		if len(found) != 4 {
			t.Errorf("template for %s has %d channel rules, want 4", country, len(found))
		}
		for _, match := range found {
			if !howSure.MatchString(match[1]) || !source.MatchString(match[2]) {
				t.Errorf("rule for %s is missing its legal source or review status:%s\n%s",
					country, match[1], match[2])
			}
		}
	}
}

const everybody = "stranger, company"

// checkedLines lists the country rules that were verified against the law, with their sources and
// the recipients who may or may not get the newsletter without consent. A "customer" has made a
// purchase. A "company" is marked as a business in both the record and the request. A prefix
// overrides the country: "ES stranger" is a non-customer in Spain.
var checkedLines = []struct{ line, source, allowed, denied string }{
	{"DE email", "Sec. 7(3) UWG", "customer, company customer", "stranger, company, PL customer"},
	{"DE phone", "Sec. 7(2) no. 1 UWG", "company", "stranger, customer, AT company"},
	{"DE post", "Sec. 7(1) UWG, Art. 6(1)(f) GDPR", everybody, "ES stranger, PL company"},
	{"AT post", "Art. 6(1)(f) GDPR, Sec. 151 GewO", everybody, "IT stranger, NL stranger"},
	{"FR email", "Art. L34-5 CPCE", "customer, company, company customer", "stranger"},
	{"FR sms", "Art. L34-5 CPCE", "customer, company customer", "stranger, company"},
	{"FR phone", "Art. L223-1 Code de la consommation", "company", "stranger, customer"},
	{"FR post", "Art. 6(1)(f) GDPR", everybody, "DK stranger, BE stranger"},
	{"IT email", "Art. 130 Codice privacy", "customer", "stranger, company customer, HU customer"},
	{"NL email", "Art. 11.7 Telecommunicatiewet", "customer, company customer", "stranger, company"},
	{"NL sms", "Art. 11.7 Telecommunicatiewet", "customer, company customer", "stranger, company"},
	{"NL phone", "Art. 11.7 Telecommunicatiewet", "company", "stranger, customer"},
	{"BE email", "Art. XII.13 CDE, royal decree of 4 April 2003", "customer, company customer",
		"stranger, company"},
	{"BE sms", "Art. XII.13 CDE, royal decree of 4 April 2003", "customer, company customer",
		"stranger, company"},
	{"IE email", "S.I. 336/2011 reg. 13", "customer, company, company customer", "stranger"},
	{"IE sms", "S.I. 336/2011 reg. 13", "customer, company, company customer", "stranger"},
	{"SE email", "Sec. 19 Marknadsföringslagen", "customer, company, company customer", "stranger"},
	{"SE sms", "Sec. 19 Marknadsföringslagen", "customer, company, company customer", "stranger"},
	{"SE phone", "Sec. 21 Marknadsföringslagen", "company", "stranger, customer"},
	{"SE post", "Sec. 21 Marknadsföringslagen", "company", "stranger, customer, IS company"},
	{"DK email", "Sec. 10 Markedsføringsloven", "customer, company customer", "stranger, company"},
	{"DK sms", "Sec. 10 Markedsføringsloven", "customer, company customer", "stranger, company"},
	{"DK phone", "Sec. 10 Markedsføringsloven", "company", "stranger, customer"},
	{"GB email", "PECR reg. 22", "customer, company, company customer", "stranger"},
	{"GB sms", "PECR reg. 22", "customer, company, company customer", "stranger"},
	{"GB post", "Art. 6(1)(f) UK GDPR", everybody, "IE stranger, CZ company"},
	{"CH email", "Art. 3(1)(o) UWG (CH)", "customer, company customer", "stranger, NO customer"},
	{"CH sms", "Art. 3(1)(o) UWG (CH)", "customer, company customer", "stranger, company"},
	{"CH post", "Art. 30 DSG (CH)", everybody, "ES stranger, LI stranger"},
}

// TestTemplateAllowsCheckedLines evaluates every case in checkedLines, and checks that no country
// rule allows anything else.
func TestTemplateAllowsCheckedLines(t *testing.T) {
	pol := templateFor(t, true, slices.Sorted(maps.Keys(countryLaws()))...)
	checked := map[string]bool{}
	for _, tt := range checkedLines {
		country, channel, _ := strings.Cut(tt.line, " ")
		line := pol.Permission("newsletter/" + channel).MarketingLaw[[2]byte([]byte(country))]
		if line.Source != tt.source {
			t.Errorf("source of rule %s = %q, want %q", tt.line, line.Source, tt.source)
		}
		for _, who := range strings.Split(tt.allowed, ", ") {
			d := decideFor(t, pol, country, channel, who)
			if !d.Allowed {
				t.Errorf("Decide(%s, %s) = DENY %v, want ALLOW", tt.line, who, d.Reason)
			}
			checked[lineCase(country, channel, strings.Contains(who, "company"), d.Basis)] = true
		}
		for _, who := range strings.Split(tt.denied, ", ") {
			in, rest, isElsewhere := strings.Cut(who, " ")
			if !isElsewhere || len(in) != 2 {
				in, rest = country, who
			}
			if d := decideFor(t, pol, in, channel, rest); d.Allowed {
				t.Errorf("Decide(%s, %s) = ALLOW with basis %v, want DENY", tt.line, who, d.Basis)
			}
		}
	}
	for _, permission := range pol.Permissions {
		for country, line := range permission.MarketingLaw {
			for i, bases := range []uint16{line.Consumers, line.Businesses} {
				for b := consent.BasisExistingCustomer; b <= consent.BasisPublicTask; b++ {
					what := lineCase(string(country[:]), permission.Channel, i == 1, b)
					if country != [2]byte{} && bases>>b&1 != 0 && !checked[what] {
						t.Errorf("the template allows %q, which isn't listed in checkedLines", what)
					}
				}
			}
		}
	}
}

func lineCase(country, channel string, isCompany bool, b consent.Basis) string {
	who := "consumer"
	if isCompany {
		who = "company"
	}
	return strings.Join([]string{country, channel, who, b.String()}, " ")
}

// decideFor returns the newsletter decision on a channel for a person who never consented.
func decideFor(
	t *testing.T, pol *policy.Policy, country, channel, who string,
) consent.Decision {
	t.Helper()
	bound, names, err := pol.Bind(1, nil)
	if err != nil {
		t.Fatal(err)
	}
	yes, now := true, consent.Time(1_798_000_000_000)
	about := event.Attributes{Country: &country}
	question := rules.Question{SimilarGoods: true}
	if strings.Contains(who, "company") {
		about.Business, question.SubjectType = &yes, consent.Business
	}
	if strings.Contains(who, "customer") {
		about.Relationship = event.RelationshipCustomer
		about.AddressFromSale, about.OptOutNoticeGiven = &yes, &yes
	}
	record := rules.FoldHistory([]event.Event{{
		Kind: event.AttributesSet, OccurredAt: now - 1, Attributes: about,
	}}, rules.FoldContext{Tenant: 1, Names: names, Index: 1, Rules: version.NewestRules})
	return rules.Decide(bound.Permission("newsletter/"+channel), record, question, now)
}

// TestTemplateCountries checks the --country and --default flags of policy template.
func TestTemplateCountries(t *testing.T) {
	got := clitest.Run(t, "policy", "template", "--country", "uk, de", "--default", "DE").Stdout
	if several := clitest.Run(t, "policy", "template", "--country",
		"DE,PL").Stdout; !strings.Contains(
		several, "\n  #default: DE\n") {
		t.Errorf("template for DE,PL = %s, want the default country commented out", several)
	}
	for _, want := range []string{"\n    GB: # United Kingdom\n", "\n  default: DE #"} {
		if !strings.Contains(got, want) {
			t.Errorf("policy template output doesn't contain %q:\n%s", want, got)
		}
	}
	printed := clitest.Decode[struct{ Document string }](t, clitest.Run(t, "policy", "template",
		"--country", "GB,DE", "--default", "DE", "-o", "json").Stdout)
	if printed.Document != got {
		t.Errorf("policy template -o json document = %s, want the same as the text output",
			printed.Document)
	}
	for want, args := range map[string][]string{
		"missing --country":                               {},
		"--country is empty":                              {"--country", ""},
		`no template for --country "US": choose from AT`:  {"--country", "DE,US"},
		"--default AT isn't among":                        {"--country", "DE", "--default", "AT"},
		`--for "shops": choose from ads, recommendations`: {"--for", "shops"},
		"can't be combined with --country":                {"--for", "shop", "--country", "DE"},
	} {
		got := clitest.Run(t, append([]string{"policy", "template"}, args...)...)
		if got.Code != cli.ExitUsage || got.Stdout != "" || !strings.Contains(got.Stderr, want) {
			t.Errorf("policy template %v = %+v, want a usage error containing %q", args, got, want)
		}
	}
}

// TestPresets checks that every preset permission is denied by default, and allowed after a consent
// or contract is recorded.
func TestPresets(t *testing.T) {
	for _, name := range presetNames {
		document := clitest.Run(t, "policy", "template", "--for", name).Stdout
		pol, err := rules.ParsePolicy([]byte(document))
		if err != nil {
			t.Fatalf("ParsePolicy(preset %s): %v\n%s", name, err, document)
		}
		if warnings := slices.Concat(pol.Warnings, pol.Undecided); len(warnings) > 0 {
			t.Errorf("ParsePolicy(preset %s) warnings = %v, want none", name, warnings)
		}
		bound, names, err := pol.Bind(1, nil)
		if err != nil {
			t.Fatal(err)
		}
		const now consent.Time = 1_798_000_000_000
		for i := range bound.Permissions {
			p := &bound.Permissions[i]
			scope := event.Scope{Permissions: []string{p.Name}}
			proof := event.Evidence{
				Method: event.MethodEmail, Source: "shop", Reference: "forms/1",
			}
			agreed, active := []event.Event{
				{Kind: event.Granted, OccurredAt: now - 2, Scope: scope, Evidence: proof},
				{Kind: event.Confirmed, OccurredAt: now - 1, Scope: scope, Evidence: proof},
			}, true
			if p.Bases[0] == consent.BasisContract {
				agreed = []event.Event{{
					Kind: event.AttributesSet, OccurredAt: now - 1,
					Attributes: event.Attributes{ContractActive: &active},
				}}
			}
			folding := rules.FoldContext{
				Tenant: 1, Names: names, Index: 1, Rules: version.NewestRules,
			}
			for _, history := range [][]event.Event{nil, agreed} {
				d := rules.Decide(p, rules.FoldHistory(history, folding), rules.Question{}, now)
				if d.Allowed != (history != nil) {
					t.Errorf("preset %s: Decide(%s).Allowed with history %v = %t, want %t: %+v",
						name, p.Name, history, d.Allowed, history != nil, d)
				}
			}
		}
	}
}

// TestQuickstartTemplateKeepsItsMeaning compares the template with the policy that the quickstart
// of 0.11.0 printed. Users have recorded consents under that policy.
func TestQuickstartTemplateKeepsItsMeaning(t *testing.T) {
	const released = "purposes: {recommendations: {bases: [consent], channels: {web: }, " +
		"profiling_for_marketing: true, gpc: objection, terminal_equipment: true, " +
		"expires_after: 13mo}, statistics: {bases: [consent], direct_marketing: false, " +
		"terminal_equipment: true, expires_after: 13mo}}"
	document := clitest.Run(t, "policy", "template", "--for", "quickstart").Stdout

	if got, want := mustParse(t, document), mustParse(t, released); !reflect.DeepEqual(got, want) {
		t.Errorf("ParsePolicy(template) = %+v, want %+v", got, want)
	}
	for line := range strings.Lines(document) {
		if !strings.Contains(line, " # ") {
			t.Errorf("the template's line %q has no comment", line)
		}
	}
}
