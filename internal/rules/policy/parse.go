package policy

import (
	"maps"
	"slices"

	"github.com/consentd/consentd/internal/lib/yamldoc"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/vendorlines"
	"github.com/consentd/consentd/internal/rules/version"
	"go.yaml.in/yaml/v3"
)

const (
	policyFormat   = "1"
	maxPolicyBytes = 1 << 20
	maxPermissions = 4096
	maxNotice      = 1<<32 - 1

	// Art. 8(1) GDPR sets the age at 16, and lets member states lower it to 13.
	lowestAgeOfConsent = 13
)

// Parse parses a document under a rules version, and checks it against a decision table.
// Replicas of different releases parse the same documents, so the behavior of an existing rules
// version must never change.
func Parse(document []byte, rules version.Rules, t Table) (*Policy, error) {
	p, ok := parseAbridged(document, rules, t)
	if !ok {
		p = newParser(rules, t)
		p.parse(document)
	}
	if len(p.Faults) > 0 {
		return nil, &Error{sortedFaults(p.Faults, document)}
	}

	p.policy.Warnings = sortedFaults(p.warnings, document)
	p.policy.Undecided = sortedFaults(p.undecided, document)
	p.policy.index()
	return p.policy, nil
}

// sortedFaults returns a document's errors or warnings, sorted by line.
func sortedFaults(found yamldoc.Faults, document []byte) (faults []Fault) {
	lastLine := yamldoc.LineOf(document, len(document))
	for _, fault := range found.Sorted(lastLine) {
		faults = append(faults, Fault(fault))
	}
	return faults
}

type (
	node = yamldoc.Node
	keys = yamldoc.Keys
)

// parser parses a policy document. It continues after an error, so that all errors are
// reported at once. Its methods report whether a value was parsed. Values that weren't are marked
// invalid, to suppress follow-on errors.
type parser struct {
	yamldoc.Faults
	warnings  yamldoc.Faults
	undecided yamldoc.Faults

	policy   *Policy
	rules    version.Rules
	channels map[string]channel
	defaults Permission // the settings that every permission starts with

	tcfInvalid bool // the top-level tcf key is invalid
	// omittedVendors holds the vendor entries that parseAbridged cut from the document, until the
	// vendors method consumes them.
	omittedVendors vendorlines.Omitted

	// marketing holds the parsed marketing_without_consent rules by channel kind and country, or
	// nil if the key is absent.
	marketing        map[event.ChannelKind]map[[2]byte]MarketingLine
	marketingInvalid bool
}

func newParser(rules version.Rules, t Table) *parser {
	return &parser{
		policy:   &Policy{table: t},
		rules:    rules,
		channels: standardChannels(),
		defaults: Permission{ProofRequired: true, AgeOfConsent: defaultAgeOfConsent},
	}
}

// channel is a parsed channel declaration.
type channel struct {
	kind    event.ChannelKind
	noMail  bool // the policy asserts that these push messages aren't electronic mail
	invalid bool // the declaration failed to parse
}

// standardChannels returns the built-in channels, which are named after their kinds and need no
// declaration.
func standardChannels() map[string]channel {
	channels := map[string]channel{}
	for kind := event.KindEmail; int(kind) < len(event.KindNames); kind++ {
		channels[kind.String()] = channel{kind: kind}
	}
	return channels
}

// parse reads a whole document.
func (p *parser) parse(document []byte) {
	if len(document) > maxPolicyBytes {
		p.Add(node{}, "the document has %d bytes, but the limit is %d: split it across several "+
			"tenants, or shorten its texts", len(document), maxPolicyBytes)
		return
	}

	root, ok := p.Root(document)
	if !ok {
		return
	}
	if root.Node == nil {
		p.Add(node{}, "the document is empty: declare at least one purpose under purposes")
		return
	}
	p.document(root)
}

