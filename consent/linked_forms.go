package consent

import "slices"

// A record has only short hashes of its newest references: see record_submissions.go. That has to
// do for the aliases of a check, which reads no disk. Linked ids are merged by a replica, which
// has their histories. So this file answers the same questions exactly, from the references
// themselves:
//
//   - Which of an id's consents are replays of a form that another id had earlier?
//   - Which of them were used under another id?
//
// Only the consents in the record are looked up, so the number of lookups doesn't depend on the
// length of a history.

// LinkedID is one id of a person, as the merge of linked ids needs it.
type LinkedID struct {
	// Record is the id's own record. For a former link, it is the result of FoldShared.
	Record Record
	// History has the events behind the record.
	History LinkedHistory
}

// LinkedHistory finds events in the history of one id. Its results include retracted events, and
// must not be modified.
type LinkedHistory interface {
	// EventsAt returns the events of one instant.
	EventsAt(at Time) []*Event
	// EventsOfKind returns the events of one kind.
	EventsOfKind(kind EventKind) []*Event
	// EventsWith returns the events that have one of some sorted references. Only consents, proofs
	// and uses are needed.
	EventsWith(references []string) []*Event
	// Erased is FoldContext.Erased.
	Erased(event *Event) Time
}

// Served returns the record that is served for the id, given the ids that it is linked with. It is
// Record.LinkedWith, but finds replays in the histories. So neither the number of other forms nor
// an equal hash changes a decision.
func (id LinkedID) Served(others []LinkedID, t *Tenant) Record {
	r := slices.Clone(id.Record)
	own := newOwnForms(id, t.Names)
	records := make([]Record, len(others), len(others)+1)
	for i, other := range others {
		r = r.withDenialsOf(other.Record, t, newFormMatcher(own, other))
		records[i] = other.Record
	}

	// The submissions come last, because they may push the id's own submissions out of the record.
	r = r.withSubmissionsOf(records...)
	if len(r.submissionTimes()) < maxSubmissions {
		return r // no form is forgotten
	}
	return r.withLastFormsOf(append(records, id.Record), t)
}

// IsAffectedBy reports whether a change of another id may change a decision of this id, given its
// served record so far. before is the other id's record before the change, or nil for a new link.
// Apart from that link, the change may only have added consents that follow this id's events, or
// events that the record shows.
//
// Anna accepts a banner under her customer number. That affects none of her other ids, so their
// served records needn't be merged again: see Record.WithFormsOf.
func (id LinkedID) IsAffectedBy(served, before Record, other LinkedID, t *Tenant) bool {
	after := other.Record
	if !after.blocksLike(before, t) {
		return true
	}

	// A later consent matters only to the replays that the id has already, and to uses.
	hasUses := len(before.factsOf(factLastUsed)) > 0 || len(after.factsOf(factLastUsed)) > 0
	if len(before) > 0 && !hasUses && served.hasSameGrants(id.Record) {
		return false
	}

	forms := newFormMatcher(newOwnForms(id, t.Names), other)
	for i := range id.Record.grantCount() {
		g := id.Record.grant(i)
		isUsed := before.mayBeUsedWithoutConsent(g) || after.mayBeUsedWithoutConsent(g)
		if isUsed || slices.ContainsFunc(forms.of(g), forms.isKnown) {
			return true
		}
	}
	return false
}

// WithFormsOf returns a served record with the hashes of the forms that a linked id has got between
// two of its records. It returns r itself if there are none.
func (r Record) WithFormsOf(before, after Record) Record {
	return r.withSubmissionsOf(after.submissionsSince(before))
}

// hasSameGrants reports whether two records have the same grants, with the same dates and notes.
func (r Record) hasSameGrants(other Record) bool {
	return slices.Equal(r.grantWords(), other.grantWords()) &&
		slices.Equal(r.termFacts(), other.termFacts()) &&
		slices.Equal(r.factsOf(factUndated), other.factsOf(factUndated))
}

// blocksLike reports whether two records give another id the same blocking events, liftings and
// limits. An invalidation isn't shared, but ends the copies of a consent.
func (r Record) blocksLike(other Record, t *Tenant) bool {
	const invalidations = factKind(MarkInvalidated)
	return slices.Equal(r.sharedDenials(nil, t), other.sharedDenials(nil, t)) &&
		slices.Equal(r.sharedLimits().facts(), other.sharedLimits().facts()) &&
		slices.Equal(r.liftings(), other.liftings()) &&
		slices.Equal(r.factsOf(invalidations), other.factsOf(invalidations)) &&
		r.subjectTime(firstReplacedOptOut) == other.subjectTime(firstReplacedOptOut)
}

