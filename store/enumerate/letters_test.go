package enumerate

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
)

// letter is something that can happen. It is written as a verb, ids (a, b, c) and words, such as
// "withdraw b before#". A # stands for an earlier step, and has that step's number in a history.
//
// Without words, an event is about news/email, and has no time of its own. An event that allows
// something has a proof with a new reference.
type letter struct {
	text  string
	verb  string
	ids   []int
	words word
	event consent.Event // without time and reference

	hasTarget     bool // it has a #
	isBlocking    bool
	onlyRestricts bool // it can only take permissions away, by the manual
}

// eventVerbs are the verbs that record an event, with their commands of "consentd record".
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
	"gpc":        {consent.Objected, "object"}, // the two objections of Global Privacy Control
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
	"never":      {consent.Retracted, "unlink"}, // two ids never were one person
	"retract":    {consent.Retracted, "retract"},
}

// factVerbs are the verbs that record facts, with their arguments of "consentd record set".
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

// A teen is 17 at the time of the steps with the word longAgo, and an adult at all other steps.
var teenBirthDate = consent.Date{Year: 1998, Month: 12, Day: 1}

func bornIn(year uint16) consent.Attributes {
	return consent.Attributes{BirthDate: &consent.Date{Year: year, Month: 1, Day: 1}}
}

// isReplay reports whether a letter sends an earlier event again: with its date (again#), without
// its date (nightly#), or without its date under another id (copy#).
func (l *letter) isReplay() bool { return l.is("again", "nightly", "copy") }

// isRevocation reports whether a letter takes a blocking event back for all ids of the person.
func (l *letter) isRevocation() bool { return l.is("lift", "unsuppress", "unrestrict") }

// isOperation reports whether a letter concerns the whole store. undo# undoes the import of a step,
// and restore# returns to a backup from just before a step.
func (l *letter) isOperation() bool {
	return l.is("undo", "restore", "restart", "snapshot", "policy", "wait", "jump") ||
		amendments[l.verb] != nil
}

// word is a set of the words that modify a verb.
type word uint64

const (
	dated    word = 1 << iota // its own time is that of its arrival
	before                    // its own time is just before that of an earlier step
	sameAt                    // its own time is that of an earlier step
	after                     // a string without the time of the click follows a string's refusal
	bareDate                  // its own time is the start of the day of its arrival
	lag                       // with before#: a package set the time, and the write was under way

	sameForm // it has the reference of an earlier consent
	noReference
	imported // it is a row of an import of its own
	tcString // it is an event that the server makes of a consent string
	synced   // an opt-out comes from the system that sends the revocations
	byPhone  // its method
	login    // a retraction is of a link that was replayed

	everything // its scope
	news       // news/email, for a verb that has no scope otherwise
	offers     // offers/email, which is another newsletter
	oldName    // news/mail, the former name of news/email; also a policy with that name
	lacking    // a policy without the purpose news

	toMarketing // the kind of an objection
	toProfiling

	noProof
	noticeHash
	oldNotice
	preTicked
	overriding // it is given in spite of a restriction
	confirmed  // its confirmation is in the same write
	starts     // after the history, and before "years later"
	ends       // at that same time
	ended      // a minute after it was given

	assumed // a sale has no day, and the caller takes it for today's
	longAgo // a sale, or a dated event, was in 2016

	// Only topics with the option "forgets" know these words.
	ahead     // with dated: its own time is as far after its arrival as a server accepts
	stamped   // a package gave it the time of its arrival
	ofPurpose // its scope is the purpose news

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

// has reports whether a letter has any of some words.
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

	// Opt-outs come from another system than consents, and mostly without a reference.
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
		return fmt.Errorf("missing or needless # in %q", l.text)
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
