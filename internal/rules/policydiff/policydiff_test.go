package policydiff

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/tcf"
	"github.com/google/go-cmp/cmp"
)

func parse(t *testing.T, document string) *policy.Policy {
	t.Helper()
	pol, err := rules.ParsePolicy([]byte(document))
	if err != nil {
		t.Fatal(err)
	}
	return pol
}

// notSettings lists the fields that no key sets, because they follow from other fields or from the
// tenant's state.
var notSettings = []string{
	"Version", "Warnings", "Undecided", "Name", "Purpose", "Channel", "ID", "PurposeID",
	"ChannelID", "SameAddress", "Former", "Renamed", "Prepared", "AnyAge", "SaleDayNeeded",
	"GPCByDefault", "TrustsRecord", "SaysIfMarketing", "SaysIfProfiling",
}

// variation sets one leaf of a value to one of two contents.
type variation struct {
	path  string
	apply func(v reflect.Value, isSecond bool)
}

// variations returns a variation for every leaf of a type, including the keys of maps.
func variations(path string, of reflect.Type) (list []variation) {
	nest := func(name string, inner reflect.Type, wrap func(v, filled reflect.Value)) {
		for _, leaf := range variations(path+name, inner) {
			list = append(list, variation{leaf.path, func(v reflect.Value, isSecond bool) {
				filled := reflect.New(inner).Elem()
				leaf.apply(filled, isSecond)
				wrap(v, filled)
			}})
		}
	}
	put := func(v, key, value reflect.Value) {
		v.Set(reflect.MakeMap(of))
		v.SetMapIndex(key, value)
	}
	leaf := func(first, second any) []variation {
		return []variation{{path, func(v reflect.Value, isSecond bool) {
			v.Set(reflect.ValueOf(map[bool]any{false: first, true: second}[isSecond]).Convert(of))
		}}}
	}

	switch kind := of.Kind(); {
	case of == reflect.TypeFor[time.Time]():
		return leaf(time.Unix(1e9, 0), time.Unix(2e9, 0))
	case of == reflect.TypeFor[*tcf.Registry]():
		nest("", reflect.TypeFor[tcf.Registration](), func(v, filled reflect.Value) {
			entry := filled.Interface().(tcf.Registration)
			entry.ID = 1
			v.Set(reflect.ValueOf(tcf.NewRegistry([]tcf.Registration{entry})))
		})
	case kind == reflect.Struct:
		for field := range of.Fields() {
			if field.IsExported() && !slices.Contains(notSettings, field.Name) {
				nest("."+field.Name, field.Type, func(v, filled reflect.Value) {
					v.FieldByIndex(field.Index).Set(filled)
				})
			}
		}
	case kind == reflect.Array:
		for i := range of.Len() {
			nest(fmt.Sprintf("[%d]", i), of.Elem(),
				func(v, filled reflect.Value) { v.Index(i).Set(filled) })
		}
	case kind == reflect.Slice:
		nest("[]", of.Elem(), func(v, filled reflect.Value) { v.Set(reflect.Append(v, filled)) })
	case kind == reflect.Map:
		value := reflect.New(of.Elem()).Elem()
		variations("", of.Elem())[0].apply(value, false)
		nest("[key]", of.Key(), func(v, key reflect.Value) { put(v, key, value) })
		nest("[value]", of.Elem(), func(v, value reflect.Value) {
			put(v, reflect.Zero(of.Key()), value)
		})
	case kind == reflect.Bool:
		return leaf(false, true)
	case kind == reflect.String:
		return leaf("a", "b")
	case kind == reflect.Int64:
		return leaf(time.Minute.Milliseconds(), time.Hour.Milliseconds())
	default:
		return leaf(2, 4) // panics for a new kind of field that isn't a number
	}
	return list
}

// TestEveryFieldIsListed changes one field at a time, at any depth. If it fails for a new field,
// add the field to settings.go.
func TestEveryFieldIsListed(t *testing.T) {
	manual, err := os.ReadFile("../../../docs/policy-keys.md")
	if err != nil {
		t.Fatal(err)
	}

	for _, field := range variations("Policy", reflect.TypeFor[policy.Policy]()) {
		var pair [2]*policy.Policy
		for i := range pair {
			pair[i] = parse(t, "purposes: {ads: {bases: [consent]}}")
			field.apply(reflect.ValueOf(pair[i]).Elem(), i == 1)
			pair[i].Permissions[0].Name = "ads"
		}

		diff := Compare(pair[0], pair[1])
		if len(diff.Settings) == 0 {
			t.Errorf("Lines() after a change of %s = %q, want a setting", field.path, diff.Lines())
		}
		for _, change := range diff.Settings {
			if key, _, _ := strings.Cut(change.Key, "."); !strings.Contains(string(manual), key) {
				t.Errorf("a change of %s has the undocumented key %q", field.path, change.Key)
			}
		}
	}
}

