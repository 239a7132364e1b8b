package answers

import (
	"fmt"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/subjectid"
)

// Person has the ids of a question, first its subject's, and their records. Its size is fixed, so
// that it stays on the stack or in a pool.
//
// The records have to be of one state. A write may move an opt-out from one id to another, for
// example when an address changes. If one record were read before the write and the other after it,
// the opt-out would be in neither. Reading all records under a lock would stop writes. So they are
// read one by one, and are dated by the earliest state that any was read from. If a record has
// changed since, all are read again.
type Person struct {
	IDs     IDSpace // normalized
	Records [1 + MaxFurtherIDs]consent.Record
	N       int // number of ids
}

// SetIDs validates and normalizes the ids of a question. For an unusable id it returns the field
// and the fault.
func (p *Person) SetIDs(keepCase bool, subject string, aliases []string) (field, fault string) {
	ids, field, fault := CheckIDs(&p.IDs, keepCase, subject, aliases)
	p.N = len(ids)
	return field, fault
}

// IDSpace has room for the ids of a question.
type IDSpace = [1 + MaxFurtherIDs]string

// CheckIDs validates the ids of a question, and returns them normalized: the subject's id, and the
// aliases that FurtherIDs keeps. For an unusable id it returns the field and the fault.
func CheckIDs(
	space *IDSpace, keepCase bool, subject string, aliases []string,
) (ids []string, field, fault string) {
	if len(aliases) > MaxFurtherIDs {
		return nil, "also_known_as", fmt.Sprintf(
			"has %d ids: give up to %d, and link lasting ones", len(aliases), MaxFurtherIDs)
	}

	if space[0], fault = subjectid.Checkable(subject, keepCase); fault != "" {
		return nil, "subject", fault
	}

	n := 1
	for i, id := range aliases {
		if id == subjectid.HiddenDevice { // most iPhones send it, so no error text is built for it
			continue
		}

		normalized, fault := subjectid.Checkable(id, keepCase)
		switch {
		case fault == "":
			space[n] = normalized
			n++
		case !subjectid.IsHiddenDevice(id):
			return nil, fmt.Sprintf("also_known_as[%d]", i), fault
		}
	}
	return space[:n], "", ""
}

// FurtherIDs returns the further ids of a question without advertising ids of zeros. All phones
// that hide their id send the same zeros, so no opt-out under them is this person's.
func FurtherIDs(ids []string) []string {
	if !slices.ContainsFunc(ids, subjectid.IsHiddenDevice) {
		return ids
	}
	return slices.DeleteFunc(slices.Clone(ids), subjectid.IsHiddenDevice)
}

// Record returns the subject's record with the blocking events of the other ids.
func (p *Person) Record(t *consent.Tenant) consent.Record {
	return Join(t, p.Records[0], p.Records[1:p.N]...)
}

// Join returns the record of one id of a person with the blocking events of the other records.
func Join(t *consent.Tenant, r consent.Record, others ...consent.Record) consent.Record {
	return r.WithFurtherIDs(others, t)
}

// LastChange returns the position of the last change of any of the records. They are of one state
// if that state includes the position, and was loaded before the first of them.
func LastChange(records []consent.Record) (index uint64) {
	for _, r := range records {
		index = max(index, r.Index())
	}
	return index
}