// submissionsSince returns a record with nothing but the times of the submissions that an earlier
// record of the id lacks.
func (r Record) submissionsSince(before Record) Record {
	added := newFoldState(nil, maxGrants, r.ownContext())
	for i := range r.grantCount() {
		if g := r.grant(i); !before.hasGrant(g) {
			added.rememberSubmission(r.referenceHashOf(g), g.at)
		}
	}

	// Both lists are sorted.
	known := before.submissionTimes()
	for _, word := range r.submissionTimes() {
		for len(known) > 0 && known[0] < word {
			known = known[1:]
		}
		if len(known) == 0 || known[0] != word {
			added.rememberSubmission(submissionOf(word))
		}
	}
	return added.record
}

// hasGrant reports whether the record has an equal grant.
func (r Record) hasGrant(g grant) bool {
	for i, end := r.grantsOf(g.permission); i < end; i++ {
		if r.grant(i) == g {
			return true
		}
	}
	return false
}

// form is an event behind a grant: a consent, as its part for the grant's permission.
type form = *Event

// ownForms finds the events behind the grants of the id that others are merged into.
type ownForms struct {
	LinkedID
	names *Names

	byGrant    map[grantKey][]form
	references []string // of all grants; nil until the first lookup needs them
}

func newOwnForms(id LinkedID, names *Names) *ownForms {
	return &ownForms{LinkedID: id, names: names}
}

// of returns the forms behind a grant. There are several only if the id got several forms for one
// permission at the same instant, and the grant doesn't show which of them it is.
func (o *ownForms) of(g grant) []form {
	forms := o.at(g.key())
	if len(forms) < 2 || g.confirmedAt != 0 {
		return forms
	}
	return slices.DeleteFunc(slices.Clone(forms), func(f form) bool {
		return hashOfText(f.Evidence.Reference) != g.hash&hashMask
	})
}

// at returns the forms that apply to a permission from a time. It reads the history once for each.
func (o *ownForms) at(key grantKey) []form {
	if forms, found := o.byGrant[key]; found {
		return forms
	}
	if o.byGrant == nil {
		o.byGrant = map[grantKey][]form{}
	}

	_, permission := o.names.Name(key.permission)
	var forms []form
	for _, event := range o.History.EventsAt(key.at) {
		if event.submits(permission) {
			forms = append(forms, event.asForm(permission))
		}
	}

	// A replay applies from the time of its original, even if that event is gone.
	if len(forms) == 0 {
		for _, event := range o.History.EventsOfKind(Granted) {
			if !event.submits(permission) {
				continue
			}
			if replay := event.asForm(permission); o.History.Erased(replay) == key.at {
				forms = append(forms, replay)
			}
		}
	}

	o.byGrant[key] = forms
	return forms
}

// move notes that a merge gives a grant an earlier time.
func (o *ownForms) move(g grant, to Time) {
	if to != g.at {
		key := grantKey{g.permission, to}
		o.byGrant[key] = slices.Concat(o.byGrant[key], o.of(g))
	}
}

// allReferences returns the references of the id's grants.
func (o *ownForms) allReferences() []string {
	if o.references != nil {
		return o.references
	}

	o.references = []string{}
	for i := range o.Record.grantCount() {
		for _, f := range o.of(o.Record.grant(i)) {
			if f.Evidence.Reference != "" {
				o.references = append(o.references, f.Evidence.Reference)
			}
		}
	}
	slices.Sort(o.references)
	o.references = slices.Compact(o.references)
	return o.references
}

// submits reports whether the event is a consent to a permission, or a proof that stands for one:
// see RepeatableParts.
func (e *Event) submits(permission string) bool {
	isProof := e.Kind == EvidenceAdded && e.Evidence.Reference != ""
	return (e.Kind == Granted || isProof) && slices.Contains(e.Scope.Permissions, permission)
}

// asForm returns the consent to one permission that the event submits.
func (e *Event) asForm(permission string) form {
	part := *e
	part.Scope = Scope{Permissions: []string{permission}}

	// A proof is the origin of a grant only for a consent without a time of its own.
	if e.Kind == EvidenceAdded {
		part.Kind = Granted
		part.Stamped = true
	}
	return &part
}

