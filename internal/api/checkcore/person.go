package checkcore

import (
	"fmt"
	"slices"

	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
)

// Person holds the ids of a check, starting with the subject, and their records. Its size is fixed,
// so that it can live on the stack or in a pool.
//
// The records must come from a single state. A write may move an opt-out from one id to another,
// for example when an address changes. If one record were read before that write and the other
// after it, neither would have the opt-out. A lock would block writes, so the records are read
// optimistically: if any record changed after the oldest state that was read, all are read again.
type Person struct {
	IDs     IDSpace // normalized
	Records [1 + MaxAliases]rules.Record
	N       int // number of ids
}

// SetIDs validates and normalizes the ids of a check. For an invalid id, it returns the field and a
// description of the problem.
func (p *Person) SetIDs(keepCase bool, subject string, aliases []string) (field, fault string) {
	ids, field, fault := CheckIDs(&p.IDs, keepCase, subject, aliases)
	p.N = len(ids)
	return field, fault
}

// IDSpace is a fixed-size buffer for a check's subject and aliases.
type IDSpace = [1 + MaxAliases]string

// CheckIDs validates the ids of a check, and returns them normalized: the subject, and the aliases
// that FurtherIDs and AppendID keep. For an invalid id, it returns the field and a description of
// the problem.
func CheckIDs(
	space *IDSpace, keepCase bool, subject string, aliases []string,
) (ids []string, field, fault string) {
	if len(aliases) > MaxAliases {
		return nil, "also_known_as", fmt.Sprintf(
			"has %d ids: send at most %d, and link permanent ids", len(aliases), MaxAliases)
	}

	if space[0], fault = subjectid.Checkable(subject, keepCase); fault != "" {
		return nil, "subject", fault
	}

	ids = space[:1]
	for i, id := range aliases {
		// Skip the all-zero advertising id without normalizing it, because iPhones often send it.
		if id == subjectid.HiddenDevice {
			continue
		}

		normalized, fault := subjectid.Checkable(id, keepCase)
		switch {
		case fault == "":
			ids = AppendID(ids, normalized)
		case !subjectid.IsHiddenDevice(id):
			return nil, fmt.Sprintf("also_known_as[%d]", i), fault
		}
	}
	return ids, "", ""
}

// AppendID appends a normalized id to the ids of a check, which start with the subject. It skips a
// repeated alias, because merging a record twice can deny more than merging it once.
func AppendID(ids []string, id string) []string {
	if len(ids) > 1 && slices.Contains(ids[1:], id) {
		return ids
	}
	return append(ids, id)
}

// AliasesAsSent returns the caller's first spelling of each alias in p. The arguments must be those
// of SetIDs.
func (p *Person) AliasesAsSent(keepCase bool, aliases []string) (sent []string) {
	for _, id := range aliases {
		normalized, problem := subjectid.Checkable(id, keepCase)
		next := 1 + len(sent)
		if problem == "" && next < p.N && normalized == p.IDs[next] {
			sent = append(sent, id)
		}
	}
	return sent
}

// FurtherIDs returns the aliases without all-zero advertising ids. Every phone with tracking
// disabled sends that id, so its opt-outs don't belong to this person.
func FurtherIDs(ids []string) []string {
	if !slices.ContainsFunc(ids, subjectid.IsHiddenDevice) {
		return ids
	}
	return slices.DeleteFunc(slices.Clone(ids), subjectid.IsHiddenDevice)
}

// Record returns the subject's record merged with the aliases' blocking events.
func (p *Person) Record(t *policy.Tenant) rules.Record {
	return Join(t, p.Records[0], p.Records[1:p.N]...)
}

// Join returns r merged with the blocking events from the person's other records.
func Join(t *policy.Tenant, r rules.Record, others ...rules.Record) rules.Record {
	return r.WithAliases(others, t)
}

// LastChange returns the highest log index at which any of the records changed. The records are
// consistent with a state if it includes this index and was loaded before they were read.
func LastChange(records []rules.Record) (index uint64) {
	for _, r := range records {
		index = max(index, r.Index())
	}
	return index
}
