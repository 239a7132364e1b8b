package impact

import (
	"reflect"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/policy"
)

// An opt-out names a permission, so a new policy can lose it in two ways: the permission gets
// looser settings, or another name takes its place. This file finds both without reading a record.
// It is free to overestimate, because OptOutCheck then looks for people who are really affected.

// History holds a tenant's policy versions, oldest first. The last one is in effect.
type History []*policy.Policy

// NeedsHistory reports whether earlier versions than current matter for the change to next.
func NeedsHistory(current, next *policy.Policy) bool {
	return len(current.Permissions) != len(next.Permissions) ||
		slices.ContainsFunc(current.Permissions, func(p policy.Permission) bool {
			successor := next.Permission(p.Name)
			return successor == nil || (lacksMarketingKeys(&p) && !lacksMarketingKeys(successor))
		})
}

func lacksMarketingKeys(p *policy.Permission) bool { return p.Unclassified || p.MayBeMarketing }

// lifetime holds the indexes of the first and the last version that declare a permission.
type lifetime struct{ first, last int }

// lineage relates the permissions of a new policy to those of a History.
type lineage struct {
	history   History
	next      *policy.Policy
	lifetimes map[string]lifetime
}

func newLineage(history History, next *policy.Policy) *lineage {
	l := &lineage{history: history, next: next, lifetimes: map[string]lifetime{}}
	for index, version := range history {
		for i := range version.Permissions {
			name := version.Permissions[i].Name
			life, isKnown := l.lifetimes[name]
			if !isKnown {
				life.first = index
			}
			life.last = index
			l.lifetimes[name] = life
		}
	}
	return l
}

func (l *lineage) current() *policy.Policy { return l.history[len(l.history)-1] }

// successors returns the permissions of the new policy that may continue an earlier permission.
func (l *lineage) successors(old *policy.Permission) (found []*policy.Permission) {
	if same := l.next.Permission(old.Name); same != nil {
		return []*policy.Permission{same}
	}

	life := l.lifetimes[old.Name]
	isRemovedNow := l.current().Permission(old.Name) != nil
	if !isRemovedNow && l.wasReplaced(old) {
		return nil
	}

	var renamed []*policy.Permission
	for i := range l.next.Permissions {
		p := &l.next.Permissions[i]
		isAddedNow := l.current().Permission(p.Name) == nil
		_, hasNewChannelName := policy.FindScope(p.Renamed, old.ID)
		switch {
		case isAddedNow && hasNewChannelName:
			// Decisions already follow a renamed channel, so its successor is known.
			renamed = append(renamed, p)
		case isAddedNow && isRemovedNow:
			// A rename in one version can change every other setting too.
			found = append(found, p)
		case isAddedNow && resembles(old, p):
			// An earlier version removed the old name.
			found = append(found, p)
		case isRemovedNow && resembles(old, p) && l.lifetimes[p.Name].first > life.first:
			// An earlier version added the new name.
			found = append(found, p)
		}
	}

	if renamed != nil {
		return renamed
	}
	return found
}

// wasReplaced reports whether a removed permission has had a successor. Its opt-outs were examined
// then, and must not hold up every later addition.
func (l *lineage) wasReplaced(old *policy.Permission) bool {
	for name, life := range l.lifetimes {
		isLater := life.first > l.lifetimes[old.Name].last
		if isLater && resembles(old, l.history[life.last].Permission(name)) {
			return true
		}
	}
	return false
}

// resembles reports whether two permissions can be the same use under different names.
func resembles(a, b *policy.Permission) bool {
	return a.Kind == b.Kind && slices.ContainsFunc(a.Bases, b.HasBasis)
}

// baseline returns a version with the ordinary changes of the new policy, so that they cause no
// difference. Those are new permissions, and marketing keys that were missing. The result must be
// bound again.
func (l *lineage) baseline(version *policy.Policy) *policy.Policy {
	base := *version
	base.Permissions = slices.Clone(version.Permissions)

	for _, p := range l.next.Permissions {
		if _, isKnown := l.lifetimes[p.Name]; !isKnown {
			base.Permissions = append(base.Permissions, p)
		}
	}

	for i := range base.Permissions {
		p := &base.Permissions[i]
		p.SameAddress = nil // Bind sets it only where the marketing keys call for it

		next := l.next.Permission(p.Name)
		if next != nil && !lacksMarketingKeys(next) && l.wasNeverClassified(p) {
			p.Unclassified, p.MayBeMarketing = false, false
			p.DirectMarketing = next.DirectMarketing
			p.ProfilingForMarketing = p.ProfilingForMarketing || next.ProfilingForMarketing
			p.MarketingLaw = next.MarketingLaw
		}
	}
	return &base
}

// wasNeverClassified reports whether a permission lacks its marketing keys, and didn't drop them.
// Otherwise two versions could turn direct_marketing from true into false unnoticed.
func (l *lineage) wasNeverClassified(p *policy.Permission) bool {
	hadKeys := func(version *policy.Policy) bool {
		was := version.Permission(p.Name)
		return was != nil &&
			(was.DirectMarketing || (was.ProfilingForMarketing && !p.ProfilingForMarketing))
	}
	return lacksMarketingKeys(p) && !slices.ContainsFunc(l.history, hadKeys)
}

// mayOverrideOptOuts reports whether next may allow a person whom an opt-out denies under old.
func mayOverrideOptOuts(old, next *policy.Permission) bool {
	if old.Name != next.Name {
		return !needsRecordedConsent(next)
	}

	// More names whose opt-outs apply only make a permission stricter.
	keepsNames := containsAll(next.SameAddress, old.SameAddress) &&
		containsAll(next.Former, old.Former) &&
		containsAll(next.Renamed, old.Renamed)
	return !keepsNames || !reflect.DeepEqual(recordSettings(*old), recordSettings(*next))
}

// needsRecordedConsent reports whether only a consent to this very permission can allow it.
func needsRecordedConsent(p *policy.Permission) bool { return !dependsOnQuestion(p) && p.TCF == 0 }

func containsAll(scopes, subset []policy.ScopeID) bool {
	return !slices.ContainsFunc(subset, func(s policy.ScopeID) bool {
		_, found := policy.FindScope(scopes, s.ID)
		return !found
	})
}

// recordSettings returns a permission without its texts, its lists of other names, and the settings
// that apply only to signals.
func recordSettings(p policy.Permission) policy.Permission {
	p.Titles, p.Descriptions, p.NoticeTexts = nil, nil, nil
	p.Recipients, p.StoragePeriods, p.Origins = nil, nil, nil
	p.SameAddress, p.Former, p.Renamed = nil, nil, nil
	p.HonoursGPC, p.GPCByDefault = false, false
	p.Prepared = policy.Prepared{}
	return p
}

// ignoresSignals reports whether next ignores an opt-out signal that old honors.
func ignoresSignals(old, next *policy.Permission) bool {
	// A purpose that lacked the key gpc is only being classified.
	addsKey := old.GPCByDefault && next.ProfilingForMarketing
	ignoresGPC := old.HonoursGPC && !next.HonoursGPC && !addsKey
	return ignoresGPC || old.TCF&^next.TCF != 0
}

// hasLapsed reports whether a reason denies a consent that no opt-out has canceled.
func hasLapsed(reason consent.Reason) bool {
	return reason == consent.ReasonExpired || reason == consent.ReasonDormant ||
		reason == consent.ReasonNoticeOutdated
}