func TestLinesAndWarnings(t *testing.T) {
	const (
		ads      = "purposes: {ads: {bases: [consent]}}\n"
		interest = `{bases: [legitimate_interest], assessment: "a\nb", notice_at_collection: true}`
		news     = "purposes: {news: {bases: [consent], channels: {email: , sms: }, %s}}\n"
		law      = "marketing_without_consent: {by_country: {IT: {email: {source: law, %s}}}}\n"
		vendors  = ads + "tcf: {publisher: true, vendors: {%s}}"
	)
	var many []string
	for id := range maxVendorChanges + 1 {
		many = append(many, fmt.Sprintf("%d: {consent: [1]}", id+1))
	}
	advertising := fmt.Sprintf(news, "direct_marketing: true")

	for name, test := range map[string]struct {
		before, after string
		lines         []string
		warning       string // the start of the only warning
	}{
		"a comment": {ads, ads + "# checked", []string{"no effective setting changed: the files " +
			"differ only in layout, comments, description or unused keys"}, ""},
		"keep_case": {
			ads + "keep_case: true", ads, []string{"changed keep_case: true -> false"},
			"keep_case changes to false, so recorded ids may no longer match",
		},
		"a basis that needs no record": {ads, "purposes: {ads: " + interest + "}", []string{
			`changed assessment of ads: unset -> "a\nb"`,
			"changed bases of ads: [consent] -> [legitimate_interest]",
			"changed notice_at_collection of ads: false -> true",
			"newly allowed for people without a record: ads",
		}, "everybody without a record becomes allowed: ads"},
		"a renamed purpose": {"purposes: {old: " + interest + "}", ads, []string{
			"new permissions: ads", "removed permissions (checks for them fail): old",
			"no longer allowed for people without a record: old",
		}, ""},
		"a first policy": {"", "keep_case: true\npurposes: {ads: " + interest + "}", []string{
			"new permissions: ads", "newly allowed for people without a record: ads",
		}, ""},
		"an inherited key": {
			advertising + fmt.Sprintf(law, ""),
			fmt.Sprintf(news, "keep_proof_for: none") + fmt.Sprintf(law, ""), []string{
				"changed direct_marketing of all permissions: true -> unset",
				"changed keep_proof_for of all permissions: unset -> none",
			}, "",
		},
		"a country's rule": {
			advertising + fmt.Sprintf(law, ""),
			advertising + fmt.Sprintf(law, "consumers: existing_customer"), []string{
				"changed marketing_without_consent.by_country.IT of news/email: " +
					`{consumers: unset, businesses: unset, source: "law"} -> ` +
					`{consumers: [existing_customer], businesses: unset, source: "law"}`,
			}, "",
		},
		"an empty vendor list": {
			ads + "tcf: {publisher: true}", fmt.Sprintf(vendors, ""),
			[]string{"changed tcf.vendors: unset -> 0 listed"}, "",
		},
		"one vendor": {
			fmt.Sprintf(vendors, many[0]), fmt.Sprintf(vendors, "1: {consent: [1, 3]}"),
			[]string{"changed tcf.vendors.1: {consent: [1]} -> {consent: [1, 3]}"}, "",
		},
		"many vendors": {
			fmt.Sprintf(vendors, ""), fmt.Sprintf(vendors, strings.Join(many, ", ")), []string{
				"changed tcf.vendors: 0 listed -> 21 listed (21 added, changed or removed)",
			}, "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			var before *policy.Policy
			if test.before != "" {
				before = parse(t, test.before)
			}
			diff := Compare(before, parse(t, test.after))

			if mismatch := cmp.Diff(test.lines, diff.Lines()); mismatch != "" {
				t.Errorf("Lines() mismatch (-want +got):\n%s", mismatch)
			}
			got := strings.Join(diff.Warnings(), "\n")
			if !strings.HasPrefix(got, test.warning) || (got == "") != (test.warning == "") {
				t.Errorf("Warnings() = %q, want %q", got, test.warning)
			}
		})
	}
}

func TestKeepCaseInFirstPolicyWarnsOnlyOfStoredIDs(t *testing.T) {
	diff := Compare(nil, parse(t, "keep_case: true\npurposes: {ads: {bases: [consent]}}"))
	for ids := range 2 {
		got := diff.CountWarnings(&consentv1.PutPolicyResponse{Subjects: int64(ids)})
		if len(got) != ids {
			t.Errorf("CountWarnings(%d ids) = %q, want %d warnings", ids, got, ids)
		}
	}
}
