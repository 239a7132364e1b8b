package impact

import (
	"cmp"
	"reflect"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// An opt-out names a permission, so a new policy can lose it in two ways: the permission gets
// looser settings, or another name takes its place. Nothing says which name that is, and a rename
// can take any number of versions. Every permission that came later than a removed one is therefore
// its successor, unless the two differ in kind: see difference. This file finds them without
// reading a record, and OptOutCheck then looks for people who are really affected.

// History holds a tenant's policy versions, oldest first. The last one is in effect.
type History []*policy.Policy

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
			l.lifetimes[name] = lifetime{first: min(l.first(name), index), last: index}
		}
	}
	return l
}

func (l *lineage) current() *policy.Policy { return l.history[len(l.history)-1] }

// first returns the index of the first version that declares a permission. The new policy has the
// index len(l.history).
func (l *lineage) first(name string) int {
	if life, isKnown := l.lifetimes[name]; isKnown {
		return life.first
	}
	return len(l.history)
}

// added returns the index of the version since which p has been declared with its present bases. A
// permission that is restored or gets other bases can take over a use, just as a new one can.
func (l *lineage) added(p *policy.Permission) int {
	for index, version := range slices.Backward(l.history) {
		was := version.Permission(p.Name)
		if was == nil || !slices.Equal(was.Bases, p.Bases) || was.TCF != p.TCF {
			return index + 1
		}
	}
	return 0
}

// predecessors returns the names to compare in each version. Those are the permissions that the
// version declares last. While a permission needs consent, it can shed opt-outs without allowing
// anybody, so its earlier settings are compared too.
func (l *lineage) predecessors() map[int][]string {
	byVersion := map[int][]string{}
	for name, life := range l.lifetimes {
		var following *policy.Permission
		for index := life.last; index >= life.first; index-- {
			p := l.history[index].Permission(name)
			if p == nil || (following != nil && hasSameSettings(p, following)) {
				continue
			}

			byVersion[index] = append(byVersion[index], name)
			if !needsRecordedConsent(p) {
				break
			}
			following = p
		}
	}
	return byVersion
}

// relation says how a permission came to succeed another.
type relation int

const (
	// A later permission succeeds only the opt-outs that name the removed one. The others, such as
	// a suppression, aren't orphaned, and apply to every permission according to its own settings.
	later relation = iota
	// A replacement was added by the version that removed the old permission.
	replacement
	// An heir has the same name, or a name to which decisions carry the opt-outs over.
	heir
	// An unrelated permission came later, but can't replace the old one: see difference.
	unrelated
)

// successor is a permission that may continue an earlier one.
type successor struct {
	permission *policy.Permission
	relation   relation
}

// successors returns the permissions of pol that may continue old, and the unrelated ones. pol is
// the current or the new policy.
func (l *lineage) successors(old *policy.Permission, pol *policy.Policy) (found []successor) {
	if same := pol.Permission(old.Name); same != nil {
		return []successor{{permission: same, relation: heir}}
	}

	life := l.lifetimes[old.Name]
	removed := life.last + 1
	for i := range pol.Permissions {
		p := &pol.Permissions[i]
		first, added := l.first(p.Name), l.added(p)
		s := successor{permission: p}

		// An existing permission that now needs the person's own consent has only become stricter.
		takesOver := first == removed || (added == removed && !needsRecordedConsent(p))
		switch {
		case added <= life.first:
			continue
		case first > life.first && inherits(p, old):
			s.relation = heir
		case takesOver:
			s.relation = replacement
		case l.difference(old, p) != "":
			s.relation = unrelated
		}
		found = append(found, s)
	}

	// An heir keeps the opt-outs, so only a new purpose that came with it is still in doubt.
	if slices.ContainsFunc(found, func(s successor) bool { return s.relation == heir }) {
		found = slices.DeleteFunc(found, func(s successor) bool {
			bringsPurpose := s.relation == replacement &&
				!hasPurpose(l.history[life.last], s.permission.Purpose)
			return s.relation != heir && !bringsPurpose
		})
	}
	return found
}

// difference says why p can't replace a removed permission across versions, or returns "" if it
// can. It must differ from each version of that one, because people may have opted out of any. It
// must also differ from the later channels of that purpose, which may have inherited the opt-outs.
func (l *lineage) difference(removed, p *policy.Permission) (reason string) {
	life := l.lifetimes[removed.Name]
	for index, version := range l.history {
		for i := range version.Permissions {
			old := &version.Permissions[i]
			mayInherit := old.Purpose == removed.Purpose && old.Name != p.Name &&
				index > life.last && l.first(old.Name) > life.first
			if old.Name != removed.Name && !mayInherit {
				continue
			}
			if reason = differenceInKind(old, p); reason == "" {
				return ""
			}
		}
	}
	return reason
}