// formMatcher compares the grants of one id with the history of another id.
type formMatcher struct {
	own   *ownForms
	other LinkedHistory
	// hasForms is false if the other id has never had an event with a form.
	hasForms bool

	// theirs has the other id's events with the references of own, once isRead is set.
	theirs map[string][]*Event
	isRead bool
}

func newFormMatcher(own *ownForms, other LinkedID) *formMatcher {
	// A record forgets a form only for a newer one.
	hasForms := other.Record.grantCount() > 0 || len(other.Record.submissionTimes()) > 0
	return &formMatcher{own: own, other: other.History, hasForms: hasForms}
}

// of returns the forms behind a grant that the other id may have too.
func (m *formMatcher) of(g grant) []form {
	if !m.hasForms {
		return nil
	}
	return m.own.of(g)
}

// eventsOf returns the other id's events with the reference of a form.
func (m *formMatcher) eventsOf(f form) []*Event {
	if !m.isRead {
		m.isRead = true
		if references := m.own.allReferences(); len(references) > 0 {
			m.theirs = groupByReference(m.other.EventsWith(references))
		}
	}
	return m.theirs[f.Evidence.Reference]
}

func groupByReference(events []*Event) (grouped map[string][]*Event) {
	for _, event := range events {
		if grouped == nil {
			grouped = map[string][]*Event{}
		}
		grouped[event.Evidence.Reference] = append(grouped[event.Evidence.Reference], event)
	}
	return grouped
}

// isKnown reports whether the other id has or had any event with the reference of a form.
func (m *formMatcher) isKnown(f form) bool {
	return f.Evidence.Reference != "" && (len(m.eventsOf(f)) > 0 || m.other.Erased(f) != 0)
}

// originalOf is Record.originalIn for a grant.
func (m *formMatcher) originalOf(g grant, other Record) (found original) {
	for _, f := range m.of(g) {
		if !f.MayRepeat() || !m.isKnown(f) {
			continue
		}

		at, index := m.findOriginal(f, g, other)
		isUndated := wasUndated(f, at, m.eventsOf(f), m.other)

		// If both ids have the form at the same time, there is nothing to backdate. But the store
		// may have given the replay the time of a removed original, without noting that it was
		// undated.
		if at == g.at && (!isUndated || m.isUndatedHere(f, at)) {
			continue
		}
		if at != 0 && (found.at == 0 || at < found.at) {
			found = original{at: at, index: index, isUndated: isUndated}
		}
	}
	return found
}

// isUndatedHere reports whether the id's own history shows that a form was undated.
func (m *formMatcher) isUndatedHere(f form, at Time) bool {
	history := m.own.History
	return wasUndated(f, at, history.EventsWith([]string{f.Evidence.Reference}), history)
}

// wasUndated reports whether a list had a form without a date, at a time or earlier. events are
// the events of a history that have the form's reference.
func wasUndated(f form, at Time, events []*Event, history LinkedHistory) bool {
	isFromList := func(e *Event) bool { return e.UndatedFormHash() != 0 && e.OccurredAt <= at }
	if slices.ContainsFunc(events, isFromList) {
		return true
	}

	// The replay of a consent string is a string too, and so is undated by itself.
	listedAt := history.Erased(new(f.evidenceKey().undatedKey().exported(0)))
	return listedAt != 0 && listedAt <= at && !f.isFromString()
}

// findOriginal is Record.findOriginal for the form behind a grant.
func (m *formMatcher) findOriginal(f form, g grant, other Record) (at Time, index int) {
	for i, end := other.grantsOf(g.permission); i < end; i++ {
		if theirs := other.grant(i); theirs.at <= g.at && m.isBehind(f, theirs) {
			at, index = theirs.at, i
		}
	}
	if at != 0 {
		return at, index
	}

	// The form may have been about other permissions, or its grant is gone.
	at = m.other.Erased(f)
	for _, event := range m.eventsOf(f) {
		if event.Kind == Granted || event.Kind == EvidenceAdded {
			at = earlier(at, event.OccurredAt)
		}
	}

	// A form that the other id got later can't be the original.
	if at > g.at {
		return 0, -1
	}
	return at, -1
}

// isBehind reports whether a grant of the other id comes from a form.
func (m *formMatcher) isBehind(f form, theirs grant) bool {
	// The hash can only rule a grant out: another form of the same instant is behind it then.
	if theirs.confirmedAt == 0 && theirs.hash&hashMask != hashOfText(f.Evidence.Reference) {
		return false
	}

	isSubmitted := func(e *Event) bool {
		return e.OccurredAt == theirs.at && e.submits(f.FormPermission())
	}
	return slices.ContainsFunc(m.eventsOf(f), isSubmitted) || m.other.Erased(f) == theirs.at
}

