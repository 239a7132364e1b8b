package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// A record keeps up to maxGrants grants per permission. To modify them, decode them into a list
// (oldest first), edit the list, and write it back with setGrants. "Multiple consents" in README.md
// explains the eviction rules.

// limitedGrant is a grant (a stored consent) with the data that the record stores apart from it:
// its validity period, use count and flags. Later grants may have narrowed the period (see
// limitEarlier).
type limitedGrant struct {
	grant
	validFrom, expiresAt consent.Time
	grantNote
}

// grantBuffer is scratch space for editing a permission's grants, with room for one new grant.
type grantBuffer [maxGrants + 1]limitedGrant

// limitedGrants appends a permission's grants to an empty list, oldest first.
func (r Record) limitedGrants(list []limitedGrant, permission event.NameID) []limitedGrant {
	first, end := r.grantsOf(permission)
	if first == end {
		return list
	}

	notes := grantNotes(r.fact(factUndated, permission))
	for i := first; i < end; i++ {
		g := limitedGrant{grant: r.grant(i), grantNote: notes.of(i - first)}
		g.validFrom, g.expiresAt = r.limits(permission, i-first)
		list = append(list, g)
	}

	// A sole grant's use count isn't stored, but derived from factLastUsed.
	if end-first == 1 && consent.Time(r.fact(factLastUsed, permission)) >= list[0].at {
		list[0].uses = 1
	}
	return list
}

// setGrants replaces a permission's grants in the record. If that changes them, it adds Applied to
// the current event's effect.
func (f *foldState) setGrants(id event.NameID, list []limitedGrant) {
	// A single grant has no stored use count: limitedGrants derives it from factLastUsed. Normalize
	// list to match, so that it can be compared with the stored grants. Keep the ended flag only if
	// factLastUsed doesn't show the use, as with a use under a linked id.
	if len(list) == 1 {
		list[0].uses = min(list[0].uses, 1)
		list[0].ended = list[0].ended && consent.Time(f.record.fact(factLastUsed, id)) < list[0].at
	}

	var space grantBuffer
	before := f.record.limitedGrants(space[:0], id)
	if slices.Equal(before, list) {
		return
	}
	f.addEffect(event.Applied)

	// The hash of a grant's proof reference is lost when the grant is dropped or confirmed. Save it
	// with the grant's time, so that a replay of the same form under another id, such as a check's
	// alias, can still be backdated.
	for _, old := range before {
		hasSameHash := func(kept limitedGrant) bool { return kept.hash == old.hash }
		if !slices.ContainsFunc(list, hasSameHash) {
			f.rememberSubmission(old.hash, old.at)
		}
	}

	var words [grantWords * maxGrants]uint64
	for i, g := range list {
		words[grantWords*i], words[grantWords*i+1] = g.words()
	}
	first, end := f.record.grantsOf(id)
	f.record = slices.Replace(f.record, headerWords+grantWords*first, headerWords+grantWords*end,
		words[:grantWords*len(list)]...)
	f.addGrants(len(list) - (end - first))

	// Dates, use counts and flags are stored among the record's facts. Write zeros for positions
	// beyond the list, to clear old values.
	var notes grantNotes
	for i := range maxGrants {
		var g limitedGrant
		if i < len(list) {
			g = list[i]
		}

		// A sole grant's use count isn't stored, but derived from factLastUsed.
		if len(list) == 1 {
			g.uses = 0
		}
		notes |= g.bits(i)
		f.setOrDrop(factValidFrom+factKind(i), id, g.validFrom)
		f.setOrDrop(factExpiresAt+factKind(i), id, g.expiresAt)
	}
	f.setOrDrop(factUndated, id, consent.Time(notes))
}

// addUses adds to g the use count of a later grant that is being removed, because those uses may
// have consumed g.
func (g *limitedGrant) addUses(next limitedGrant) { g.uses = min(g.uses+next.uses, maxGrants) }

// within reports whether g's validity period lies within the later grant's.
func (g limitedGrant) within(later limitedGrant) bool {
	endsNoLater := later.expiresAt == 0 || (g.expiresAt != 0 && g.expiresAt <= later.expiresAt)
	return g.validFrom >= later.validFrom && endsNoLater
}

