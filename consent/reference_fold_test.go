package consent

import (
	"slices"
	"sort"
	"time"
)

// The reference is a second, simpler implementation of the decision table. It folds a subject's
// history for one permission with strings and slices, and evaluates the table's rows literally, one
// after the other. It uses neither records nor Decide.

type refGrant struct {
	at, confirmedAt, validFrom, expiresAt                   Time
	notice                                                  uint32
	hasMethod, hasSource, hasReference, explicit, overrides bool
	// dropped is set permanently once another grant supersedes or evicts this grant.
	dropped bool
	unclear bool // the confirmation may refer to another form
	ended   bool // a Used event referenced this form
	undated bool // may predate an opt-out
	uses    int  // uses before the next grant that reference no form
}

type refFacts struct {
	// times holds the time of the latest event that covers the permission, keyed by "withdrawn",
	// "refused", "invalidated", "objected to marketing" and so on.
	times map[string]Time

	grants       []refGrant // oldest first, including dropped ones
	requested    bool
	birth        Date
	cleared      Time // the birth date applies only to consents before this time
	country      string
	moves        []refStay // earlier countries, oldest first
	relationship string
	answers      map[string]bool // "guardian", "sale", "opt-out", "contract", "business"

	lastSale         Time            // the day of the newest sale; 1 if it was removed
	saleUndated      bool            // lastSale is only the day on which a sale was recorded
	authorised       Time            // a guardian authorised all consents up to this time
	authorisedByName bool            // a guardian authorised the consents to this permission
	ignoredAt        Time            // time of the last consent ignored due to a blocking event
	deniedEnd        Time            // earliest expiry of grants ended by a blocking event
	liftedByName     Time            // last revocation scoped to the permission or purpose
	refusedByName    bool            // a guardian refused the consents to this permission
	references       map[string]bool // references of unscoped guardian authorisations

	doubleOptIn bool
	forms       map[string]refForm // keyed by reference; "" holds the first form
	known       map[string]bool    // references of all forms, including later forms
	given       map[string]bool    // set of "reference@time" for each grant
	invalid     []Time             // times of grants invalidated by a pre-ticked form

	said           []refFact // oldest first
	hasGuardiansNo bool      // the history contains a guardian's refusal
}

// refStay records a former country of residence and when the subject left it.
type refStay struct {
	until   Time
	country string
}

// refStep is an event whose OccurredAt is set to the time at which it takes effect.
type refStep struct {
	Event
	sent Time // the event's original timestamp
	// onlyTerms marks a replayed consent without a reference. Only its terms apply.
	onlyTerms bool
}

// refForm holds the effective time and the narrowest terms of a submitted form.
type refForm struct{ at, from, until Time }

