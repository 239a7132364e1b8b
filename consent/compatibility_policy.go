package consent

import (
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/internal/vendorlines"
	"go.yaml.in/yaml/v3"
)

// DowngradedPolicy is a policy converted for a sidecar or in-process cache with an older rules
// version.
type DowngradedPolicy struct {
	// Document is empty if the policy can't be converted at all.
	Document []byte
	// denied is the set of purposes with settings that the reader doesn't support.
	denied map[string]bool
}

// Denies reports whether a permission must always be denied, because the older sidecar or cache
// doesn't support its settings. The caller must enforce that by binding the permission to a NameID
// under which no consent is ever recorded.
func (d *DowngradedPolicy) Denies(permission string) bool {
	purpose, _ := SplitPermission(permission)
	return d.denied[purpose]
}

// Downgrade converts the policy's document for a reader with an older rules version. Purposes with
// unsupported keys are denied. If the reader still can't parse the result, all purposes are denied.
func (p *Policy) Downgrade(document []byte, reader Rules) DowngradedPolicy {
	if p.Vendors != nil && reader < EighthRules {
		return p.downgradeVendors(document, reader)
	}
	if p.Vendors != nil && reader < NinthRules {
		// The reader doesn't support vendor list versions. Fail closed by removing the registered
		// purposes that depend on a version.
		document = vendorlines.WithoutVersions(document)
	}
	return p.downgradeKeys(document, reader)
}

// downgradeVendors implements Downgrade for a reader without tcf.vendors. That reader would allow
// unregistered vendors, so all purposes that use consent strings are denied.
func (p *Policy) downgradeVendors(document []byte, reader Rules) DowngradedPolicy {
	denied := map[string]bool{}
	for i := range p.Permissions {
		if permission := &p.Permissions[i]; permission.TCF != 0 {
			denied[permission.Purpose] = true
		}
	}

	// This runs for every older sidecar, so strip the long vendor list before parsing the YAML.
	document, _ = vendorlines.Abridge(document)
	document = editYAML(document, func(root *yaml.Node) bool {
		removeKey(valueOf(root, "tcf"), "vendors")
		return p.replacePurposes(root, denied)
	})

	downgraded := p.downgradeKeys(document, reader)
	maps.Copy(denied, downgraded.denied)
	downgraded.denied = denied
	return downgraded
}

// downgradeKeys implements Downgrade for the keys that the reader's parser rejects.
func (p *Policy) downgradeKeys(document []byte, reader Rules) DowngradedPolicy {
	// Strip progressively more of the document until the reader can parse it.
	if _, err := ParsePolicyBy(document, reader); err == nil {
		return DowngradedPolicy{Document: document}
	}

	document = withoutNotes(document, reader)
	_, err := ParsePolicyBy(document, reader)
	if err == nil {
		return DowngradedPolicy{Document: document}
	}

	if policyErr, ok := errors.AsType[*PolicyError](err); ok {
		denied := p.inexpressiblePurposes(policyErr.Faults, reader)
		reduced := p.denyPurposes(document, denied, reader)
		if _, err := ParsePolicyBy(reduced, reader); err == nil {
			return DowngradedPolicy{reduced, denied}
		}
	}

	bare, denied := p.denyAll()
	if _, err := ParsePolicyBy(bare, reader); err != nil {
		return DowngradedPolicy{}
	}
	return DowngradedPolicy{bare, denied}
}

// inexpressiblePurposes returns the purposes that a reader must deny, given the errors from parsing
// the document with its rules.
func (p *Policy) inexpressiblePurposes(faults []Fault, reader Rules) map[string]bool {
	denied := map[string]bool{}
	for i := range p.Permissions {
		permission := &p.Permissions[i]

		// Names may contain dots, so an error in news.daily also matches the purpose news. That
		// false match fails closed.
		path := "purposes." + permission.Purpose
		isInPurpose := func(f Fault) bool {
			return f.Path == path || strings.HasPrefix(f.Path, path+".")
		}

		// A reader too old for marketing_without_consent would ignore that key's restrictions, and
		// could allow too much. So deny an affected permission, unless consent is its only basis.
		needsOwnLaw := permission.MarketingLaw != nil &&
			!slices.Equal(permission.Bases, []Basis{BasisConsent})
		lacksOwnLaw := needsOwnLaw && reader < topKeys[marketingKey]

		if lacksOwnLaw || slices.ContainsFunc(faults, isInPurpose) {
			denied[permission.Purpose] = true
		}
	}
	return denied
}

// denyPurposes returns the document with the denied purposes reduced to their names and channels.
// It also removes top-level keys that the reader doesn't support.
func (p *Policy) denyPurposes(document []byte, denied map[string]bool, reader Rules) []byte {
	return editYAML(document, func(root *yaml.Node) bool {
		removeUnknownKeys(root, topKeys, reader)
		return p.replacePurposes(root, denied)
	})
}

// replacePurposes removes the settings of the denied purposes from a document. They stay declared,
// so that their checks get a denial instead of an error.
//
// It returns false if a purpose can't be replaced, which leaves the document unchanged. The
// reader's parser then still rejects it, and Downgrade denies all purposes.
func (p *Policy) replacePurposes(root *yaml.Node, denied map[string]bool) bool {
	for name, plain := range p.consentOnly(denied) {
		purpose := valueOf(valueOf(root, "purposes"), name)
		if purpose == nil {
			return false
		}
		if err := purpose.Encode(plain); err != nil {
			// The node may still contain settings that the reader doesn't support.
			return false
		}
	}
	return true
}

