package gvl

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/vendorlines"
	"github.com/consentd/consentd/tcf"
)

// Selection specifies which vendors to update. The zero value selects every vendor in the list or
// the policy.
type Selection struct {
	IDs      []int
	InPolicy bool // selects the vendors already in the policy
}

// Change describes how a vendor's policy entry differs from its GVL entry.
type Change struct {
	ID     int
	Name   string            // empty if the list lacks the vendor
	Before *tcf.Registration // nil for an added vendor
	After  *tcf.Registration // nil for a removed vendor
}

// Result is an updated policy.
type Result struct {
	Document []byte
	Policy   *policy.Policy
	Changes  []Change // ascending by id
	Vendors  int      // number of vendors in the updated policy
	Outdated int      // number of unselected vendors that differ from the list
}

// ErrNoTCF is returned for a policy that doesn't use consent strings.
var ErrNoTCF = errors.New("the policy has no top-level tcf key")

// Update copies the selected vendors' GVL entries into a policy document, and removes selected
// vendors that aren't in the GVL. All other lines are preserved. It returns a *policy.Error
// if the document is invalid.
func (l *List) Update(document []byte, selected Selection) (*Result, error) {
	pol, err := rules.ParsePolicy(document)
	if err != nil {
		return nil, err
	}
	if pol.TCF == (policy.TCF{}) {
		return nil, ErrNoTCF
	}

	// Reject an outdated list, which would restore removed vendors and purposes.
	if noted := notedVersion(document); l.Version > 0 && l.Version < noted {
		return nil, fmt.Errorf("outdated vendor list: the file has version %d, but the policy "+
			"uses version %d. Download the current list, or remove the policy's "+
			"\"GVL version\" comment to downgrade", l.Version, noted)
	}

	before := entriesOf(pol)
	ids, err := l.selectedIDs(selected, before)
	if err != nil {
		return nil, err
	}

	result := &Result{Document: document, Policy: pol, Changes: l.changes(ids, before)}
	after := maps.Clone(before)
	for _, change := range result.Changes {
		delete(after, change.ID)
		if change.After != nil {
			after[change.ID] = *change.After
		}
	}
	result.Vendors = len(after)
	result.Outdated = len(l.changes(slices.Collect(maps.Keys(after)), after))
	if len(result.Changes) == 0 {
		return result, nil
	}

	if result.Document, err = edit(document, result.Changes, l.Version); err != nil {
		return nil, err
	}
	if result.Policy, err = verify(document, result.Document, after); err != nil {
		return nil, err
	}
	return result, nil
}

// entriesOf returns a policy's vendor registrations, keyed by vendor id.
func entriesOf(pol *policy.Policy) map[int]tcf.Registration {
	entries := map[int]tcf.Registration{}
	if pol.Vendors == nil {
		return entries
	}

	for id := 1; id <= vendorlines.LastVendor; id++ {
		if entry, found := pol.Vendors.Lookup(id); found {
			entries[id] = entry
		}
	}
	return entries
}

// selectedIDs returns the ids of a selection, ascending.
func (l *List) selectedIDs(s Selection, inPolicy map[int]tcf.Registration) ([]int, error) {
	for _, id := range s.IDs {
		_, isInList := l.vendors[id]
		if _, isInPolicy := inPolicy[id]; !isInList && !isInPolicy {
			return nil, fmt.Errorf("vendor %d not found in the list: check the id, or download "+
				"the current list", id)
		}
	}

	ids := slices.Clone(s.IDs)
	selectsAll := len(s.IDs) == 0 && !s.InPolicy
	if selectsAll {
		ids = slices.AppendSeq(ids, maps.Keys(l.vendors))
	}
	if selectsAll || s.InPolicy {
		ids = slices.AppendSeq(ids, maps.Keys(inPolicy))
	}
	slices.Sort(ids)
	return slices.Compact(ids), nil
}

// changes compares the policy's entries with the GVL's for the given vendor ids.
func (l *List) changes(ids []int, inPolicy map[int]tcf.Registration) (changes []Change) {
	for _, id := range ids {
		before, isInPolicy := inPolicy[id]
		after, isInList := l.vendors[id]
		if isInPolicy && isInList && isSame(before, after.Registration) {
			continue
		}

		change := Change{ID: id, Name: after.name}
		if isInPolicy {
			change.Before = &before
		}
		if isInList {
			change.After = &after.Registration
		}
		if isInPolicy && isInList {
			recordSinceVersions(&before, change.After, l.Version)
		}
		changes = append(changes, change)
	}
	return changes
}

// recordSinceVersions records the list version in which a vendor registered each purpose, or made
// it flexible. Existing registrations keep their version. New ones get listVersion, because older
// TC strings don't cover them.
func recordSinceVersions(before, after *tcf.Registration, listVersion int) {
	version := uint16(listVersion)
	sameBasis := before.Consent&after.Consent | before.Interest&after.Interest

	for purpose := range (after.Consent | after.Interest).All {
		if !sameBasis.Has(purpose) {
			after.Since[purpose] = version
			continue
		}

		after.Since[purpose] = before.Since[purpose]
		switch {
		case after.Flexible.Has(purpose) && before.Flexible.Has(purpose):
			after.FlexibleSince[purpose] = before.FlexibleSince[purpose]
		case after.Flexible.Has(purpose):
			after.FlexibleSince[purpose] = version
		}
	}
}

// isSame reports whether two registrations are equal, apart from their versions.
func isSame(a, b tcf.Registration) bool {
	return a.Vendor == b.Vendor && a.Deleted.Equal(b.Deleted)
}

func isIdentical(a, b tcf.Registration) bool {
	return isSame(a, b) && a.Since == b.Since && a.FlexibleSince == b.FlexibleSince
}

// verify parses an edited document, and checks that only its vendors changed, as intended. The
// editor works on lines, and doesn't handle every YAML syntax.
func verify(original, edited []byte, vendors map[int]tcf.Registration) (*policy.Policy, error) {
	pol, err := rules.ParsePolicy(edited)
	if err != nil {
		return nil, fmt.Errorf("the policy would become invalid: %s", err.Error())
	}
	if !maps.EqualFunc(entriesOf(pol), vendors, isIdentical) || !equalExceptVendors(original,
		edited) {
		return nil, errLayout
	}
	return pol, nil
}
