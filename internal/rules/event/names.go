package event

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
)

const (
	maxNameID    = 1<<16 - 1
	maxNameBytes = 64  // the longest name of a purpose or a channel
	chunkNames   = 256 // capacity of each slice in Names.chunks
	maxRun       = 512 // maximum length of each slice in Names.runs
)

// NameID is the interned id of a permission, purpose or channel name within a tenant. Zero means
// none.
type NameID uint16

// NameKind is the namespace of a name. For example, the purpose crm_storage and the permission
// crm_storage have different NameIDs.
type NameKind uint8

// The kinds of names.
const (
	PermissionName NameKind = 1
	PurposeName    NameKind = 2
	ChannelName    NameKind = 3
)

// Names interns the names in a tenant's events and policies, assigning NameIDs in order of first
// use. A NameID is never reassigned. Names is immutable: adding a name returns a new value that
// shares most of its memory with the old one. A nil *Names is empty.
type Names struct {
	count int
	// chunks holds the names in NameID order. All chunks but the last are full, so adding a name
	// copies only the last one.
	chunks [][]name
	// runs is an index of the NameIDs, sorted by kind and text. It is split into short slices, so
	// that adding a name copies only one of them.
	runs [][]NameID
}

type name struct {
	text             string
	kind             NameKind
	purpose, channel NameID // the parts of a permission; zero for none
}

// SplitPermission returns the purpose and the channel in a permission's name. channel is empty if
// it has none.
func SplitPermission(permission string) (purpose, channel string) {
	purpose, channel, _ = strings.Cut(permission, "/")
	return purpose, channel
}

// ValidName returns an error if text isn't a valid purpose or channel name. Names consist of 1 to
// 64 lowercase ASCII letters, digits, underscores, hyphens and dots.
func ValidName(text string) error {
	isInvalid := func(c rune) bool {
		isLetter := c >= 'a' && c <= 'z'
		isDigit := c >= '0' && c <= '9'
		isPunctuation := c == '_' || c == '-' || c == '.'
		return !isLetter && !isDigit && !isPunctuation
	}

	switch {
	case text == "":
		return errors.New("the name is empty: use at least one character")
	case len(text) > maxNameBytes:
		return fmt.Errorf("the name %.20q... is too long: %d bytes, but the limit is %d", text,
			len(text), maxNameBytes)
	case strings.ContainsFunc(text, isInvalid):
		return fmt.Errorf("the name %q has an invalid character: use only a to z, 0 to 9, dots, "+
			"hyphens and underscores", text)
	}
	return nil
}

// ValidPermission returns an error unless text is a valid permission name, of the form "purpose" or
// "purpose/channel".
func ValidPermission(text string) error {
	purpose, channel, hasChannel := strings.Cut(text, "/")
	if err := ValidName(purpose); err != nil {
		return err
	}
	if !hasChannel {
		return nil
	}
	return ValidName(channel)
}

// ID returns the NameID of a name, or zero if it isn't interned.
func (n *Names) ID(kind NameKind, text string) NameID {
	if n.Len() == 0 {
		return 0
	}
	if run, at, found := n.search(kind, text); found {
		return n.runs[run][at]
	}
	return 0
}

// search finds a name in the sorted index, which must not be empty. The name is at n.runs[run][at],
// or would be inserted there.
func (n *Names) search(kind NameKind, text string) (run, at int, found bool) {
	compare := func(id NameID, text string) int {
		have := n.at(id)
		return cmp.Or(cmp.Compare(have.kind, kind), cmp.Compare(have.text, text))
	}

	// Find the first slice of n.runs whose last name is >= the target, or else the last slice.
	run, _ = slices.BinarySearchFunc(n.runs, text,
		func(run []NameID, text string) int { return compare(run[len(run)-1], text) })
	run = min(run, len(n.runs)-1)

	at, found = slices.BinarySearchFunc(n.runs[run], text, compare)
	return run, at, found
}

// at returns the name for id, or an empty name if id is unassigned.
func (n *Names) at(id NameID) *name {
	i := int(id) - 1
	if i < 0 || i >= n.Len() {
		return &name{}
	}
	return &n.chunks[i/chunkNames][i%chunkNames]
}

// Name returns the kind and text for id, or zero values if id is unassigned.
func (n *Names) Name(id NameID) (NameKind, string) {
	have := n.at(id)
	return have.kind, have.text
}