// document reads the root mapping. Sections depend on each other, so they are read in a fixed
// order, regardless of the order of the keys.
func (p *parser) document(root node) {
	sections := p.topLevel(root)

	if n, found := sections["age_of_consent"]; found {
		p.ages(n, &p.defaults, lowestAgeOfConsent)
	}
	if n, found := sections[marketingKey]; found {
		p.marketingLaw(n)
	}
	if n, found := sections["channels"]; found {
		p.Mapping(n, p.channel)
	}
	if n, found := sections["notice"]; found {
		p.notice(n, &p.defaults)
	}
	if n, found := sections["tcf"]; found {
		p.tcfInvalid = !p.registration(n)
	}

	// If the root isn't a mapping, that error has already been reported.
	if n, found := sections["purposes"]; found {
		p.purposes(n)
	} else if root.Kind == yaml.MappingNode {
		p.Add(root, "no purposes are defined: declare at least one under purposes")
	}

	usesTCF := func(permission Permission) bool { return permission.TCF != 0 }
	if n, found := sections["tcf"]; found && !slices.ContainsFunc(p.policy.Permissions, usesTCF) {
		p.warnings.Add(n, "no purpose uses this registration, so consent strings allow nothing: "+
			"add TCF purposes to a purpose, such as tcf: [1, 3, 4]")
	}
}

// topLevel parses the root mapping's simple keys, and returns the remaining sections unparsed.
func (p *parser) topLevel(root node) (sections map[string]node) {
	sections = map[string]node{}
	later := func(key, value node) bool {
		sections[key.Value] = value
		return true
	}

	known := keys{
		"format":         p.format,
		"keep_case":      into(&p.policy.KeepCase, p.Boolean),
		"age_of_consent": later,
		"channels":       later,
		"notice":         later,
		"purposes":       later,
	}
	p.addKeysSince(version.RetractionRules, known, keys{"tcf": later})
	p.addKeysSince(version.ReplayTimeRules, known, keys{marketingKey: later})
	p.addKeysSince(version.StrictAttributeRules, known, p.dataTexts(&p.defaults))
	p.addKeysSince(version.SharedUnlinkRules, known,
		keys{"controller": into(&p.policy.Controller, p.texts)})

	p.Object(root, known)
	return sections
}

// format validates the document's format version.
func (p *parser) format(_, value node) bool {
	if value.Kind != yaml.ScalarNode || value.Value != policyFormat {
		p.Add(value, "unsupported format %s: use format %s, or upgrade consentd",
			value.Describe(), policyFormat)
		return false
	}
	return true
}

// purposes reads all purposes, and adds their permissions to the policy.
func (p *parser) purposes(n node) {
	if n.Kind == yaml.MappingNode && len(n.Content) == 0 {
		p.Add(n, "no purposes are defined: declare at least one")
		return
	}

	p.Mapping(n, p.purpose)
	if count := len(p.policy.Permissions); count > maxPermissions {
		p.Add(n, "there are %d permissions, but the limit is %d: split them across several tenants",
			count, maxPermissions)
	}
}

// addKeysSince registers additional keys, if the document is parsed under the given rules version
// or a later one. A log entry must be rejected on replay if its release rejected it, and a command
// stores the oldest version that accepts its document (see rules.RuleSet.ForPolicy).
func (p *parser) addKeysSince(rules version.Rules, known, added keys) {
	if p.rules >= rules {
		maps.Copy(known, added)
	}
}

// byCountry parses a mapping keyed by country code.
func byCountry[T any](p *parser, n node, read func(node) (T, bool)) (map[[2]byte]T, bool) {
	values := map[[2]byte]T{}
	ok := p.Mapping(n, func(key, value node) bool {
		parsed, ok := read(value)
		code, isCode := p.country(key)
		if !isCode {
			return false
		}

		// If a country is listed under two codes, such as UK and GB, prefer the entry with the ISO
		// 3166-1 code.
		_, isListed := values[code]
		if !isListed || string(code[:]) == key.Value {
			values[code] = parsed
		}
		return ok
	})
	return values, ok
}

