package rules

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// maxCachedWords limits the size of the records that a stepCache keeps, and thereby its memory use.
const maxCachedWords = 256

// stepCache holds the results of each step of a history's timeline. After a retraction, it refolds
// the retracted steps, and then only those steps whose input has changed. A record keeps mostly the
// latest events, so a change rarely reaches further than a few steps.
//
// The inputs of a step are the previous step's record, and the state of the submissions that its
// event refers to. The fold's other state is shared by all steps, which is exact only under the
// conditions in isExact.
type stepCache struct {
	statements statements
	state      foldState
	steps      []cachedStep

	stepsOf   [][]int          // by the index of the event
	replaysOf map[string][]int // the steps that may replay another event, by reference
	originals map[int]bool     // the indexes of the events that such a step may replay

	// isStale marks the steps to refold. All of them are in isStale[staleFrom:staleTo].
	isStale            []bool
	staleFrom, staleTo int

	// replacedAt holds the time that each step contributes to firstReplacedOptOut. The cached
	// records lack that fact, because they would all change with the first opt-out. replacedAt is
	// nil if an unlink may reset the fact.
	replacedAt []consent.Time
	// final is the last step's record with the erased submissions.
	final Record

	readsGrantReferences bool
	hasTiedReferences    bool // consents with different references have the same time
	hasMovableStep       bool // a retraction may change the time of a Unique event
}

// cachedStep is a step of the timeline with its results.
type cachedStep struct {
	timelineStep
	record      Record
	submissions []*cachedSubmission
}

// cachedSubmission is the state of a submission after a step that refers to it.
type cachedSubmission struct {
	key      submissionKey
	state    submissionState
	previous *cachedSubmission // nil for the first step, also after an erasure
	nextStep int               // the next step that refers to the submission, or zero
}

// newStepCache returns a cache in which all steps are stale. The history must have a retraction.
func newStepCache(history []event.Event, foldCtx FoldContext) *stepCache {
	events := withReplacedLinks(history)
	c := &stepCache{
		statements: foldCtx.statementsOf(events),
		state:      newFoldState(nil, 0, foldCtx),
		stepsOf:    make([][]int, len(events)),
		replaysOf:  map[string][]int{},
		originals:  map[int]bool{},
	}
	c.state.prepareHistory(events)
	c.state.reassignedAtOnce = c.statements.reassignedAtOnce()
	for _, i := range c.statements.first {
		c.originals[i] = true
	}

	timeline := c.statements.timeline()
	c.steps = make([]cachedStep, 0, len(timeline))
	for _, m := range timeline {
		ev := &events[m.event]
		if ev.Kind == event.Retracted {
			continue
		}

		c.stepsOf[m.event] = append(c.stepsOf[m.event], len(c.steps))
		if reference := ev.Evidence.Reference; foldCtx.mayBeReplay(ev) {
			c.replaysOf[reference] = append(c.replaysOf[reference], len(c.steps))
		}
		c.steps = append(c.steps, cachedStep{timelineStep: m})
	}
	c.chainSubmissions()

	c.isStale = slices.Repeat([]bool{true}, len(c.steps))
	c.staleTo = len(c.steps)
	if !slices.ContainsFunc(events, func(e event.Event) bool { return e.Kind == event.Unlinked }) {
		c.replacedAt = make([]consent.Time, len(c.steps))
	}
	return c
}

// chainSubmissions connects the steps that refer to the same submission.
func (c *stepCache) chainSubmissions() {
	s := &c.statements
	latest := map[submissionKey]*cachedSubmission{}
	var lastConsent *cachedStep

	for i := range c.steps {
		step := &c.steps[i]
		ev := c.partOf(step)
		c.hasMovableStep = c.hasMovableStep || s.isUniqueReplay(&ev, step.event)
		if ev.Kind == event.Erased && isEffective(s.events, s.retractedBy, step.event) {
			clear(latest)
		}
		if ev.Kind == event.Granted {
			isTied := lastConsent != nil && lastConsent.at == step.at &&
				s.events[lastConsent.event].Evidence.Reference != ev.Evidence.Reference
			c.hasTiedReferences = c.hasTiedReferences || isTied
			lastConsent = step
		}

		for _, name := range ev.Scope.Permissions {
			key := submissionKey{s.c.Names.ID(event.PermissionName, name), ev.Evidence.Reference}
			_, isSubmitted := c.state.submissions[key]
			isListedTwice := slices.Contains(step.submissions, latest[key])
			if !isSubmitted || isListedTwice {
				continue
			}

			added := &cachedSubmission{key: key, previous: latest[key]}
			if added.previous != nil {
				added.previous.nextStep = i
			}
			latest[key] = added
			step.submissions = append(step.submissions, added)
			c.readsGrantReferences = c.readsGrantReferences || readsGrantReferences(&ev)
		}
	}
}

