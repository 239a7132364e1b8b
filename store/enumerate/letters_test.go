package enumerate

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
)

// letter is one kind of step in a history. Its notation is a verb, followed by ids (a, b, c) and
// modifiers, such as "withdraw b before#". The "#" refers to an earlier step, and is followed by
// that step's number in a history.
//
// By default, an event applies to news/email and has no explicit timestamp. An event that can allow
// something carries proof with a new reference.
type letter struct {
	text  string
	verb  string
	ids   []int
	words word
	event consent.Event // template without a timestamp or reference

	hasTarget     bool // refers to an earlier step with "#"
	isBlocking    bool
	onlyRestricts bool // can only remove permissions, according to the manual
}

// eventVerbs maps each verb that records an event to its event kind and "consentd record"
// subcommand.
var eventVerbs = map[string]struct {
	kind    consent.EventKind
	command string
}{
	"grant":      {consent.Granted, "grant"},
	"request":    {consent.Requested, "request"},
	"confirm":    {consent.Confirmed, "confirm"},
	"evidence":   {consent.EvidenceAdded, "evidence"},
	"use":        {consent.Used, "use"},
	"refuse":     {consent.Refused, "refuse"},
	"withdraw":   {consent.Withdrawn, "withdraw"},
	"object":     {consent.Objected, "object"},
	"gpc":        {consent.Objected, "object"}, // Global Privacy Control; records two objections
	"lift":       {consent.ObjectionLifted, "lift-objection"},
	"invalidate": {consent.Invalidated, "invalidate"},
	"suppress":   {consent.Suppressed, "suppress"},
	"unsuppress": {consent.Unsuppressed, "unsuppress"},
	"erase":      {consent.Erased, "erase"},
	"bounce":     {consent.Undeliverable, "undeliverable"},
	"deliver":    {consent.Deliverable, "deliverable"},
	"restrict":   {consent.Restricted, "restrict"},
	"unrestrict": {consent.Unrestricted, "unrestrict"},
	"link":       {consent.Linked, "link"},
	"unlink":     {consent.Unlinked, "unlink"},
	"never":      {consent.Retracted, "unlink"}, // retracts a mistaken link
	"retract":    {consent.Retracted, "retract"},
}

// factVerbs maps each verb that sets attributes to those attributes and the equivalent "consentd
// record set" arguments.
var factVerbs = map[string]struct {
	facts     consent.Attributes
	arguments string
}{
	"sale": {
		consent.Attributes{
			Relationship:    consent.RelationshipCustomer,
			AddressFromSale: new(true), OptOutNoticeGiven: new(true),
		},
		"relationship=customer address_from_sale=true opt_out_notice_given=true",
	},
	"contract": {consent.Attributes{ContractActive: new(true)}, "contract_active=true"},
	"cancel":   {consent.Attributes{ContractActive: new(false)}, "contract_active=false"},
	"guardian": {consent.Attributes{GuardianAuthorised: new(true)}, "guardian_authorised=true"},
	"veto":     {consent.Attributes{GuardianAuthorised: new(false)}, "guardian_authorised=false"},
	"child":    {bornIn(2020), "birth_date=2020-01-01"},
	"teen":     {consent.Attributes{BirthDate: &teenBirthDate}, "birth_date=1998-12-01"},
	"adult":    {bornIn(1980), "birth_date=1980-01-01"},
	"germany":  {consent.Attributes{Country: new("DE")}, "country=DE"},
	"consumer": {consent.Attributes{Business: new(false)}, "business=false"},
	"poland":   {consent.Attributes{Country: new("PL")}, "country=PL"},
	"nowhere":  {consent.Attributes{Country: new("")}, "country=none"},
}

// teenBirthDate makes a person 17 years old in steps with the longAgo modifier, and an adult in all
// other steps.
var teenBirthDate = consent.Date{Year: 1998, Month: 12, Day: 1}

func bornIn(year uint16) consent.Attributes {
	return consent.Attributes{BirthDate: &consent.Date{Year: year, Month: 1, Day: 1}}
}

// isReplay reports whether l replays an earlier event, either with its date (again#), without its
// date (nightly#), or without its date under another id (copy#).
func (l *letter) isReplay() bool { return l.is("again", "nightly", "copy") }

// isRevocation reports whether l revokes a blocking event for all of the person's ids.
func (l *letter) isRevocation() bool { return l.is("lift", "unsuppress", "unrestrict") }

// isOperation reports whether l is a store-wide operation. For example, undo# undoes a step's
// import, and restore# restores a backup taken just before a step.
func (l *letter) isOperation() bool {
	return l.is("undo", "restore", "restart", "snapshot", "policy", "wait", "jump") ||
		amendments[l.verb] != nil
}

// word is a bit set of verb modifiers.
type word uint64

const (
	dated    word = 1 << iota // explicit timestamp equal to the arrival time
	before                    // dated just before an earlier step
	sameAt                    // same timestamp as an earlier step
	after                     // consent string with no click time, after a refusal string
	bareDate                  // dated at the start of the arrival day
	lag                       // with before#: timestamp set by an SDK, write delayed

	sameForm // reuses the reference of an earlier consent
	noReference
	imported // written as a row of a separate import
	tcString // derived by the server from a consent string
	synced   // opt-out from the same source as the revocations
	byPhone  // uses MethodPhone
	login    // retracts a replayed link

	everything // scoped to all permissions
	news       // scoped to news/email, for verbs that are unscoped by default
	offers     // scoped to offers/email, a second newsletter
	oldName    // event or policy uses news/mail, the former name of news/email
	lacking    // policy omits the "news" purpose

	toMarketing // objection kind
	toProfiling

	noProof
	noticeHash
	oldNotice
	preTicked
	overriding // consent overrides a restriction
	confirmed  // consent is confirmed in the same write
	starts     // consent starts at ownDate, between the last step and yearsLater
	ends       // consent expires at ownDate
	ended      // consent expires one minute after it is given

	assumed // sale has no date, so the caller assumes today
	longAgo // sale or dated event occurred in 2016

	// These modifiers are supported only in topics with the "forgets" option.
	ahead     // with dated: timestamp is in the future by the maximum clock skew
	stamped   // an SDK set the timestamp to the arrival time
	ofPurpose // scoped to the "news" purpose

	ownDates = starts | ends | ended
)