// IsChannel reports whether id is the NameID of a channel.
func (n *Names) IsChannel(id NameID) bool { return n.at(id).kind == ChannelName }

// Len returns the number of names. Valid NameIDs range from 1 to Len.
func (n *Names) Len() int {
	if n == nil {
		return 0
	}
	return n.count
}

// HasOwnChannels reports whether there are any custom channel names, whose kinds a policy must
// declare.
func (n *Names) HasOwnChannels() bool {
	for id := 1; id <= n.Len(); id++ {
		kind, text := n.Name(NameID(id))
		if _, isStandard := ParseChannelKind(text); kind == ChannelName && !isStandard {
			return true
		}
	}
	return false
}

// Parts returns the NameIDs of a permission's purpose and channel. channel is zero if there is
// none.
func (n *Names) Parts(permission NameID) (purpose, channel NameID) {
	have := n.at(permission)
	return have.purpose, have.channel
}

// Add returns a Names that includes the given name. Adding a permission also adds its purpose and
// channel. If the NameIDs run out, Add returns n and ErrTooManyNames.
func (n *Names) Add(kind NameKind, text string) (*Names, error) {
	adder := nameAdder{from: n, to: n}
	adder.add(kind, text)
	return adder.result()
}

// AddScope is like Add for all names in a scope.
func (n *Names) AddScope(s Scope) (*Names, error) {
	adder := nameAdder{from: n, to: n}
	for _, text := range s.Permissions {
		adder.add(PermissionName, text)
	}
	for _, text := range s.Purposes {
		adder.add(PurposeName, text)
	}
	for _, text := range s.Channels {
		adder.add(ChannelName, text)
	}
	return adder.result()
}

// nameAdder adds names with copy-on-write: it clones the Names when the first new name is added.
type nameAdder struct {
	from, to *Names
	full     bool // the NameIDs ran out, so the copy is discarded
}

func (a *nameAdder) result() (*Names, error) {
	if a.full {
		return a.from, consent.ErrTooManyNames
	}
	return a.to, nil
}

// add interns a name and returns its NameID, or zero if none is left.
func (a *nameAdder) add(kind NameKind, text string) NameID {
	if id := a.to.ID(kind, text); id != 0 || a.full {
		return id
	}
	if a.to.Len() == maxNameID {
		a.full = true
		return 0
	}

	if a.to == a.from {
		a.to = a.from.clone()
	}
	a.to.append(name{text: text, kind: kind})
	id := NameID(a.to.count)
	if kind != PermissionName {
		return id
	}

	purpose, channel := SplitPermission(text)
	purposeID := a.add(PurposeName, purpose)
	var channelID NameID
	if channel != "" {
		channelID = a.add(ChannelName, channel)
	}
	if !a.full {
		permission := a.to.at(id)
		permission.purpose, permission.channel = purposeID, channelID
	}
	return id
}

// append adds a name in place. n must not be shared yet.
func (n *Names) append(fresh name) {
	n.count++
	id := NameID(n.count)
	if last := len(n.chunks) - 1; last >= 0 && len(n.chunks[last]) < chunkNames {
		n.chunks[last] = append(n.chunks[last], fresh)
	} else {
		n.chunks = append(n.chunks, []name{fresh})
	}

	if len(n.runs) == 0 {
		n.runs = [][]NameID{{id}}
		return
	}

	// Insert the id into the sorted index. Copy the affected slice, which older Names may share,
	// and split it in two if it gets too long.
	i, at, _ := n.search(fresh.kind, fresh.text)
	run := slices.Insert(slices.Clone(n.runs[i]), at, id)
	n.runs[i] = run
	if half := len(run) / 2; len(run) > maxRun {
		n.runs[i] = run[:half]
		n.runs = slices.Insert(n.runs, i+1, run[half:])
	}
}

// clone returns a copy that is safe to append to. It shares the inner slices of n.runs and
// n.chunks, except for the last chunk, which append modifies in place.
func (n *Names) clone() *Names {
	if n == nil {
		return &Names{}
	}

	grown := &Names{count: n.count, chunks: slices.Clone(n.chunks), runs: slices.Clone(n.runs)}
	if last := len(grown.chunks) - 1; last >= 0 {
		grown.chunks[last] = slices.Clone(grown.chunks[last])
	}
	return grown
}