// country parses a country code, and warns if it is a nonstandard alias for an ISO 3166-1 code.
func (p *parser) country(n node) (code [2]byte, ok bool) {
	if !event.IsCountry(n.Value) {
		p.Add(n, "invalid country code %s: use two uppercase letters (ISO 3166-1), such as AT",
			yamldoc.Quote(n.Value))
		return code, false
	}

	code = event.CountryCode([2]byte{n.Value[0], n.Value[1]})
	if string(code[:]) != n.Value {
		p.warnings.Add(n, "%s is read as %s, its ISO 3166-1 code: use that code instead", n.Value,
			string(code[:]))
	}
	return code, true
}

// channel parses a channel declaration, which is either a kind or a mapping with the kind and the
// electronic_mail flag.
func (p *parser) channel(key, value node) bool {
	hasValidName := p.validName(key)

	var declared channel
	var ok bool
	if value.Kind == yaml.MappingNode {
		declared, ok = p.channelMapping(key, value)
	} else {
		declared.kind, ok = p.channelKind(value)
	}
	declared.invalid = !hasValidName || !ok

	standard, isStandard := p.channels[key.Value]
	if isStandard && !declared.invalid && declared.kind != standard.kind {
		p.Add(value, "can't change the kind of the built-in channel %s: rename the channel, or "+
			"remove this key", key.Value)
		declared.invalid = true
	}

	p.channels[key.Value] = declared
	return !declared.invalid
}

// channelKind parses a channel kind.
func (p *parser) channelKind(n node) (event.ChannelKind, bool) {
	text, ok := p.Text(n)
	kind, isKnown := event.ParseChannelKind(text)
	if ok && !isKnown {
		return event.KindNone, p.unknown(n, "channel kind", event.KindNames[event.KindEmail:])
	}
	return kind, ok
}

// channelMapping parses the mapping form of a channel declaration.
func (p *parser) channelMapping(key, value node) (declared channel, ok bool) {
	var mailKey node
	ok = p.Object(value, keys{
		"kind": into(&declared.kind, p.channelKind),
		"electronic_mail": func(key, value node) bool {
			mailKey = key
			isMail, ok := p.Boolean(value)
			declared.noMail = !isMail
			return ok
		},
	})
	if !ok {
		return declared, false
	}

	switch {
	case declared.kind == event.KindNone:
		p.Add(key, "missing channel kind: add one, such as kind: push")
	case mailKey.Node != nil && p.marketing != nil:
		p.Add(mailKey, "%s already defines the rules for push messages: remove this key",
			marketingKey)
	case mailKey.Node != nil && declared.kind != event.KindPush:
		p.Add(mailKey, "this key only applies to push messages, and this channel is %s: "+
			"remove it", declared.kind)
	default:
		return declared, true
	}
	return declared, false
}

func (p *parser) validName(key node) bool {
	if err := event.ValidName(key.Value); err != nil {
		p.Add(key, "%v", err)
		return false
	}
	return true
}

// purpose reads a purpose and its permissions: one for each channel, or one for the purpose itself
// if it has no channels.
func (p *parser) purpose(key, value node) bool {
	purpose := &draft{Permission: p.defaults, key: key, set: map[string]node{}}
	purpose.Purpose, purpose.Name = key.Value, key.Value
	purpose.invalid = !p.validName(key)

	// The channels are read last, because they inherit the purpose's settings.
	var channels node
	if !value.IsNull() {
		known := p.settings(purpose)
		known["channels"] = func(_, value node) bool {
			channels = value
			return true
		}
		p.addKeysSince(version.ReplayTimeRules, known, keys{
			"title":              into(&purpose.Titles, p.texts),
			"public_description": into(&purpose.Descriptions, p.texts),
		})
		p.addKeysSince(version.StrictAttributeRules, known, p.dataTexts(&purpose.Permission))

		if !p.Object(value, known) {
			purpose.invalid = true
		}
	}

	if channels.Node == nil {
		p.addPermissions([]*draft{purpose})
		return !purpose.invalid
	}
	if channels.Kind == yaml.MappingNode && len(channels.Content) == 0 {
		p.Add(channels, "channels is empty: list at least one channel, or remove the key")
	}

	var drafts []*draft
	ok := p.Mapping(channels, func(key, value node) bool {
		drafts = append(drafts, p.channelOfPurpose(purpose, key, value))
		return true
	})
	p.addPermissions(drafts)
	return ok && !purpose.invalid
}