var words = map[string]word{
	"dated": dated, "before": before, "at": sameAt, "after": after, "date": bareDate, "lag": lag,
	"form": sameForm, "noref": noReference, "import": imported, "string": tcString,
	"synced": synced, "phone": byPhone, "login": login, "assumed": assumed, "old": longAgo,
	"all": everything, "news": news, "offers": offers, "oldname": oldName, "lacking": lacking,
	"marketing": toMarketing, "profiling": toProfiling,
	"noproof": noProof, "hash": noticeHash, "oldnotice": oldNotice, "preticked": preTicked,
	"confirmed": confirmed, "starts": starts, "ends": ends, "ended": ended,
	"overriding": overriding, "ahead": ahead, "stamped": stamped, "purpose": ofPurpose,
}

func (l *letter) is(verbs ...string) bool { return slices.Contains(verbs, l.verb) }

// has reports whether l has any of the modifiers in w.
func (l *letter) has(w word) bool { return l.words&w != 0 }

func parseLetter(text, permission string) (*letter, error) {
	l := &letter{text: text, hasTarget: strings.Contains(text, "#")}
	verb, rest, _ := strings.Cut(strings.ReplaceAll(text, "#", ""), " ")
	l.verb = verb

	for field := range strings.FieldsSeq(rest) {
		switch id := slices.Index(idNames[:], field); {
		case id >= 0:
			l.ids = append(l.ids, id)
		case words[field] != 0:
			l.words |= words[field]
		default:
			return nil, fmt.Errorf("unknown word %q in %q", field, text)
		}
	}

	l.event = l.newEvent()
	l.event.Scope.Permissions = l.scope(permission)
	if err := l.validate(); err != nil {
		return nil, err
	}

	l.isBlocking = l.event.IsDenial()
	l.onlyRestricts = l.isBlocking || l.is("child", "veto", "cancel", "use", "request", "link")

	// Opt-outs come from a different source system than consents, and usually have no reference.
	if l.onlyRestricts {
		if !l.has(synced) {
			l.event.Evidence.Source = "desk"
		}
		if !l.is("grant") && !l.has(sameForm|imported|tcString) {
			l.words |= noReference
		}
	}
	return l, nil
}

func (l *letter) validate() error {
	needsTarget := l.isReplay() || l.is("retract", "undo", "restore") ||
		l.has(before|sameAt|after|sameForm)

	switch {
	case l.event.Kind == 0 && !l.isReplay() && !l.isOperation():
		return fmt.Errorf("unknown verb in %q", l.text)
	case needsTarget != l.hasTarget:
		return fmt.Errorf("missing or unexpected # in %q", l.text)
	case l.is("link", "never") && len(l.ids) < 2:
		return fmt.Errorf("%q needs two ids", l.text)
	default:
		return nil
	}
}

func (l *letter) newEvent() consent.Event {
	e := consent.Event{Kind: eventVerbs[l.verb].kind, Evidence: l.evidence()}
	if verb, isFact := factVerbs[l.verb]; isFact {
		e.Kind = consent.AttributesSet
		e.Attributes = verb.facts
	}

	switch {
	case l.has(toMarketing):
		e.Objection = consent.ObjectionMarketing
	case l.has(toProfiling):
		e.Objection = consent.ObjectionProfiling
	case l.has(starts):
		e.Terms.ValidFrom = ownDate
	case l.has(ends):
		e.Terms.ExpiresAt = ownDate
	case l.has(overriding):
		e.Terms.OverridesRestriction = true
	}
	return e
}

func (l *letter) scope(permission string) []string {
	hasScope := l.is("grant", "confirm", "evidence", "request", "use", "refuse", "withdraw",
		"object", "gpc", "lift", "invalidate", "bounce", "deliver")

	switch {
	case l.has(offers):
		return []string{"offers/email"}
	case l.has(oldName):
		return []string{"news/mail"}
	case l.has(news), hasScope && !l.has(everything):
		return []string{permission}
	default:
		return nil
	}
}

func (l *letter) evidence() consent.Evidence {
	e := consent.Evidence{Source: "crm"}
	if l.is("grant", "confirm", "evidence") {
		e.Method = consent.MethodWebForm
		e.NoticeVersion = 3
	}

	switch {
	case l.has(assumed):
		e.Source = ""
	case l.has(noProof):
		e.Method = consent.MethodUnknown
	case l.has(preTicked):
		e.Method = consent.MethodPreTicked
	case l.has(tcString):
		e.Method = consent.MethodBanner
	case l.has(byPhone):
		e.Method = consent.MethodPhone
	}

	if l.has(noticeHash) {
		e.NoticeHash = strings.Repeat("h", sha256.Size)
	}
	if l.has(oldNotice) {
		e.NoticeVersion = 1
	}
	return e
}