// isUnidentified reports whether a grant's consent came with neither a time nor a reference.
func (o *ownForms) isUnidentified(g grant) bool {
	if g.confirmedAt == 0 {
		return g.hash == hashLacksTime
	}

	forms := o.of(g)
	isIdentified := func(f form) bool { return f.Evidence.Reference != "" || !f.MayRepeat() }
	return len(forms) > 0 && !slices.ContainsFunc(forms, isIdentified)
}

// isUsed is Record.isUsedUnder for the grant at an index of a record.
func (m *formMatcher) isUsed(r, other Record, index int) bool {
	g := r.grant(index)
	if other.mayBeUsedWithoutConsent(g) && !m.isLastUseNamed(g, other) {
		return true
	}

	return slices.ContainsFunc(m.of(g), func(f form) bool {
		if !m.isKnown(f) {
			return false
		}
		return m.hasUseNaming(f, g, other) || m.hasUsedOriginal(f, g, other) ||
			m.hasUsedReplay(f, r, other, index)
	})
}

// isLastUseNamed reports whether the other id's last use of a grant's permission has a reference.
func (m *formMatcher) isLastUseNamed(g grant, other Record) bool {
	usedAt := Time(other.fact(factLastUsed, g.permission))
	return slices.ContainsFunc(m.other.EventsAt(usedAt), func(e *Event) bool {
		return e.Kind == Used && e.Evidence.Reference != ""
	})
}

// hasUseNaming reports whether a use under the other id names a form, and has no grant there that
// it could have ended.
func (m *formMatcher) hasUseNaming(f form, g grant, other Record) bool {
	events := m.eventsOf(f)
	isSubmitted := func(permission string) bool {
		return slices.ContainsFunc(events, func(e *Event) bool {
			return e.Kind == Granted && e.submits(permission)
		})
	}
	first, end := other.grantsOf(g.permission)

	return slices.ContainsFunc(events, func(use *Event) bool {
		hadGrant := first < end && other.grant(first).at <= use.OccurredAt
		lacksGrant := func(permission string) bool {
			return (permission == f.FormPermission() && !hadGrant) || !isSubmitted(permission)
		}
		return use.Kind == Used && slices.ContainsFunc(use.Scope.Permissions, lacksGrant) &&
			!m.isRetracted(use)
	})
}

// isRetracted reports whether an event of the other id is retracted.
func (m *formMatcher) isRetracted(event *Event) bool {
	history := []Event{*event}
	for _, retraction := range m.other.EventsOfKind(Retracted) {
		history = append(history, *retraction)
	}
	return isRetractedAt(Retractions(history), 0)
}

// hasUsedOriginal is Record.hasUsedOriginal for the form behind a grant.
func (m *formMatcher) hasUsedOriginal(f form, g grant, other Record) bool {
	at, index := m.findOriginal(f, g, other)
	isOriginal := at == g.at || (at != 0 && f.MayRepeat())
	return isOriginal && other.isOriginalUsed(g.permission, at, index)
}

// hasUsedReplay is Record.isCopyUsedUnder for the form behind the grant at an index.
func (m *formMatcher) hasUsedReplay(f form, r, other Record, index int) bool {
	g := r.grant(index)
	_, ownEnd := r.grantsOf(g.permission)
	hasSameReference := func(later form) bool {
		return later.Evidence.Reference == f.Evidence.Reference
	}

	for i, end := other.grantsOf(g.permission); i < end; i++ {
		theirs := other.grant(i)
		isReplay := func(e *Event) bool {
			return e.OccurredAt == theirs.at && e.MayRepeat() && e.submits(f.FormPermission())
		}
		if theirs.at <= g.at || !other.isUsed(i) || !slices.ContainsFunc(m.eventsOf(f), isReplay) {
			continue
		}

		// This id may have several consents with that reference. The latest is the original.
		isOriginal := m.isBehind(f, theirs)
		for j := index + 1; j < ownEnd && r.grant(j).at <= theirs.at; j++ {
			isOriginal = isOriginal && !slices.ContainsFunc(m.own.of(r.grant(j)), hasSameReference)
		}
		if isOriginal {
			return true
		}
	}
	return false
}