// limit narrows a grant's validity period to a later consent's. If Anna consents "until March",
// that supersedes her earlier unlimited consent. This applies even if the later consent is
// unproven, because its proof may arrive late.
func (g *limitedGrant) limit(validFrom, expiresAt consent.Time) {
	g.validFrom = max(g.validFrom, validFrom)
	g.expiresAt = earlier(g.expiresAt, expiresAt)
}

// limitAll narrows every grant in list to the validity period of later.
func limitAll(list []limitedGrant, later limitedGrant) {
	for i := range list {
		list[i].limit(later.validFrom, later.expiresAt)
	}
}

// limitEarlier narrows each grant's validity period to those of later grants that were confirmed by
// double opt-in. Anybody could have submitted an unconfirmed grant, so whether its dates apply is
// left to the policy at check time (see factSet.terms).
//
// Set beforeEviction if a grant is about to be evicted. Unconfirmed grants then also narrow earlier
// unconfirmed ones, so that the evicted grant's dates aren't lost.
func limitEarlier(list []limitedGrant, beforeEviction bool) {
	for i, later := range list {
		for j := range list[:i] {
			if later.confirmedAt != 0 || (beforeEviction && list[j].confirmedAt == 0) {
				list[j].limit(later.validFrom, later.expiresAt)
			}
		}
	}
}

// replaces reports whether g is at least as strong as old in every respect, so that it allows
// whenever old does.
func (g limitedGrant) replaces(old limitedGrant) bool {
	// An undated grant is weaker than a dated one, because it can't override an objection to
	// profiling (see hasLaterConsentToProfiling).
	lacksDate := g.undated && !old.undated
	lacksFlag := old.flags&^g.flags != 0
	if lacksDate || lacksFlag || g.notice < old.notice {
		return false
	}

	// If old was confirmed, g must have been confirmed at least as quickly, because the policy may
	// set a double opt-in deadline.
	return old.confirmedAt == 0 ||
		(g.confirmedAt != 0 && g.confirmedAt-g.at <= old.confirmedAt-old.at)
}

// prune removes the grants that later grants make redundant. It filters list in place.
func (f *foldState) prune(list []limitedGrant, id event.NameID) []limitedGrant {
	kept := list[:0]
	authorisedUntil := f.record.authorised(id)
	for i, g := range list {
		hasRoom := len(kept)+len(list)-i <= maxGrants
		makesUnnecessary := func(later limitedGrant) bool {
			switch {
			case !later.replaces(g):
				return false
			case g.at <= authorisedUntil && later.at > authorisedUntil:
				// Keep the earlier grant, because the guardian's authorization doesn't cover the
				// later one.
				return false
			case hasRoom && g.at != later.at:
				// Consents may be single-use, so keep both while there is room. Grants with the
				// same timestamp are treated as one consent.
				return false
			default:
				// Keep both grants if the person changed countries between them, because different
				// laws apply to each.
				return !f.record.hasMoved(g.at, later.at)
			}
		}

		// Keep the first grant if its validity period is narrower than the next grant's. Outside
		// that period, other legal bases are denied too, unless a later grant is proven and
		// confirmed.
		staysForDates := len(kept) == 0 && firstIsNarrower(list[i:])
		if staysForDates || !slices.ContainsFunc(list[i+1:], makesUnnecessary) {
			kept = append(kept, g)
			continue
		}

		if last := len(kept) - 1; last >= 0 {
			kept[last].addUses(g)
		}

		// When a grant is evicted, apply its dates to all earlier grants, even confirmed ones, so
		// that they aren't lost.
		if !hasRoom {
			limitAll(kept, g)
		}
	}
	return kept
}

// firstIsNarrower reports whether the validity period of list[1] extends beyond that of list[0].
func firstIsNarrower(list []limitedGrant) bool {
	return len(list) > 1 && !list[1].within(list[0])
}

// evictWeakest removes one grant from a list that exceeds maxGrants. The preceding grant inherits
// its use count, and all earlier grants are narrowed to its validity period.
func (f *foldState) evictWeakest(list []limitedGrant, id event.NameID) []limitedGrant {
	i := weakestGrant(list)

	// If the newest grant is evicted, remember its time, so that a proof that arrives for it later
	// isn't attached to another grant.
	if i == len(list)-1 {
		f.set(factEvicted, id, uint64(list[i].at))
		f.addEffect(event.Superseded)
	}

	if i > 0 {
		list[i-1].addUses(list[i])
	}
	limitAll(list[:i], list[i])
	return slices.Delete(list, i, i+1)
}

