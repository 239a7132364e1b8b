// Package policydiff lists the differences between two policies, and words the warnings about them.
// It needs no records, so it also finds changes that a count by package impact can't show: those
// that affect aliases, signals, later dates, or people without a record.
package policydiff

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/rules/impact"
	"github.com/consentd/consentd/internal/rules/policy"
)

// Diff holds the differences between two policies.
type Diff struct {
	Added    []string `json:"added"`   // permissions that only the new policy declares
	Removed  []string `json:"removed"` // permissions that only the old policy declares
	Settings []Change `json:"settings"`

	// The permissions that a person without a record gains and loses.
	AllowedWithoutRecord []string `json:"allowed_without_record"`
	DeniedWithoutRecord  []string `json:"denied_without_record"`

	before, after *policy.Policy
}

// Change is a setting that differs. Its values are the effective ones, so moving a key from a
// purpose to its channels is no change.
type Change struct {
	Key string `json:"key"` // as in a policy file, such as "notice.current"
	// Permissions lists the permissions with this change. It is empty for a top-level key.
	Permissions []string `json:"permissions"`
	Before      Value    `json:"before"`
	After       Value    `json:"after"`
}

// Compare returns the differences between two parsed policies. before is nil for a tenant's first
// policy, which only adds permissions.
func Compare(before, after *policy.Policy) *Diff {
	d := &Diff{
		Added:    namesOnlyIn(after, before),
		Removed:  namesOnlyIn(before, after),
		Settings: []Change{},
		before:   before,
		after:    after,
	}
	d.AllowedWithoutRecord, d.DeniedWithoutRecord = impact.WithoutRecord(before, after)
	if before == nil {
		return d
	}

	d.Settings = append(d.Settings, changes(topLevelSettings(before), topLevelSettings(after))...)
	d.Settings = append(d.Settings, vendorChanges(before, after)...)
	d.comparePermissions()
	return d
}

// namesOnlyIn returns the permissions of a policy that another one lacks. Either may be nil.
func namesOnlyIn(pol, other *policy.Policy) []string {
	names := []string{}
	if pol == nil {
		return names
	}
	for i := range pol.Permissions {
		if name := pol.Permissions[i].Name; other.Permission(name) == nil {
			names = append(names, name)
		}
	}
	return names
}

// comparePermissions adds the changes of the permissions that both policies declare. Permissions
// with the same change share an entry.
func (d *Diff) comparePermissions() {
	positions := map[[3]string]int{}
	for i := range d.after.Permissions {
		after := &d.after.Permissions[i]
		before := d.before.Permission(after.Name)
		if before == nil {
			continue
		}

		for _, change := range permissionChanges(before, after) {
			identity := [3]string{change.Key, change.Before.Text, change.After.Text}
			position, found := positions[identity]
			if !found {
				position = len(d.Settings)
				positions[identity] = position
				d.Settings = append(d.Settings, change)
			}
			shared := &d.Settings[position]
			shared.Permissions = append(shared.Permissions, after.Name)
		}
	}
}

// changes returns the settings that differ, sorted by key.
func changes(before, after settings) (list []Change) {
	add := func(key string) {
		if was, is := before.get(key), after.get(key); was.Text != is.Text {
			list = append(list, Change{Key: key, Permissions: []string{}, Before: was, After: is})
		}
	}
	for key := range before {
		add(key)
	}
	for key := range after {
		if _, isShared := before[key]; !isShared {
			add(key)
		}
	}

	slices.SortFunc(list, func(a, b Change) int { return cmp.Compare(a.Key, b.Key) })
	return list
}

// IsFirst reports whether the new policy is the tenant's first.
func (d *Diff) IsFirst() bool { return d.before == nil }

// ChangesIDs reports whether the new policy normalizes ids differently from the old one. A tenant
// without a policy behaves like one without keep_case.
func (d *Diff) ChangesIDs() bool {
	keptCase := !d.IsFirst() && d.before.KeepCase
	return keptCase != d.after.KeepCase
}

// Lines describes the differences, one per line. It returns at least one line.
func (d *Diff) Lines() (lines []string) {
	list := func(label string, names []string) {
		if len(names) > 0 {
			lines = append(lines, label+": "+strings.Join(names, ", "))
		}
	}

	list("new permissions", d.Added)
	list("removed permissions (checks for them fail)", d.Removed)
	for _, change := range d.Settings {
		lines = append(lines, fmt.Sprintf("changed %s%s: %s -> %s", change.Key, d.scopeText(change),
			change.Before.Text, change.After.Text))
	}
	list("newly allowed for people without a record", d.AllowedWithoutRecord)
	list("no longer allowed for people without a record", d.DeniedWithoutRecord)

	if len(lines) == 0 {
		return []string{"no effective setting changed: the files differ only in layout, " +
			"comments, description or unused keys"}
	}
	return lines
}

// AppliesToAll reports whether a change applies to all permissions of a policy that has several.
func (d *Diff) AppliesToAll(change Change) bool {
	return len(change.Permissions) > 1 && len(change.Permissions) == len(d.after.Permissions)
}

func (d *Diff) scopeText(change Change) string {
	switch {
	case len(change.Permissions) == 0:
		return ""
	case d.AppliesToAll(change):
		return " of all permissions"
	}
	return " of " + strings.Join(change.Permissions, ", ")
}
