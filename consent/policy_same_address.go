package consent

import (
	"cmp"
	"maps"
	"slices"
)

// An opt-out must not get lost when a newsletter or a channel is renamed. So each permission has
// two lists of other names, whose opt-outs apply to it too. They come from all names of the tenant,
// because an opt-out may be recorded under a name that the policy doesn't declare.
//
//   - SameAddress has the direct marketing over the same kind of channel: its permissions, their
//     purposes, and the channels of that kind. An undeclared permission is treated as marketing.
//   - Former has the undeclared permissions of the same purpose, with their channels. For a
//     permission with a channel, these channels have to be of the same kind.
//
// A channel that no version of the policy has declared belongs to every kind. Its kind is unknown,
// and an opt-out of it must not get lost.
//
// A former permission was renamed if a version has declared it, and none beside its successor. Only
// then do its opt-outs end a proven consent to the successor. Two channels that have existed side
// by side are two things, of which a person may want one. A permission without a channel is an
// exception: it stands for its whole purpose, so the opt-outs of all former names end its consent.

// WithNames returns the policy with its lists SameAddress and Former updated to a tenant's names.
// known are the names to which the policy was bound or updated before. If the new names make no
// difference, it returns the policy itself.
func (p *Policy) WithNames(known, n *Names) *Policy {
	lists := newNameLists(p, n)

	// The lists are built anew from all names. The policy has the known names in its lists already,
	// so only a new name can make a difference.
	differs := false
	for number := 1; number <= n.Len(); number++ {
		id := NameID(number)
		isFormer := lists.addToFormer(id)
		isSameAddress := lists.addToSameAddress(id)
		if number > known.Len() && (isFormer || isSameAddress) {
			differs = true
		}
	}
	if !differs {
		return p
	}
	return p.WithSameAddress(lists.result())
}

// nameLists builds the lists SameAddress and Former for all permissions of a policy.
type nameLists struct {
	policy       *Policy
	names        *Names
	channelKinds map[string]uint16
	byPurpose    map[NameID][]*Permission

	// sameAddress has a list for each kind of channel over which a permission needs it.
	sameAddress map[Kind][]ScopeID
	// former has the lists by the number of the permission.
	former map[NameID][]ScopeID
	// successors has the new names of each renamed permission, and its former channel.
	successors map[NameID][]ScopeID
}

func newNameLists(p *Policy, n *Names) *nameLists {
	lists := &nameLists{
		policy:       p,
		names:        n,
		channelKinds: p.channelKinds(),
		byPurpose:    map[NameID][]*Permission{},
		sameAddress:  map[Kind][]ScopeID{},
		former:       map[NameID][]ScopeID{},
		successors:   map[NameID][]ScopeID{},
	}
	for i := range p.Permissions {
		permission := &p.Permissions[i]
		purpose := permission.PurposeID
		lists.byPurpose[purpose] = append(lists.byPurpose[purpose], permission)
		if permission.needsSameAddress() {
			lists.sameAddress[permission.Kind] = nil
		}
	}
	return lists
}

// mayBeOfKind reports whether a channel has or had a kind, or was never declared.
func (l *nameLists) mayBeOfKind(channel NameID, kind Kind) bool {
	kinds, isDeclared := l.channelKinds[l.names.at(channel).text]
	return !isDeclared || kinds>>kind&1 != 0
}

// addToFormer adds a name to the lists of the permissions that may have had it. It reports whether
// there are any.
func (l *nameLists) addToFormer(id NameID) (added bool) {
	// A former name is a permission with a channel that the policy no longer declares. An opt-out
	// of a permission without a channel needs no list: its mark is over the whole purpose.
	name := l.names.at(id)
	if name.channel == 0 || l.policy.Permission(name.text) != nil {
		return false
	}

	for _, current := range l.byPurpose[name.purpose] {
		// An opt-out of letters says nothing about e-mail. A permission without a channel stands
		// for its whole purpose, so it gets the former names of every kind.
		if current.ChannelID != 0 && !l.mayBeOfKind(name.channel, current.Kind) {
			continue
		}
		channel := ScopeID{name.channel, name.channel}
		l.former[current.ID] = append(l.former[current.ID], ScopeID{id, name.purpose}, channel)
		added = true

		// The name was renamed if a version has declared it, but none beside the current name. A
		// declared permission is paired with itself: see pairsOfPermissions.
		together := l.policy.declaredTogether
		wasDeclared := together[[2]string{name.text, name.text}]
		if wasDeclared && !together[[2]string{name.text, current.Name}] {
			l.successors[id] = append(l.successors[id], ScopeID{current.ID, name.purpose}, channel)
		}
	}
	return added
}

// addToSameAddress adds a channel, or a permission of direct marketing with its purpose, to the
// list of each kind that the channel may have. It reports whether there are any such lists.
func (l *nameLists) addToSameAddress(id NameID) (added bool) {
	var channel NameID
	var scopes []ScopeID
	switch name := l.names.at(id); {
	case name.channel != 0:
		// Anna turns off her delivery notices. She hasn't refused advertising to her address. An
		// undeclared permission may have been marketing, so it is listed.
		if declared := l.policy.Permission(name.text); declared != nil && !declared.isMarketing() {
			return false
		}
		channel = name.channel
		scopes = []ScopeID{{id, name.purpose}, {name.purpose, name.purpose}}
	case name.kind == ChannelName:
		channel = id
		scopes = []ScopeID{{id, id}}
	default:
		// A purpose, or a permission without a channel, reaches no address by itself.
		return false
	}

	for kind, list := range l.sameAddress {
		if l.mayBeOfKind(channel, kind) {
			l.sameAddress[kind] = append(list, scopes...)
			added = true
		}
	}
	return added
}