// channelOfPurpose parses one of a purpose's channels into a permission. The channel's settings
// override the purpose's.
func (p *parser) channelOfPurpose(purpose *draft, key, value node) *draft {
	d := new(*purpose)
	d.key = key
	d.set = maps.Clone(purpose.set)
	d.Channel = key.Value
	d.Name = purpose.Purpose + "/" + key.Value

	// validName reports a malformed channel name itself, so don't add a second error for it.
	declared, isKnown := p.channels[key.Value]
	if !isKnown && p.validName(key) {
		p.Add(key, "unknown channel %s: use one of %s, or declare it with its kind under channels",
			yamldoc.Quote(key.Value), join(event.KindNames[event.KindEmail:]))
	}
	d.Kind = declared.kind
	d.PushIsNoMail = declared.noMail
	if !isKnown || declared.invalid {
		d.invalid = true
	}

	if !value.IsNull() && !p.Object(value, p.settings(d)) {
		d.invalid = true
	}
	return d
}

// addPermissions completes the permissions of one purpose, checks them, and adds them to the
// policy.
func (p *parser) addPermissions(drafts []*draft) {
	// If one channel of a purpose can carry advertising, the whole purpose may be marketing.
	reachesPeople := slices.ContainsFunc(drafts,
		func(d *draft) bool { return d.Kind.IsOutbound() })

	unused := unusedKeys{}
	for _, d := range drafts {
		d.assumeSafeDefaults(reachesPeople)

		// Since SharedUnlinkRules, customer_for requires an actual sale date. Older documents keep
		// their meaning, and also accept the day on which the sale was recorded.
		d.SaleDayNeeded = p.rules >= version.SharedUnlinkRules && d.CustomerFor > 0

		// The per-country rules apply only to declared direct marketing. If they failed to parse,
		// skip validating the permission, to avoid follow-on errors.
		if d.DirectMarketing {
			d.MarketingLaw = p.marketing[d.Kind]
			d.invalid = d.invalid || p.marketingInvalid
		}
		p.policy.Permissions = append(p.policy.Permissions, d.Permission)

		// Skip validating a permission that failed to parse, and don't report its keys as unused.
		if d.invalid {
			for _, key := range d.set {
				unused[key] = ""
			}
			continue
		}

		p.checkBases(d)
		p.checkPermission(d)
		p.checkSignals(d)
		p.checkRetention(d)
		p.addWarnings(d)
		unused.add(d, p.rules)
	}

	for key, message := range unused {
		if message != "" {
			p.Add(key, "%s", message)
		}
	}
}

// assumeSafeDefaults reads the missing marketing keys in the way that honors more opt-outs.
// reachesPeople is set if the purpose has an outbound channel.
//
// MayBeMarketing also determines what replicas store, through SameAddress and the choice among
// several consents. So its meaning is fixed, and Unclassified covers the remaining purposes.
func (d *draft) assumeSafeDefaults(reachesPeople bool) {
	_, d.SaysIfMarketing = d.set["direct_marketing"]
	_, d.SaysIfProfiling = d.set["profiling_for_marketing"]
	d.MayBeMarketing = !d.SaysIfMarketing && reachesPeople
	d.Unclassified = !d.SaysIfMarketing && !d.SaysIfProfiling && !reachesPeople &&
		d.carriesMarketing()

	// Global Privacy Control opts out of targeted advertising.
	_, saysIfGPC := d.set["gpc"]
	d.GPCByDefault = !saysIfGPC && d.ProfilingForMarketing
	d.HonoursGPC = d.HonoursGPC || d.GPCByDefault
}