// weakestGrant returns the index of the grant to evict: the oldest unproven one, or else the oldest
// unconfirmed one, or else the oldest. Unproven imports can therefore never evict a proven grant,
// or remove a denial that it causes.
func weakestGrant(list []limitedGrant) int {
	// Pick a candidate among all grants but the latest. Skip the first grant too if its validity
	// period is narrower than the second's, because its dates must be preserved.
	latest := len(list) - 1
	weakest := 0
	if firstIsNarrower(list) {
		weakest = 1
	}
	for i := weakest + 1; i < latest; i++ {
		if list[i].strength() < list[weakest].strength() {
			weakest = i
		}
	}

	// Now compare the candidate with the skipped grants. Evict the latest grant instead if it is
	// unproven and the candidate is proven, or else the first grant if it is weaker.
	switch {
	case list[weakest].proven() && !list[latest].proven():
		return latest
	case list[0].strength() < list[weakest].strength():
		return 0
	default:
		return weakest
	}
}

// dropReason records why dropGrants removes grants.
type dropReason bool

const (
	// asDenied drops grants that a recorded blocking event, such as a withdrawal, already cancels.
	asDenied dropReason = false
	// asInvalid drops grants that no blocking event cancels. The record keeps their end dates and
	// gains an invalidation, so that dropping them can't make another legal basis allow.
	asInvalid dropReason = true
)

// dropGrants removes every grant that matches the predicate, across all permissions.
func (f *foldState) dropGrants(reason dropReason, drops func(limitedGrant) bool) {
	// Iterate backwards, so that removals don't shift unvisited grants.
	for end := f.record.grantCount(); end > 0; {
		id := f.record.grant(end - 1).permission
		first, _ := f.record.grantsOf(id)
		f.dropGrantsOf(id, reason, drops)
		end = first
	}
}

// dropGrantsOf is like dropGrants, but for a single permission.
func (f *foldState) dropGrantsOf(
	id event.NameID, reason dropReason, drops func(limitedGrant) bool,
) {
	var space grantBuffer
	list := f.record.limitedGrants(space[:0], id)
	kept := list[:0]

	// Collect the positions of the kept grants, so that only the dropped grants' end dates are
	// saved in factEnded. This is skipped when merging a linked id's record. Changing that would
	// make replicas of different releases diverge.
	var staying []int
	for position, g := range list {
		if !drops(g) {
			kept = append(kept, g)
			if !f.isMerge {
				staying = append(staying, position)
			}
			continue
		}

		// Narrow the earlier grants to an invalid grant's validity period before dropping it. With
		// asDenied there is no need, because the blocking event cancels the earlier grants too.
		if reason == asInvalid {
			limitAll(kept, g)
			f.noteInvalid(g.grant)
		}
		if last := len(kept) - 1; last >= 0 {
			kept[last].addUses(g)
		}
	}
	if len(kept) == len(list) {
		return
	}

	// Read the dropped grants' end dates before setGrants deletes them.
	ends := f.coveredEnds(id, f.record.Newest(), staying)

	// Forget any evicted grant: factEvicted isn't valid for a permission without grants.
	f.drop(factEvicted, id)
	f.clearStaleLastUse(id, kept)
	f.setGrants(id, kept)
	if reason == asInvalid {
		f.setEnds(ends)
		f.invalidate(id)
	}
}

// noteInvalid remembers a grant that was dropped as invalid, so that a later double opt-in
// confirmation for it isn't applied to other grants (see wasEvicted).
func (f *foldState) noteInvalid(g grant) {
	if f.submissions != nil {
		f.invalid = append(f.invalid, g.key())
	}
}

// clearStaleLastUse clears the permission's last-use time if that use consumed a dropped grant,
// because the only remaining grant would otherwise appear used. If several grants remain, each has
// its own use count.
func (f *foldState) clearStaleLastUse(id event.NameID, left []limitedGrant) {
	// Always keep factLastUsed when merging a linked id's record. Changing that would make replicas
	// of different releases diverge.
	if len(left) != 1 || f.isMerge {
		return
	}

	isUnused := left[0].uses == 0 && !left[0].ended
	if isUnused && consent.Time(f.record.fact(factLastUsed, id)) >= left[0].at {
		f.drop(factLastUsed, id)
	}
}