// differenceInKind is difference for one version. A missing channel or marketing key matches any,
// because a later version may add it.
func differenceInKind(old, p *policy.Permission) string {
	haveChannels := old.Kind != event.KindNone && p.Kind != event.KindNone
	isAdvertising := p.DirectMarketing || p.ProfilingForMarketing // an objection stops every basis
	switch {
	case !isAdvertising && !slices.ContainsFunc(p.Bases, obeysOptOuts):
		return "no opt-out can stop it"
	case haveChannels && old.Kind != p.Kind:
		return "it has another kind of channel"
	case old.SaysIfMarketing && p.SaysIfMarketing && old.DirectMarketing != p.DirectMarketing:
		return "its direct_marketing differs"
	case old.SaysIfProfiling && p.SaysIfProfiling &&
		old.ProfilingForMarketing != p.ProfilingForMarketing:
		return "its profiling_for_marketing differs"
	default:
		return ""
	}
}

func obeysOptOuts(b consent.Basis) bool {
	return b != consent.BasisContract && b != consent.BasisLegalObligation &&
		b != consent.BasisVitalInterest
}

// inherits reports whether decisions apply the opt-outs of the removed permission old to p. They do
// after a channel is renamed or dropped, and after a purpose gets its first channel.
func inherits(p, old *policy.Permission) bool {
	_, isFormer := policy.FindScope(p.Former, old.ID)
	return isFormer || (old.Channel == "" && old.PurposeID == p.PurposeID)
}

func hasPurpose(pol *policy.Policy, purpose string) bool {
	return slices.ContainsFunc(pol.Permissions, func(p policy.Permission) bool {
		return p.Purpose == purpose
	})
}

func lacksMarketingKeys(p *policy.Permission) bool { return p.Unclassified || p.MayBeMarketing }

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

		// A name that is gone could have been classified as anything first.
		next := cmp.Or(l.next.Permission(p.Name), &policy.Permission{})
		if !lacksMarketingKeys(next) && l.wasNeverClassified(p) {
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

// mayBeLooser reports whether a permission's new version may allow a person whom an opt-out denies
// under the old one.
func mayBeLooser(old, next *policy.Permission) bool {
	// More names whose opt-outs apply only make a permission stricter.
	keepsNames := containsAll(next.SameAddress, old.SameAddress) &&
		containsAll(next.Former, old.Former) &&
		containsAll(next.Renamed, old.Renamed)
	return !keepsNames || !hasSameSettings(old, next)
}

func hasSameSettings(a, b *policy.Permission) bool {
	return reflect.DeepEqual(recordSettings(*a), recordSettings(*b))
}

// needsRecordedConsent reports whether only a consent to this very permission can allow it.
func needsRecordedConsent(p *policy.Permission) bool { return !dependsOnQuestion(p) && p.TCF == 0 }

func containsAll(scopes, subset []policy.ScopeID) bool {
	return !slices.ContainsFunc(subset, func(s policy.ScopeID) bool {
		_, found := policy.FindScope(scopes, s.ID)
		return !found
	})
}

// recordSettings returns a permission without its texts, its NameIDs, its lists of other names, and
// the settings that apply only to signals.
func recordSettings(p policy.Permission) policy.Permission {
	p.Titles, p.Descriptions, p.NoticeTexts = nil, nil, nil
	p.Recipients, p.StoragePeriods, p.Origins = nil, nil, nil
	p.ID, p.PurposeID, p.ChannelID = 0, 0, 0
	p.SameAddress, p.Former, p.Renamed = nil, nil, nil
	p.HonoursGPC, p.GPCByDefault = false, false
	p.SaysIfMarketing, p.SaysIfProfiling = false, false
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

// withStringsOfPurpose returns p with the TCF purposes of its sibling channels too. A string
// that refuses one channel denies the others too, so a purpose can be split into a channel for
// Europe and one for the US.
func withStringsOfPurpose(p policy.Permission, pol *policy.Policy) *policy.Permission {
	for i := range pol.Permissions {
		if other := &pol.Permissions[i]; other.Purpose == p.Purpose && other.Kind == p.Kind {
			p.TCF |= other.TCF
		}
	}
	return &p
}

// ignoresDeviceRefusal reports whether next stops obeying a consent string that refuses access to
// the device.
func ignoresDeviceRefusal(old, next *policy.Permission) bool {
	return old.NeedsDeviceConsent() && !next.NeedsDeviceConsent() && next.TCF == 0
}

// hasLapsed reports whether a reason denies a consent that no opt-out has canceled.
func hasLapsed(reason consent.Reason) bool {
	return reason == consent.ReasonExpired || reason == consent.ReasonDormant ||
		reason == consent.ReasonNoticeOutdated
}
