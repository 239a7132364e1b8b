package policydiff

import (
	"fmt"
	"maps"
	"math/bits"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/yamldoc"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/vendorlines"
)

// Value is the value of a setting.
type Value struct {
	Text string // in the syntax of a policy file, on one line
	Raw  any    // the parsed value, for translations; nil if the key is absent
}

// MarshalText returns v.Text.
func (v Value) MarshalText() ([]byte, error) { return []byte(v.Text), nil }

// UnmarshalText sets v.Text.
func (v *Value) UnmarshalText(text []byte) error {
	v.Text = string(text)
	return nil
}

const unset = "unset"

// settings maps the keys of a policy file to their values.
type settings map[string]Value

func (s settings) get(key string) Value {
	if value, found := s[key]; found {
		return value
	}
	return Value{Text: unset}
}

// valueOf formats a field of a policy.
func valueOf(field any) Value {
	text := fmt.Sprint(field)
	switch field := field.(type) {
	case string:
		text = strconv.Quote(field)
		if field == "" {
			text = unset
		}
	case int64:
		text = durationText(field)
	case policy.Texts:
		text = translationsText(field)
	case []consent.Basis:
		text = listText(field)
	}
	return Value{text, field}
}

func topLevelSettings(p *policy.Policy) settings {
	s := settings{
		"keep_case":     valueOf(p.KeepCase),
		"controller":    valueOf(p.Controller),
		"tcf.publisher": valueOf(p.TCF.Publisher),
		"tcf.consent":   purposesValue(p.TCF.Consent),
		"tcf.interest":  purposesValue(p.TCF.Interest),
		"tcf.flexible":  purposesValue(p.TCF.Flexible),
	}
	if p.TCF.Vendor != 0 {
		s["tcf.vendor"] = valueOf(p.TCF.Vendor)
	}
	return s
}

// maxVendorChanges is the number of changed vendors that are listed individually. An update from
// the Global Vendor List can change a thousand, which would bury all other changes.
const maxVendorChanges = 20

// vendorChanges compares tcf.vendors.
func vendorChanges(before, after *policy.Policy) []Change {
	was, is := vendorSettings(before), vendorSettings(after)
	list := changes(was, is)

	// Even an empty list has an effect: it denies every vendor.
	isSwitched := (before.Vendors == nil) != (after.Vendors == nil)
	if !isSwitched && len(list) <= maxVendorChanges {
		return list
	}

	summary := Change{Key: "tcf.vendors", Permissions: []string{}}
	summary.Before.Text, summary.After.Text = unset, unset
	if before.Vendors != nil {
		summary.Before.Text = fmt.Sprintf("%d listed", len(was))
	}
	if after.Vendors != nil {
		summary.After.Text = fmt.Sprintf("%d listed", len(is))
	}
	if len(list) <= maxVendorChanges {
		return append([]Change{summary}, list...)
	}
	summary.After.Text += fmt.Sprintf(" (%d added, changed or removed)", len(list))
	return []Change{summary}
}

func vendorSettings(p *policy.Policy) settings {
	s := settings{}
	for id := 1; p.Vendors != nil && id <= vendorlines.LastVendor; id++ {
		if entry, found := p.Vendors.Lookup(id); found {
			s["tcf.vendors."+strconv.Itoa(id)] = Value{vendorlines.Format(entry), entry}
		}
	}
	return s
}

// permissionChanges compares two versions of a permission.
func permissionChanges(before, after *policy.Permission) []Change {
	was, is := permissionSettings(before), permissionSettings(after)

	// Only direct marketing has rules by country. If that key changes, the rules appear or vanish
	// with it, although nobody edited them.
	if before.DirectMarketing == after.DirectMarketing {
		was.addMarketingLaw(before)
		is.addMarketingLaw(after)
	}
	return changes(was, is)
}