// result returns all lists, in the form of Policy.SameAddress. A channel and a permission never
// have the same number, so one map holds all kinds of lists.
func (l *nameLists) result() map[NameID][]ScopeID {
	lists := maps.Clone(l.former)
	maps.Copy(lists, l.successors)
	for i := range l.policy.Permissions {
		permission := &l.policy.Permissions[i]
		lists[permission.ChannelID] = l.sameAddress[permission.Kind]
	}

	// findScope needs sorted lists. Channels of one kind share a list, so copies are sorted.
	byNumber := func(a, b ScopeID) int { return cmp.Compare(a.ID, b.ID) }
	for id, list := range lists {
		lists[id] = slices.Compact(slices.SortedFunc(slices.Values(list), byNumber))
	}
	return lists
}

// Replacing returns the policy as the successor of an older version, which may be nil. An opt-out
// of a channel then still applies to the kind that the channel had, whatever its name means now.
func (p *Policy) Replacing(older *Policy) *Policy {
	if older == nil {
		return p
	}

	successor := *p
	successor.formerKinds = older.channelKinds()
	for name, kinds := range p.formerKinds {
		successor.formerKinds[name] |= kinds
	}

	successor.declaredTogether = older.pairsOfPermissions()
	maps.Copy(successor.declaredTogether, p.declaredTogether)
	return &successor
}

// pairsOfPermissions returns the pairs of one purpose's permissions that this version or an earlier
// one has declared together. Each permission is also paired with itself.
func (p *Policy) pairsOfPermissions() map[[2]string]bool {
	byPurpose := map[string][]string{}
	for i := range p.Permissions {
		name := p.Permissions[i].Name
		purpose, _ := SplitPermission(name)
		byPurpose[purpose] = append(byPurpose[purpose], name)
	}

	pairs := map[[2]string]bool{}
	maps.Copy(pairs, p.declaredTogether)
	for _, names := range byPurpose {
		for _, a := range names {
			for _, b := range names {
				pairs[[2]string{a, b}] = true
			}
		}
	}
	return pairs
}

// channelKinds returns the set of 1 << Kind that each channel has or had. The name of a standard
// channel fixes its kind. Any other channel is known only if a permission uses or used it.
func (p *Policy) channelKinds() map[string]uint16 {
	kinds := map[string]uint16{}
	maps.Copy(kinds, p.formerKinds)
	for name, channel := range standardChannels() {
		kinds[name] = 1 << channel.kind
	}
	for i := range p.Permissions {
		kinds[p.Permissions[i].Channel] |= 1 << p.Permissions[i].Kind
	}
	return kinds
}

// SameAddress returns the lists of other names of all permissions, for another process. The lists
// SameAddress are under the number of their channel, and the lists Former under the number of their
// permission. The number of a renamed permission has its successors, and its former channel.
func (p *Policy) SameAddress() map[NameID][]ScopeID {
	lists := map[NameID][]ScopeID{}
	maps.Copy(lists, p.successors)
	for i := range p.Permissions {
		permission := &p.Permissions[i]
		if len(permission.SameAddress) > 0 {
			lists[permission.ChannelID] = permission.SameAddress
		}
		if len(permission.Former) > 0 {
			lists[permission.ID] = permission.Former
		}
	}
	return lists
}

// WithSameAddress returns a copy of a bound policy with the result of SameAddress, from this
// process or another.
func (p *Policy) WithSameAddress(lists map[NameID][]ScopeID) *Policy {
	updated := *p
	updated.Permissions = slices.Clone(p.Permissions)
	updated.successors = map[NameID][]ScopeID{}
	for i := range updated.Permissions {
		permission := &updated.Permissions[i]
		if permission.needsSameAddress() {
			// The list is under the channel, which other permissions may use without needing it.
			permission.SameAddress = lists[permission.ChannelID]
		}
		permission.Former = lists[permission.ID]
		updated.findRenamed(permission, lists)
		permission.prepare()
	}
	return &updated
}

// findRenamed sets a permission's list Renamed, given its list Former and the result of
// SameAddress. Renamed is the part of Former that the permission has replaced, as when a policy
// renames the channel "mail" to "email". The rest of Former was only removed from the policy.
func (p *Policy) findRenamed(permission *Permission, lists map[NameID][]ScopeID) {
	isChannel := func(s ScopeID) bool { return s.ID == s.PurposeID }

	// The list under a former permission has its successors, and its former channel. The list under
	// a channel is a SameAddress list, which says nothing about a renaming.
	var renamed []ScopeID
	for _, former := range permission.Former {
		successors := lists[former.ID]
		_, isSuccessor := findScope(successors, permission.ID)
		if isSuccessor && !isChannel(former) {
			p.successors[former.ID] = successors
			renamed = append(renamed, former)
			renamed = append(renamed, successors...)
		}
	}

	// Filtering Former keeps the list sorted, and without names that Former lacks.
	isOther := func(s ScopeID) bool { return !slices.Contains(renamed, s) }
	permission.Renamed = nil
	if renamed != nil {
		permission.Renamed = slices.DeleteFunc(slices.Clone(permission.Former), isOther)
	}
}

// needsSameAddress reports whether the permission may advertise to an address without consent. A
// permission without a channel has no address. A consent is about one permission, so opt-outs of
// other marketing don't affect it.
func (p *Permission) needsSameAddress() bool {
	return p.isMarketing() && p.ChannelID != 0 && slices.ContainsFunc(p.Bases, advertises)
}

// isMarketing reports whether the permission is direct marketing, or may be. If the policy doesn't
// say, the bases decide: order mails that rest only on a contract can't be marketing.
func (p *Permission) isMarketing() bool {
	return p.DirectMarketing || (p.MayBeMarketing && p.carriesMarketing())
}