// refSteps returns the events in the order in which they take effect for p. An event without an
// explicit timestamp takes the time of the first event for the same form.
func refSteps(p *Permission, history []Event) []refStep {
	var steps []refStep
	for i, e := range history {
		first := e
		first.OccurredAt = min(refProofTime(p, e, history), refRevocationTime(i, history))
		mayBeReplay := e.Kind == Granted && !refIsDenial(e) || e.Evidence.Reference != "" &&
			slices.Contains([]EventKind{Confirmed, ObjectionLifted, Unsuppressed, Unrestricted,
				Deliverable, GroundsRecorded}, e.Kind)
		names := func(e Event) bool {
			return e.Kind.scope() != scopePermissions || slices.Contains(e.Scope.Permissions, p.Name)
		}
		hasTime := false // the form's first consent has an explicit timestamp
		for _, other := range history {
			a, b := e.Evidence, other.Evidence
			isSame := a.Reference == b.Reference && (a.Reference != "" ||
				a.Method == b.Method && a.Source == b.Source)
			if !mayBeReplay || !e.Stamped && !e.Undated || !names(e) || !names(other) || !isSame {
				continue
			}
			isDated := e.Kind == Granted && !refIsDenial(other) && !other.Stamped && !other.Undated
			isFirst := other.OccurredAt < first.OccurredAt
			if other.Kind == e.Kind && (isFirst || isDated && other.OccurredAt == first.OccurredAt) {
				first.OccurredAt, hasTime = other.OccurredAt, isDated
			}
		}
		for _, proof := range history { // earlier evidence may reference the form
			if e.Kind == Granted && mayBeReplay && (e.Stamped || e.Undated) && !hasTime &&
				proof.Kind == EvidenceAdded && names(proof) && proof.Evidence.Reference != "" &&
				proof.Evidence.Reference == e.Evidence.Reference {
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
				if step.Kind == Granted && !refIsDenial(step.Event) && other.Kind == Granted &&
					!refIsDenial(other.Event) && other.OccurredAt == step.OccurredAt &&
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
func refFold(p *Permission, history []Event) *refFacts {
	f := &refFacts{times: map[string]Time{}, answers: map[string]bool{}, relationship: "unknown",
		references: map[string]bool{}, forms: map[string]refForm{}, known: map[string]bool{},
		doubleOptIn: p.DoubleOptIn, given: map[string]bool{}}
	for _, e := range history {
		f.hasGuardiansNo = f.hasGuardiansNo || e.isGuardianRefusal()
		if e.Kind == Granted && slices.Contains(e.Scope.Permissions, p.Name) {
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

func (f *refFacts) limitUnconfirmed(terms Terms) {
	for i := range f.grants {
		if f.grants[i].confirmedAt == 0 {
			f.grants[i].limit(terms.ValidFrom, terms.ExpiresAt)
		}
	}
}

// limit narrows the terms of a grant.
func (g *refGrant) limit(from, until Time) {
	g.validFrom = max(g.validFrom, from)
	if until != 0 && (g.expiresAt == 0 || until < g.expiresAt) {
		g.expiresAt = until
	}
}

// refRank orders events with equal timestamps. Blocking events come last, so that ties fail closed.
// Grants come before the events that refer to them, and time-limited grants come after unlimited
// grants.
func refRank(e Event) int {
	switch {
	case refIsDenial(e):
		return 3
	case e.Kind != Granted:
		return 2
	case e.Terms.ValidFrom != 0, e.Terms.ExpiresAt != 0:
		return 1
	}
	return 0
}

func refIsDenial(e Event) bool {
	switch e.Kind {
	case Refused, Withdrawn, Invalidated, Objected, Suppressed, Undeliverable, Restricted, Erased:
		return true
	case Granted:
		return refVoid(e.Evidence.Method)
	}
	return false
}

func refVoid(m Method) bool {
	return m == MethodPreTicked || m == MethodImplied || m == MethodBoughtList
}

// refCovers reports whether the scope of e covers p. A blocking event or its revocation may list a
// purpose in place of a permission.
func refCovers(e Event, p *Permission) bool {
	s := e.Scope
	back := e.Kind == ObjectionLifted || e.Kind == Deliverable
	if (refIsDenial(e) || back) && slices.Contains(s.Permissions, p.Purpose) {
		return true
	}
	if len(s.Permissions)+len(s.Purposes)+len(s.Channels) == 0 {
		return true
	}
	return slices.Contains(s.Permissions, p.Name) || slices.Contains(s.Purposes, p.Purpose) ||
		slices.Contains(s.Channels, p.Channel)
}

func (f *refFacts) fold(p *Permission, e Event) {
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
	case Granted:
		switch {
		case refVoid(e.Evidence.Method):
			if !covered || !f.endForm(e) {
				deny("invalidated")
			}
		case named:
			f.grant(e)
		}
	case Requested:
		unanswered := f.times["withdrawn"] == 0 && f.times["refused"] == 0 &&
			f.times["invalidated"] == 0 && !slices.ContainsFunc(f.left(), (*refGrant).proven)
		f.requested = f.requested || named && unanswered
	case Confirmed:
		if named {
			f.confirm(e)
		}
	case EvidenceAdded:
		if named {
			f.prove(e)
		}
	case Used:
		if named {
			f.use(p, e)
		}
	case Refused:
		deny("refused")
	case Withdrawn:
		deny("withdrawn")
	case Invalidated:
		deny("invalidated")
	case Objected:
		f.markObjection(e, "objected to ", mark)
	case ObjectionLifted:
		if s := e.Scope; e.Objection != ObjectionProfiling &&
			(slices.Contains(s.Permissions, p.Name) || slices.Contains(s.Permissions, p.Purpose) ||
				slices.Contains(s.Purposes, p.Purpose)) {
			f.liftedByName = e.OccurredAt
		}
		f.markObjection(e, "lifted for ", mark)
		if e.Objection == ObjectionUnclear {
			mark("lifted for profiling")
		}
	case Suppressed:
		f.times["suppressed"] = e.OccurredAt
	case Unsuppressed:
		delete(f.times, "suppressed")
	case Restricted:
		f.times["restricted"] = e.OccurredAt
	case Unrestricted:
		delete(f.times, "restricted")
	case Undeliverable:
		mark("undeliverable")
	case Deliverable:
		mark("deliverable")
	case GroundsRecorded:
		mark("grounds")
	case AttributesSet:
		e.Attributes = f.news(e)
		f.recordNo(e)
		f.authorise(e, named)
		if len(e.Scope.Permissions) == 0 {
			f.recordSale(e)
			f.set(e)
		}
	case Erased:
		f.erase(e.OccurredAt)
	}
}

// markObjection calls mark for each kind of processing that an objection or its revocation covers.
func (f *refFacts) markObjection(e Event, prefix string, mark func(string)) {
	switch e.Objection {
	case ObjectionUnclear:
		mark(prefix + "marketing")
		mark(prefix + "processing")
	case ObjectionMarketing:
		mark(prefix + "marketing")
	case ObjectionProcessing:
		mark(prefix + "processing")
	case ObjectionProfiling:
		mark(prefix + "profiling")
	}
}

// recordNo records when a contract ended and when a guardian refused. Replays are ignored, except
// that they renew a guardian's refusal. After the 18th birthday, a renewal requires an explicit
// timestamp or a reference.
func (f *refFacts) recordNo(e Event) {
	birth := f.birth
	if e.Attributes.BirthDate != nil {
		birth = *e.Attributes.BirthDate
	}
	ofAge := func(at Time) bool { return birth == (Date{}) || at >= refBirthday(birth, 18) }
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
func (f *refFacts) prove(e Event) {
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

func (g *refGrant) prove(e Evidence) {
	g.hasMethod = g.hasMethod || e.Method != MethodUnknown && !refVoid(e.Method)
	g.hasSource = g.hasSource || e.Source != ""
	g.hasReference = g.hasReference || e.Reference != "" || e.NoticeHash != ""
}

// authorise records the consents that a guardian authorised or refused.
func (f *refFacts) authorise(e Event, named bool) {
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
func (f *refFacts) recordSale(e Event) {
	a := e.Attributes
	switch {
	case a.LastSale != nil && *a.LastSale == Date{}:
		f.lastSale, f.saleUndated = 1, false
	case a.LastSale != nil:
		f.saleUndated = false
		today := e.OccurredAt.Std().Truncate(24 * time.Hour)
		f.lastSale = max(min(refBirthday(*a.LastSale, 0), TimeOf(today)), MinTime)
	case a.AddressFromSale == nil || !*a.AddressFromSale:
	case f.lastSale != 0:
		f.saleUndated = f.saleUndated && (e.Stamped || e.Undated)
	case f.times["erased"] != 0:
		f.lastSale = 1
	default:
		f.lastSale, f.saleUndated = e.OccurredAt, e.Stamped || e.Undated
	}
}

func (f *refFacts) set(e Event) {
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
	case *a.BirthDate != Date{}:
		f.birth, f.cleared = *a.BirthDate, 0
	case f.birth != (Date{}) && f.cleared == 0:
		f.cleared = e.OccurredAt
	}
	if a.Country != nil && *a.Country != "" && *a.Country != f.country {
		if f.country != "" {
			f.moves = append(f.moves, refStay{e.OccurredAt, f.country})
		}
		f.country = *a.Country
	}
	switch a.Relationship {
	case RelationshipNone:
		f.relationship = "none"
	case RelationshipCustomer:
		f.relationship = "customer"
	case RelationshipFormerCustomer:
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
func (f *refFacts) mayPrecedeNo(e Event) bool {
	return (e.Stamped || e.Undated) && e.Evidence.Reference == "" && f.saidNo("guardian")
}

// mayPrecedeErasure reports whether an event without an explicit timestamp arrives after an
// erasure, and so might be older than the erasure.
func (f *refFacts) mayPrecedeErasure(e Event) bool {
	return (e.Stamped || e.Undated) && f.times["erased"] != 0
}

// erase clears all state except blocking events and their revocations. It then records the erasure,
// which implies a suppression.
func (f *refFacts) erase(at Time) {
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