// permissionSettings returns all settings of a permission, except for its rules by country.
func permissionSettings(p *policy.Permission) settings {
	s := settings{
		"kind":                     valueOf(p.Kind),
		"electronic_mail":          valueOf(!p.PushIsNoMail),
		"title":                    valueOf(p.Titles),
		"public_description":       valueOf(p.Descriptions),
		"recipients":               valueOf(p.Recipients),
		"storage_period":           valueOf(p.StoragePeriods),
		"origin":                   valueOf(p.Origins),
		"bases":                    valueOf(p.Bases),
		"profiling_for_marketing":  valueOf(p.ProfilingForMarketing),
		"profiled_ads_online":      valueOf(p.ProfiledAdsOnline),
		"significant_decision":     valueOf(p.SignificantDecision),
		"terminal_equipment":       valueOf(p.TerminalEquipment),
		"strictly_necessary":       valueOf(p.StrictlyNecessary),
		"necessary_for_contract":   valueOf(p.NecessaryForContract),
		"special_category":         valueOf(p.SpecialCategory),
		"exempt_from.erasure":      valueOf(p.ErasureExemption),
		"exempt_from.restriction":  valueOf(p.RestrictionExemption),
		"once":                     valueOf(p.Once),
		"ends_with_contract":       valueOf(p.EndsWithContract),
		"ask_again_after":          valueOf(p.AskAgainAfter),
		"keep_proof_for":           valueOf(p.KeepProofFor),
		"forget_after":             valueOf(p.ForgetAfter),
		"double_opt_in":            valueOf(p.DoubleOptIn),
		"confirm_within":           valueOf(p.ConfirmWithin),
		"confirm_by_reference":     valueOf(p.ConfirmByReference),
		"proof_required":           valueOf(p.ProofRequired),
		"expires_after":            valueOf(p.ExpiresAfter),
		"customer_for":             valueOf(p.CustomerFor),
		"dormant_after":            valueOf(p.DormantAfter),
		"notice.current":           valueOf(p.NoticeCurrent),
		"notice.min_material":      valueOf(p.NoticeMin),
		"notice_at_collection":     valueOf(p.NoticeAtCollect),
		"assessment":               valueOf(p.Assessment),
		"presumed_consent_grounds": valueOf(p.PresumedGrounds),
		"statute":                  valueOf(p.Statute),
		"overriding_grounds":       valueOf(p.OverridingGround),
		"relationships":            relationshipsValue(p.Relationships),
		"age_of_consent":           agesValue(p.AgeOfConsent, p.Ages),
		"tcf":                      purposesValue(p.TCF),
		"gpc":                      {"ignore", false},
	}
	if p.HonoursGPC {
		s["gpc"] = Value{"objection", true}
	}
	if !p.MayBeMarketing && !p.Unclassified {
		s["direct_marketing"] = valueOf(p.DirectMarketing)
	}

	if len(p.NoticeTexts) > 0 {
		s["notice.texts"] = Value{mappingText(p.NoticeTexts, translationsText), p.NoticeTexts}
	}
	for basis, ground := range p.Article9Ground {
		s["article_9_grounds."+consent.Basis(basis).String()] = valueOf(ground)
	}

	const byCountry = "age_of_consent.by_country."
	for country, age := range p.AgeByCountry {
		s[byCountry+string(country[:])] = valueOf(age)
	}
	for country, ages := range p.AgesByCountry {
		s[byCountry+string(country[:])] = agesValue(0, ages)
	}
	return s
}

// addMarketingLaw adds the rules by country for a permission's kind of channel.
func (s settings) addMarketingLaw(p *policy.Permission) {
	const key = "marketing_without_consent"
	if p.MarketingLaw != nil {
		s[key] = Value{Text: "set"}
	}

	for country, line := range p.MarketingLaw {
		place := "by_country." + string(country[:])
		if country == [2]byte{} {
			place = "default"
		}
		text := fmt.Sprintf("{consumers: %s, businesses: %s, source: %q}",
			listText(members[consent.Basis](uint32(line.Consumers))),
			listText(members[consent.Basis](uint32(line.Businesses))), line.Source)
		s[key+"."+place] = Value{text, line}
	}
}

// agesValue formats an age of consent. Ages with dates take precedence over the fixed age.
func agesValue(fixed uint8, dated []policy.AgeFrom) Value {
	if len(dated) == 0 {
		return valueOf(fixed)
	}

	var items []string
	for _, limit := range slices.Backward(dated) {
		item := fmt.Sprint(limit.Age)
		if from := limit.From; from != (event.Date{}) {
			item = fmt.Sprintf("{age: %d, from: %04d-%02d-%02d}", limit.Age, from.Year, from.Month,
				from.Day)
		}
		items = append(items, item)
	}
	text := listText(items)
	return Value{text, text}
}

var relationshipNames = map[event.Relationship]string{
	event.RelationshipNone:           "none",
	event.RelationshipCustomer:       "customer",
	event.RelationshipFormerCustomer: "former_customer",
}

func relationshipsValue(set uint8) Value {
	var names []string
	for _, relationship := range members[event.Relationship](uint32(set)) {
		names = append(names, relationshipNames[relationship])
	}
	return Value{listText(names), set}
}

func purposesValue(set uint32) Value { return Value{listText(members[uint8](set)), set} }

// members returns the positions of the bits in a set.
func members[T ~uint8](set uint32) (list []T) {
	for ; set != 0; set &= set - 1 {
		list = append(list, T(bits.TrailingZeros32(set)))
	}
	return list
}

func durationText(millis int64) string {
	switch millis {
	case 0:
		return unset
	case policy.ProofNotKept:
		return "none"
	}
	return yamldoc.FormatDuration(millis)
}

func translationsText(texts policy.Texts) string {
	if text, isPlain := texts[""]; isPlain || len(texts) == 0 {
		return valueOf(text).Text
	}
	return mappingText(texts, strconv.Quote)
}

func listText[T any](list []T) string {
	if len(list) == 0 {
		return unset
	}

	items := make([]string, len(list))
	for i, item := range list {
		items[i] = fmt.Sprint(item)
	}
	return "[" + strings.Join(items, ", ") + "]"
}

func mappingText[K string | uint32, V any](mapping map[K]V, format func(V) string) string {
	var items []string
	for _, key := range slices.Sorted(maps.Keys(mapping)) {
		items = append(items, fmt.Sprintf("%v: %s", key, format(mapping[key])))
	}
	return "{" + strings.Join(items, ", ") + "}"
}