// isUniqueReplay reports whether part of the event at index is Unique, and repeats a reference.
func (s *statements) isUniqueReplay(part *event.Event, index int) bool {
	if part.LacksTime() || !part.MayBeReplay() {
		return false
	}
	return s.first[statementKey(part)] != index || s.firstWithKeyOf(part).at != part.OccurredAt
}

// partOf returns the event of a step, with only that step's permission.
func (c *stepCache) partOf(step *cachedStep) event.Event {
	part := c.statements.events[step.event]
	if step.permission != "" {
		part.Scope.Permissions = []string{step.permission}
	}
	return part
}

// setRetracted retracts the events at the given indexes with their replays, or brings them back.
func (c *stepCache) setRetracted(indexes []int, isRetracted bool) {
	s := &c.statements
	for _, i := range indexes {
		// The steps depend only on whether there is a retraction, so any index can stand for it.
		s.retractedBy[i] = -1
		if isRetracted {
			s.retractedBy[i] = i
		}

		affected := c.stepsOf[i]
		if c.originals[i] {
			affected = slices.Concat(affected, c.replaysOf[s.events[i].Evidence.Reference])
		}
		for _, position := range affected {
			step := &c.steps[position]
			if part := c.partOf(step); s.c.mayBeReplay(&part) {
				step.retractedAt = s.originalOf(&part).retractedAt
			} else {
				step.retractedAt = s.own(step.event).retractedAt
			}
			c.markStale(position)
		}
	}
}

func (c *stepCache) markStale(position int) {
	c.isStale[position] = true
	c.staleFrom = min(c.staleFrom, position)
	c.staleTo = max(c.staleTo, position+1)
}

// refold folds the stale steps, and returns their number. It also returns the history's record
// without its final header, or nil if the history can't be cached.
func (c *stepCache) refold() (_ Record, refolded int) {
	for position := c.staleFrom; position < c.staleTo; position++ {
		if !c.isStale[position] {
			continue
		}

		c.refoldStep(position)
		c.isStale[position] = false
		refolded++
		if !c.isExact() {
			return nil, refolded
		}
	}
	c.staleFrom, c.staleTo = len(c.steps), 0

	result := newFoldState(c.final, 1, c.state.c)
	if c.replacedAt != nil {
		if first := slices.Min(c.replacedAt); first != noReplacedOptOut {
			result.set(factSubject, firstReplacedOptOut, uint64(first))
		}
	}
	return result.record, refolded
}

// noReplacedOptOut is later than any event.
const noReplacedOptOut = event.MaxTime + 1

// isExact reports whether the steps so far depend only on their cached inputs.
func (c *stepCache) isExact() bool {
	switch f := &c.state; {
	case len(f.record) > maxCachedWords:
		// The records would take too much memory.
		return false
	case c.hasMovableStep:
		// The cache keeps the steps in their order.
		return false
	case f.recorded != nil, len(f.invalid) > 0:
		// A guardian's authorization or a confirmation may depend on steps that aren't tracked.
		return false
	default:
		// f.grantReferences is only read for the grants in the record, and never shrinks. That is
		// harmless if each grant has a single reference.
		return !c.readsGrantReferences || !c.hasTiedReferences
	}
}

// refoldStep folds one step, and marks the steps whose input that changes.
func (c *stepCache) refoldStep(position int) {
	f, step := &c.state, &c.steps[position]
	if position == 0 {
		f.record = newFoldState(nil, 0, f.c).record
	} else {
		f.record = append(f.record[:0], c.steps[position-1].record...)
	}
	for _, submission := range step.submissions {
		var before submissionState
		if submission.previous != nil {
			before = submission.previous.state
		}
		f.submissions[submission.key] = before
	}

	f.applyStep(&c.statements, step.timelineStep)

	for _, submission := range step.submissions {
		state := f.submissions[submission.key]
		if state != submission.state && submission.nextStep != 0 {
			c.markStale(submission.nextStep)
		}
		submission.state = state
	}
	if c.replacedAt != nil {
		c.replacedAt[position] = cmp.Or(f.record.subjectTime(firstReplacedOptOut), noReplacedOptOut)
		f.drop(factSubject, firstReplacedOptOut)
	}
	if slices.Equal(f.record, step.record) {
		return
	}

	step.record = append(step.record[:0], f.record...)
	if position+1 < len(c.steps) {
		c.markStale(position + 1)
		return
	}
	f.keepErasedSubmissions()
	c.final = append(c.final[:0], f.record...)
}
