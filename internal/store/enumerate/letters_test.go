package enumerate

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/rules/event"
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
	event event.Event // template without a timestamp or reference

	hasTarget     bool // refers to an earlier step with "#"
	isBlocking    bool
	onlyRestricts bool // can only remove permissions, according to the manual
}

// eventVerbs maps each verb that records an event to its event kind and "consentd record"
// subcommand.
var eventVerbs = map[string]struct {
	kind    event.Kind
	command string
}{
	"grant":      {event.Granted, "grant"},
	"request":    {event.Requested, "request"},
	"confirm":    {event.Confirmed, "confirm"},
	"evidence":   {event.EvidenceAdded, "evidence"},
	"use":        {event.Used, "use"},
	"refuse":     {event.Refused, "refuse"},
	"withdraw":   {event.Withdrawn, "withdraw"},
	"object":     {event.Objected, "object"},
	"gpc":        {event.Objected, "object"}, // Global Privacy Control; records two objections
	"lift":       {event.ObjectionLifted, "lift-objection"},
	"invalidate": {event.Invalidated, "invalidate"},
	"suppress":   {event.Suppressed, "suppress"},
	"unsuppress": {event.Unsuppressed, "unsuppress"},
	"erase":      {event.Erased, "erase"},
	"bounce":     {event.Undeliverable, "undeliverable"},
	"deliver":    {event.Deliverable, "deliverable"},
	"restrict":   {event.Restricted, "restrict"},
	"unrestrict": {event.Unrestricted, "unrestrict"},
	"link":       {event.Linked, "link"},
	"unlink":     {event.Unlinked, "unlink"},
	"never":      {event.Retracted, "unlink"}, // retracts a mistaken link
	"retract":    {event.Retracted, "retract"},
}

// factVerbs maps each verb that sets attributes to those attributes and the equivalent "consentd
// record set" arguments.
var factVerbs = map[string]struct {
	facts     event.Attributes
	arguments string
}{
	"sale": {
		event.Attributes{
			Relationship:    event.RelationshipCustomer,
			AddressFromSale: new(true), OptOutNoticeGiven: new(true),
		},
		"relationship=customer address_from_sale=true opt_out_notice_given=true",
	},
	"contract": {event.Attributes{ContractActive: new(true)}, "contract_active=true"},
	"cancel":   {event.Attributes{ContractActive: new(false)}, "contract_active=false"},
	"guardian": {event.Attributes{GuardianAuthorised: new(true)}, "guardian_authorised=true"},
	"veto":     {event.Attributes{GuardianAuthorised: new(false)}, "guardian_authorised=false"},
	"child":    {bornIn(2020), "birth_date=2020-01-01"},
	"teen":     {event.Attributes{BirthDate: &teenBirthDate}, "birth_date=1998-12-01"},
	"adult":    {bornIn(1980), "birth_date=1980-01-01"},
	"germany":  {event.Attributes{Country: new("DE")}, "country=DE"},
	"consumer": {event.Attributes{Business: new(false)}, "business=false"},
	"poland":   {event.Attributes{Country: new("PL")}, "country=PL"},
	"nowhere":  {event.Attributes{Country: new("")}, "country=none"},
}

// teenBirthDate makes a person 17 years old in steps with the longAgo modifier, and an adult in all
// other steps.
var teenBirthDate = event.Date{Year: 1998, Month: 12, Day: 1}

func bornIn(year uint16) event.Attributes {
	return event.Attributes{BirthDate: &event.Date{Year: year, Month: 1, Day: 1}}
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

func (l *letter) newEvent() event.Event {
	e := event.Event{Kind: eventVerbs[l.verb].kind, Evidence: l.evidence()}
	if verb, isFact := factVerbs[l.verb]; isFact {
		e.Kind = event.AttributesSet
		e.Attributes = verb.facts
	}

	switch {
	case l.has(toMarketing):
		e.Objection = event.ObjectionMarketing
	case l.has(toProfiling):
		e.Objection = event.ObjectionProfiling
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

func (l *letter) evidence() event.Evidence {
	e := event.Evidence{Source: "crm"}
	if l.is("grant", "confirm", "evidence") {
		e.Method = event.MethodWebForm
		e.NoticeVersion = 3
	}

	switch {
	case l.has(assumed):
		e.Source = ""
	case l.has(noProof):
		e.Method = event.MethodUnknown
	case l.has(preTicked):
		e.Method = event.MethodPreTicked
	case l.has(tcString):
		e.Method = event.MethodBanner
	case l.has(byPhone):
		e.Method = event.MethodPhone
	}

	if l.has(noticeHash) {
		e.NoticeHash = strings.Repeat("h", sha256.Size)
	}
	if l.has(oldNotice) {
		e.NoticeVersion = 1
	}
	return e
}