// topKeys maps top-level keys to the rules version that added them.
var topKeys = map[string]Rules{"tcf": SecondRules, marketingKey: ThirdRules}

// noteKeys maps the keys that don't affect decisions to the rules version that added them.
var noteKeys = map[string]Rules{
	"title":              ThirdRules,
	"public_description": ThirdRules,
	"ask_again_after":    ThirdRules,
	"keep_proof_for":     ThirdRules,
	"recipients":         FifthRules,
	"storage_period":     FifthRules,
	"origin":             FifthRules,
	"controller":         SixthRules,
	"forget_after":       EighthRules,
}

// withoutNotes removes the noteKeys and notice texts that the reader doesn't support. It also
// replaces ages of consent that the reader can't parse.
func withoutNotes(document []byte, reader Rules) []byte {
	return editYAML(document, func(root *yaml.Node) bool {
		// Settings can appear at the top level, per purpose, or per channel.
		levels := []*yaml.Node{root}
		for _, purpose := range valuesOf(valueOf(root, "purposes")) {
			levels = append(levels, purpose)
			levels = append(levels, valuesOf(valueOf(purpose, "channels"))...)
		}

		for _, settings := range levels {
			removeUnknownKeys(settings, noteKeys, reader)
			if notice := valueOf(settings, "notice"); notice != nil && reader < SixthRules {
				removeKey(notice, "texts")
			}
			if ages := valueOf(settings, "age_of_consent"); ages != nil && reader < FifthRules {
				replaceDatedAges(ages)
			}
		}
		return true
	})
}

// replaceDatedAges replaces each date-dependent age under age_of_consent with 18, the strictest
// value.
func replaceDatedAges(ages *yaml.Node) {
	candidates := append(valuesOf(valueOf(ages, "by_country")), valueOf(ages, "default"), ages)
	for _, age := range candidates {
		if age != nil && isDated(age) {
			*age = yaml.Node{Kind: yaml.ScalarNode, Value: strconv.Itoa(adultAge)}
		}
	}
}

// plainPurpose is the YAML form of a purpose with no settings.
type plainPurpose struct {
	Bases    []string
	Channels map[string]struct{} `yaml:",omitempty"`
}

// consentOnly returns the given purposes with consent as their only basis, keyed by name.
func (p *Policy) consentOnly(purposes map[string]bool) map[string]plainPurpose {
	plain := map[string]plainPurpose{}
	for i := range p.Permissions {
		purpose, channel := p.Permissions[i].Purpose, p.Permissions[i].Channel
		if !purposes[purpose] {
			continue
		}

		if _, found := plain[purpose]; !found {
			plain[purpose] = plainPurpose{[]string{"consent"}, map[string]struct{}{}}
		}
		if channel != "" {
			plain[purpose].Channels[channel] = struct{}{}
		}
	}
	return plain
}

// denyAll returns a document that declares the same permissions without their settings, and marks
// every purpose as denied.
func (p *Policy) denyAll() (document []byte, denied map[string]bool) {
	denied = map[string]bool{}
	ownChannels := map[string]string{}
	for i := range p.Permissions {
		permission := &p.Permissions[i]
		denied[permission.Purpose] = true

		// A custom channel must declare a kind. Everything is denied, so the choice is arbitrary.
		if _, isStandard := ParseKind(permission.Channel); permission.Channel != "" && !isStandard {
			ownChannels[permission.Channel] = KindPost.String()
		}
	}

	// Preserve keep_case, because the reader needs it to normalize ids.
	root := map[string]any{"keep_case": p.KeepCase, "purposes": p.consentOnly(denied)}
	if len(ownChannels) > 0 {
		root["channels"] = ownChannels
	}

	// Marshal can't fail for these types.
	document, _ = yaml.Marshal(root)
	return document, denied
}

// editYAML applies edit to the document's root mapping. It returns the document unchanged if it
// isn't valid YAML, or if edit returns false.
func editYAML(document []byte, edit func(root *yaml.Node) bool) []byte {
	var parsed yaml.Node
	if err := yaml.Unmarshal(document, &parsed); err != nil || len(parsed.Content) != 1 {
		return document
	}
	if !edit(parsed.Content[0]) {
		return document
	}

	edited, err := yaml.Marshal(&parsed)
	if err != nil {
		return document
	}
	return edited
}

// valuesOf returns the values of a YAML mapping, whose Content alternates keys and values. mapping
// may be nil.
func valuesOf(mapping *yaml.Node) (values []*yaml.Node) {
	for i := 1; mapping != nil && i < len(mapping.Content); i += 2 {
		values = append(values, mapping.Content[i])
	}
	return values
}

// valueOf returns the value of a key, or nil. The mapping may be nil.
func valueOf(mapping *yaml.Node, key string) *yaml.Node {
	for i := 0; mapping != nil && i+1 < len(mapping.Content); i += 2 {
		if mapping.Content[i].Value == key {
			return mapping.Content[i+1]
		}
	}
	return nil
}

// removeKey deletes key from mapping, if present.
func removeKey(mapping *yaml.Node, key string) {
	if i := slices.Index(mapping.Content, valueOf(mapping, key)); i > 0 {
		mapping.Content = slices.Delete(mapping.Content, i-1, i+1)
	}
}

// removeUnknownKeys removes the keys that the reader's rules version doesn't support.
func removeUnknownKeys(mapping *yaml.Node, addedBy map[string]Rules, reader Rules) {
	for key, since := range addedBy {
		if since > reader {
			removeKey(mapping, key)
		}
	}
}
