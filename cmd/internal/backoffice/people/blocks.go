package people

import (
	"cmp"
	"slices"
	"sort"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// A check has one reason, and a record keeps only the latest blocking event of each kind. Suppose
// that Anna unsubscribes in September, and her address bounces in October. A check in November
// returns UNDELIVERABLE, but a document about a message of November has to name the opt-out too.

// blocks returns the blocking events that apply to a case, which are those that would each deny it
// alone.
func (c useCase) blocks() (applying history) {
	rest, groups := c.splitBlocking()
	for _, group := range groups {
		// Whatever overrides an event of a group also overrides the earlier ones.
		applies := func(i int) bool { return c.deniesAlone(group[i], rest) != nil }
		if last := len(group) - 1; applies(last) {
			applying = append(applying, group[sort.Search(last, applies):]...)
		}
	}
	return applying
}

// splitBlocking returns the events that block nothing, and the blocking events up to the case's
// time in their groups.
func (c useCase) splitBlocking() (rest history, groups []history) {
	name := c.permission.Name
	groupOf := map[string]int{}
	isEnded := false // an opt-out has ended the latest consent
	for _, e := range c.events {
		switch {
		case c.endsConsent(e):
			isEnded = true
		case e.isConsentTo(name):
			isEnded = false
		}

		switch {
		case e.confirms(name) && isEnded:
			// The confirmation came too late, and must not take effect once the opt-out is left
			// out.
		case !e.IsDenial():
			rest = append(rest, e)
		case e.OccurredAt <= c.at:
			i, found := groupOf[e.group]
			if !found {
				i = len(groups)
				groupOf[e.group] = i
				groups = append(groups, nil)
			}
			groups[i] = append(groups[i], e)
		}
	}
	return rest, groups
}

// endsConsent reports whether e is an opt-out that ends the permission's earlier consents. An
// objection or a suppression ends only consents to advertising.
func (c useCase) endsConsent(e *entry) bool {
	isAboutAdvertising := e.Kind == event.Objected || e.Kind == event.Suppressed
	return e.IsOptOut() && e.Covers(c.permission.Name) &&
		(!isAboutAdvertising || c.permission.DirectMarketing)
}

// deniesAlone returns the condition that fails if block is the only blocking event besides the
// events in rest. It returns nil if block is overridden, or doesn't concern the permission.
func (c useCase) deniesAlone(block *entry, rest history) *rules.FailedCondition {
	name := c.permission.Name
	isLaterConsent := func(e *entry) bool {
		isRequest := e.Kind == event.Requested && e.Covers(name)
		return (isRequest || e.isConsentTo(name)) && e.OccurredAt > block.OccurredAt
	}

	c.events = append(slices.Clone(rest), block).sorted()
	for {
		explanation := c.explain(c.record())
		reason := explanation.Decision.Reason
		if explanation.Decision.Allowed {
			return nil
		}

		// Another condition may take precedence, such as the person's age.
		i := slices.IndexFunc(explanation.Failed, func(failed rules.FailedCondition) bool {
			return isBlockingReason(failed.Reason) && (failed.Reason == reason || block.Covers(name))
		})
		if i >= 0 {
			return &explanation.Failed[i]
		}

		// A sign-up that never took effect changes the reason, but overrides no opt-out.
		later := c.events.until(c.at).last(isLaterConsent)
		if later == nil || !isIncompleteConsent(reason) {
			return nil
		}
		c.events = c.events.filter(func(e *entry) bool { return e != later })
	}
}

// isBlockingReason reports whether only a blocking event can cause a reason.
func isBlockingReason(reason consent.Reason) bool { return len(blockingKinds(reason)) > 0 }

// isIncompleteConsent reports whether a reason means that the latest consent isn't in effect yet.
func isIncompleteConsent(reason consent.Reason) bool {
	switch reason {
	case consent.ReasonPending, consent.ReasonUnproven, consent.ReasonUnconfirmed,
		consent.ReasonNotYetValid, consent.ReasonMinorNoGuardian:
		return true
	}
	return false
}

// optOutsFirst sorts blocking events for a document. The person's opt-outs come first, because they
// matter most. Each part is sorted by time.
func (h history) optOutsFirst() history {
	rank := func(e *entry) int {
		if e.IsOptOut() {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(h, func(a, b *entry) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.span.last, b.span.last))
	})

	return h
}

// union returns the entries of both histories, with only one for each recorded event.
func (h history) union(other history) history {
	isListed := map[*consentv1.RecordedEvent]bool{}
	return slices.Concat(h, other).filter(func(e *entry) bool {
		isNew := !isListed[e.recorded]
		isListed[e.recorded] = true
		return isNew
	})
}
