package rules

import (
	"slices"
	"sort"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// The reference is a second, simpler implementation of the decision table. It folds a subject's
// history for one permission with strings and slices, and evaluates the table's rows literally, one
// after the other. It uses neither records nor Decide.

type refGrant struct {
	at, confirmedAt, validFrom, expiresAt                   consent.Time
	notice                                                  uint32
	hasMethod, hasSource, hasReference, explicit, overrides bool
	// dropped is set permanently once another grant supersedes or evicts this grant.
	dropped  bool
	unclear  bool // the confirmation may refer to another form
	ended    bool // a Used event referenced this form
	undated  bool // may predate an opt-out
	isOfForm bool // has a reference, not just the hash of a notice
	uses     int  // uses before the next grant that reference no form

	unidentified bool // came with neither a time nor a reference
}

type refFacts struct {
	// times holds the time of the latest event that covers the permission, keyed by "withdrawn",
	// "refused", "invalidated", "objected to marketing" and so on.
	times map[string]consent.Time

	grants       []refGrant // oldest first, including dropped ones
	requested    bool
	birth        event.Date
	cleared      consent.Time // the birth date applies only to consents before this time
	country      string
	moves        []refStay // earlier countries, oldest first
	relationship string
	answers      map[string]bool // "guardian", "sale", "opt-out", "contract", "business"

	lastSale         consent.Time    // the day of the newest sale; 1 if it was removed
	saleUndated      bool            // lastSale is only the day on which a sale was recorded
	authorised       consent.Time    // a guardian authorised all consents up to this time
	authorisedByName bool            // a guardian authorised the consents to this permission
	ignoredAt        consent.Time    // time of the last consent ignored due to a blocking event
	deniedEnd        consent.Time    // earliest expiry of grants ended by a blocking event
	liftedByName     consent.Time    // last revocation scoped to the permission or purpose
	refusedByName    bool            // a guardian refused the consents to this permission
	references       map[string]bool // references of unscoped guardian authorisations

	doubleOptIn bool
	forms       map[string]refForm // keyed by reference; "" holds the first form
	known       map[string]bool    // references of all forms, including later forms
	given       map[string]bool    // set of "reference@time" for each grant
	invalid     []consent.Time     // times of grants invalidated by a pre-ticked form

	said           []refFact // oldest first
	hasEndedForm   bool      // a blocking event has ended a consent with a reference
	hasGuardiansNo bool      // the history contains a guardian's refusal
}

// refStay records a former country of residence and when the subject left it.
type refStay struct {
	until   consent.Time
	country string
}

// refStep is an event whose OccurredAt is set to the time at which it takes effect.
type refStep struct {
	event.Event
	sent consent.Time // the event's original timestamp
	// onlyTerms marks a replayed consent without a reference. Only its terms apply.
	onlyTerms bool
}

// refForm holds the effective time and the narrowest terms of a submitted form.
type refForm struct{ at, from, until consent.Time }

// refSteps returns the events in the order in which they take effect for p. An event without an
// explicit timestamp, or a Unique one, takes the time of the first event for the same form.
func refSteps(p *policy.Permission, history []event.Event) []refStep {
	var steps []refStep
	for i, e := range history {
		first := e
		first.OccurredAt = min(refProofTime(p, e, history), refRevocationTime(i, history))
		mayBeReplay := e.Kind == event.Granted && !refIsDenial(e) || e.Evidence.Reference != "" &&
			slices.Contains([]event.Kind{
				event.Confirmed, event.ObjectionLifted, event.Unsuppressed, event.Unrestricted,
				event.Deliverable, event.GroundsRecorded,
			}, e.Kind)
		names := func(e event.Event) bool {
			return !needsPermissions(e.Kind) || slices.Contains(e.Scope.Permissions, p.Name)
		}
		mayBeReplay = mayBeReplay && (e.Stamped || e.Undated || e.Unique)
		hasTime := false // the form's first consent has an explicit timestamp
		for _, other := range history {
			a, b := e.Evidence, other.Evidence
			isSame := a.Reference == b.Reference && (a.Reference != "" ||
				a.Method == b.Method && a.Source == b.Source)
			if !mayBeReplay || !names(e) || !names(other) || !isSame {
				continue
			}
			isDated := e.Kind == event.Granted && !refIsDenial(other) && !other.Stamped &&
				!other.Undated
			isFirst := other.OccurredAt < first.OccurredAt
			if other.Kind == e.Kind && (isFirst || isDated && other.OccurredAt == first.OccurredAt) {
				first.OccurredAt, hasTime = other.OccurredAt, isDated && !other.Unique
			}
		}
		for _, proof := range history { // earlier evidence may reference the form
			if e.Kind == event.Granted && mayBeReplay && !hasTime &&
				proof.Kind == event.EvidenceAdded && names(proof) &&
				proof.Evidence.Reference != "" && proof.Evidence.Reference == e.Evidence.Reference {
				first.OccurredAt = min(first.OccurredAt, proof.OccurredAt)
			}
		}
		steps = append(steps, refStep{first, e.OccurredAt, false})
		steps = append(steps, refRenewals(i, history)...)
		if first.OccurredAt < e.OccurredAt && e.Evidence.Reference == "" &&
			(e.Terms.ValidFrom != 0 || e.Terms.ExpiresAt != 0) {
			steps = append(steps, refStep{e, e.OccurredAt, true})
		}
	}
	sort.SliceStable(steps, func(i, j int) bool {
		if steps[i].OccurredAt != steps[j].OccurredAt {
			return steps[i].OccurredAt < steps[j].OccurredAt
		}
		rank := func(step refStep) int { // a form takes the highest rank of its replays
			highest := refRank(step.Event)
			for _, other := range steps {
				if step.Kind == event.Granted && !refIsDenial(step.Event) &&
					other.Kind == event.Granted && !refIsDenial(other.Event) &&
					other.OccurredAt == step.OccurredAt &&
					other.Evidence.Reference == step.Evidence.Reference &&
					step.Evidence.Reference != "" {
					highest = max(highest, refRank(other.Event))
				}
			}
			return highest
		}
		if a, b := rank(steps[i]), rank(steps[j]); a != b {
			return a < b
		}
		return steps[i].sent < steps[j].sent
	})
	return steps
}

// refFold folds a history for one permission.
func refFold(p *policy.Permission, history []event.Event) *refFacts {
	f := &refFacts{
		times: map[string]consent.Time{}, answers: map[string]bool{}, relationship: "unknown",
		references: map[string]bool{}, forms: map[string]refForm{}, known: map[string]bool{},
		doubleOptIn: p.DoubleOptIn, given: map[string]bool{},
	}
	for _, e := range history {
		f.hasGuardiansNo = f.hasGuardiansNo || e.IsGuardianRefusal()
		if e.Kind == event.Granted && slices.Contains(e.Scope.Permissions, p.Name) {
			f.known[e.Evidence.Reference] = e.Evidence.Reference != ""
		}
	}
	for _, step := range refSteps(p, history) {
		switch {
		case !step.onlyTerms:
			f.fold(p, step.Event)
		case slices.Contains(step.Scope.Permissions, p.Name):
			f.limitUnconfirmed(step.Terms)
		}
	}
	if erased := f.times["erased"]; erased != 0 && f.lastSale <= erased {
		f.relationship = "unknown" // attributes sent since the erasure may predate it
		for _, name := range []string{"sale", "opt-out", "business"} {
			delete(f.answers, name)
		}
	}
	return f
}

func (f *refFacts) limitUnconfirmed(terms event.Terms) {
	for i := range f.grants {
		if f.grants[i].confirmedAt == 0 {
			f.grants[i].limit(terms.ValidFrom, terms.ExpiresAt)
		}
	}
}

// limit narrows the terms of a grant.
func (g *refGrant) limit(from, until consent.Time) {
	g.validFrom = max(g.validFrom, from)
	if until != 0 && (g.expiresAt == 0 || until < g.expiresAt) {
		g.expiresAt = until
	}
}

// refRank orders events with equal timestamps. Blocking events come last, so that ties fail closed.
// Grants come before the events that refer to them, and time-limited grants come after unlimited
// grants.
func refRank(e event.Event) int {
	switch {
	case refIsDenial(e):
		return 3
	case e.Kind != event.Granted:
		return 2
	case e.Terms.ValidFrom != 0, e.Terms.ExpiresAt != 0:
		return 1
	}
	return 0
}

func refIsDenial(e event.Event) bool {
	switch e.Kind {
	case event.Refused, event.Withdrawn, event.Invalidated, event.Objected, event.Suppressed,
		event.Undeliverable, event.Restricted, event.Erased:
		return true
	case event.Granted:
		return refVoid(e.Evidence.Method)
	}
	return false
}

func refVoid(m event.Method) bool {
	return m == event.MethodPreTicked || m == event.MethodImplied || m == event.MethodBoughtList
}

// refCovers reports whether the scope of e covers p. A blocking event or its revocation may list a
// purpose in place of a permission.
func refCovers(e event.Event, p *policy.Permission) bool {
	s := e.Scope
	back := e.Kind == event.ObjectionLifted || e.Kind == event.Deliverable
	if (refIsDenial(e) || back) && slices.Contains(s.Permissions, p.Purpose) {
		return true
	}
	if len(s.Permissions)+len(s.Purposes)+len(s.Channels) == 0 {
		return true
	}
	return slices.Contains(s.Permissions, p.Name) || slices.Contains(s.Purposes, p.Purpose) ||
		slices.Contains(s.Channels, p.Channel)
}

func (f *refFacts) fold(p *policy.Permission, e event.Event) {
	covered, named := refCovers(e, p), slices.Contains(e.Scope.Permissions, p.Name)
	deny := func(name string) {
		if covered {
			f.times[name] = e.OccurredAt
			f.keepEnd(e.OccurredAt, func(*refGrant) bool { return false })
			f.grants, f.requested = nil, false
		}
	}
	mark := func(name string) {
		if covered {
			f.times[name] = e.OccurredAt
		}
	}
	switch e.Kind {
	case event.Granted:
		switch {
		case refVoid(e.Evidence.Method):
			if !covered || !f.endForm(e) {
				deny("invalidated")
			}
		case named:
			f.grant(e)
		}
	case event.Requested:
		unanswered := f.times["withdrawn"] == 0 && f.times["refused"] == 0 &&
			f.times["invalidated"] == 0 && !slices.ContainsFunc(f.left(), (*refGrant).proven)
		f.requested = f.requested || named && unanswered
	case event.Confirmed:
		if named {
			f.confirm(e)
		}
	case event.EvidenceAdded:
		if named {
			f.prove(e)
		}
	case event.Used:
		if named {
			f.use(p, e)
		}
	case event.Refused:
		deny("refused")
	case event.Withdrawn:
		deny("withdrawn")
	case event.Invalidated:
		deny("invalidated")
	case event.Objected:
		f.markObjection(e, "objected to ", mark)
	case event.ObjectionLifted:
		if s := e.Scope; e.Objection != event.ObjectionProfiling &&
			(slices.Contains(s.Permissions, p.Name) || slices.Contains(s.Permissions, p.Purpose) ||
				slices.Contains(s.Purposes, p.Purpose)) {
			f.liftedByName = e.OccurredAt
		}
		f.markObjection(e, "lifted for ", mark)
		if e.Objection == event.ObjectionUnclear {
			mark("lifted for profiling")
		}
	case event.Suppressed:
		f.times["suppressed"] = e.OccurredAt
	case event.Unsuppressed:
		delete(f.times, "suppressed")
	case event.Restricted:
		f.times["restricted"] = e.OccurredAt
	case event.Unrestricted:
		delete(f.times, "restricted")
	case event.Undeliverable:
		mark("undeliverable")
	case event.Deliverable:
		mark("deliverable")
	case event.GroundsRecorded:
		mark("grounds")
	case event.AttributesSet:
		e.Attributes = f.news(e)
		f.recordNo(e)
		f.authorise(e, named)
		if len(e.Scope.Permissions) == 0 {
			f.recordSale(e)
			f.set(e)
		}
	case event.Erased:
		f.erase(e.OccurredAt)
	}
}

// markObjection calls mark for each kind of processing that an objection or its revocation covers.
func (f *refFacts) markObjection(e event.Event, prefix string, mark func(string)) {
	switch e.Objection {
	case event.ObjectionUnclear:
		mark(prefix + "marketing")
		mark(prefix + "processing")
	case event.ObjectionMarketing:
		mark(prefix + "marketing")
	case event.ObjectionProcessing:
		mark(prefix + "processing")
	case event.ObjectionProfiling:
		mark(prefix + "profiling")
	}
}

// recordNo records when a contract ended and when a guardian refused. Replays are ignored, except
// that they renew a guardian's refusal. After the 18th birthday, a renewal requires an explicit
// timestamp or a reference.
func (f *refFacts) recordNo(e event.Event) {
	birth := f.birth
	if e.Attributes.BirthDate != nil {
		birth = *e.Attributes.BirthDate
	}
	ofAge := func(at consent.Time) bool {
		return birth == (event.Date{}) || at >= refBirthday(birth, 18)
	}
	isIdentified := !e.Stamped && !e.Undated || e.Evidence.Reference != ""
	for name, answer := range map[string]*bool{
		"contract": e.Attributes.ContractActive, "guardian": e.Attributes.GuardianAuthorised,
	} {
		said, known := f.answers[name]
		isRenewed := isIdentified || ofAge(f.times["no guardian"]) == ofAge(e.OccurredAt)
		isNew := len(e.Scope.Permissions) > 0 || said || !known || name == "guardian" && isRenewed
		if answer != nil && !*answer && isNew {
			f.times["no "+name] = e.OccurredAt
		}
	}
}

// prove adds evidence to the last grant at e.GrantAt, or to the latest grant if GrantAt is zero. It
// does nothing if that grant was dropped.
func (f *refFacts) prove(e event.Event) {
	if len(f.grants) == 0 {
		return
	}
	last, at := f.grants[len(f.grants)-1], e.GrantAt
	if at == 0 {
		at = max(last.at, f.ignoredAt)
	}
	if last.dropped && last.at == at {
		return
	}
	for i := len(f.grants) - 1; i >= 0; i-- {
		g := &f.grants[i]
		if g.dropped || g.at != at {
			continue
		}
		g.prove(e.Evidence)
		if g.notice == 0 {
			g.notice = e.Evidence.NoticeVersion
		}
		break
	}
	f.prune()
}

func (g *refGrant) prove(e event.Evidence) {
	g.hasMethod = g.hasMethod || e.Method != event.MethodUnknown && !refVoid(e.Method)
	g.hasSource = g.hasSource || e.Source != ""
	g.hasReference = g.hasReference || e.Reference != "" || e.NoticeHash != ""
}

// authorise records the consents that a guardian authorised or refused.
func (f *refFacts) authorise(e event.Event, named bool) {
	answer, reference := e.Attributes.GuardianAuthorised, e.Evidence.Reference
	if answer != nil && *answer && len(e.Scope.Permissions) == 0 {
		isKnown := f.references[reference] || f.answers["guardian"] && reference == ""
		f.references[reference] = reference != ""
		if isKnown || f.mayPrecedeErasure(e) || f.mayPrecedeNo(e) {
			return
		}
	}
	switch {
	case answer == nil:
	case len(e.Scope.Permissions) > 0:
		if named {
			f.authorisedByName, f.refusedByName = *answer, !*answer
		}
	case *answer:
		f.authorised, f.refusedByName = e.OccurredAt, false
	default:
		f.authorised, f.authorisedByName, f.refusedByName = 0, false, false
	}
}

// recordSale records the newest sale: the day in the event, or else the time of an event that
// mentions a sale.
func (f *refFacts) recordSale(e event.Event) {
	a := e.Attributes
	switch {
	case a.LastSale != nil && *a.LastSale == event.Date{}:
		f.lastSale, f.saleUndated = 1, false
	case a.LastSale != nil:
		f.saleUndated = false
		today := e.OccurredAt.Std().Truncate(24 * time.Hour)
		f.lastSale = max(min(refBirthday(*a.LastSale, 0), consent.TimeOf(today)), event.MinTime)
	case a.AddressFromSale == nil || !*a.AddressFromSale:
	case f.lastSale != 0:
		f.saleUndated = f.saleUndated && (e.Stamped || e.Undated)
	case f.times["erased"] != 0:
		f.lastSale = 1
	default:
		f.lastSale, f.saleUndated = e.OccurredAt, e.Stamped || e.Undated
	}
}

func (f *refFacts) set(e event.Event) {
	a := e.Attributes
	if a.ContractActive != nil && *a.ContractActive && f.mayPrecedeErasure(e) {
		a.ContractActive = nil
	}
	isOld := f.references[e.Evidence.Reference] && !f.answers["guardian"] && f.authorised == 0
	if a.GuardianAuthorised != nil && *a.GuardianAuthorised &&
		(isOld || f.mayPrecedeErasure(e) || f.mayPrecedeNo(e)) {
		a.GuardianAuthorised = nil // replayed after a refusal or an erasure
	}
	switch {
	case a.BirthDate == nil:
	case *a.BirthDate != event.Date{}:
		f.birth, f.cleared = *a.BirthDate, 0
	case f.birth != (event.Date{}) && f.cleared == 0:
		f.cleared = e.OccurredAt
	}
	if a.Country != nil && *a.Country != "" && *a.Country != f.country {
		if f.country != "" {
			f.moves = append(f.moves, refStay{e.OccurredAt, f.country})
		}
		f.country = *a.Country
	}
	switch a.Relationship {
	case event.RelationshipNone:
		f.relationship = "none"
	case event.RelationshipCustomer:
		f.relationship = "customer"
	case event.RelationshipFormerCustomer:
		f.relationship = "former customer"
	}
	for name, value := range map[string]*bool{
		"guardian": a.GuardianAuthorised, "sale": a.AddressFromSale, "opt-out": a.OptOutNoticeGiven,
		"contract": a.ContractActive, "business": a.Business,
	} {
		if value != nil {
			f.answers[name] = *value
		}
	}
}

// mayPrecedeNo reports whether a guardian's authorisation with no date and no reference arrives
// after a refusal, and so might be older than the refusal.
func (f *refFacts) mayPrecedeNo(e event.Event) bool {
	return (e.Stamped || e.Undated) && e.Evidence.Reference == "" && f.saidNo("guardian")
}

// mayPrecedeErasure reports whether an event without an explicit timestamp arrives after an
// erasure, and so might be older than the erasure.
func (f *refFacts) mayPrecedeErasure(e event.Event) bool {
	return (e.Stamped || e.Undated) && f.times["erased"] != 0
}

// erase clears all state except blocking events and their revocations. It then records the erasure,
// which implies a suppression.
func (f *refFacts) erase(at consent.Time) {
	delete(f.times, "used")
	delete(f.times, "clicked")
	delete(f.times, "grounds")
	delete(f.times, "no contract")
	answers, refused := map[string]bool{}, f.refusedByName
	isException := f.saidNo("guardian") && f.authorisedByName
	if f.saidNo("guardian") {
		answers["guardian"] = false
	}
	*f = refFacts{times: f.times, answers: answers, relationship: "unknown",
		liftedByName: f.liftedByName, references: f.references, refusedByName: refused,
		authorisedByName: isException, doubleOptIn: f.doubleOptIn, forms: map[string]refForm{},
		known: f.known, given: f.given, said: f.saidAfterErasure(), hasGuardiansNo: f.hasGuardiansNo}
	f.times["erased"], f.times["suppressed"] = at, at
}
