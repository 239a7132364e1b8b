// Package idvariants maps an id to the records of all its spellings, for reads and for writes.
//
// A spelling is one way to write an id. Spellings can have separate records in three cases.
//
// An internationalized email address can be encoded in several ways, and the first release kept a
// record for each. New events go to the normalized address's record, and reads merge in the other
// records and histories. Blocking events and their revocations are also written to the other
// records, so that an erasure applies to all of them and a suppression can be lifted.
//
// An id with text around an address, such as "Bo Li <bo@example.com>", also has its own record,
// which is merged with the address's record on read. Only blocking events, links and restricting
// attributes are written to both, since the text may refer to another person. Checks reject such
// ids, so caches never need to track two records.
//
// A mangled id, such as 16 exported as the float 16.0, also has its own record, because earlier
// releases stored events under it. Reads of 16.0 merge in the record for 16. Its events are written
// to both, because older sidecars and replicas read only the exact id requested. Caches don't store
// such ids.
package idvariants

import (
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/store"
)

// Mapper reads and writes the records of all spellings of an id. It is safe for concurrent use.
type Mapper struct {
	store      *store.Store
	pseudonyms store.Pseudonymizer
}

// NewMapper returns a Mapper for the given store and pseudonym key.
func NewMapper(s *store.Store, pseudonyms store.Pseudonymizer) *Mapper {
	return &Mapper{store: s, pseudonyms: pseudonyms}
}

// MergeOthers merges a subject's record with those stored under variants of its id (see All).
func (m *Mapper) MergeOthers(
	tenant *policy.Tenant, subject string, record rules.Record,
) (rules.Record, error) {
	for _, spelling := range subjectid.OtherForms(subject, tenant.KeepsCase()) {
		var buffer rules.Buffer
		other, err := m.store.RecordOf(tenant, m.pseudonyms.Of(tenant.Name, spelling), &buffer)
		if err != nil {
			return nil, err
		}
		record = Merge(tenant, subject, record, other)
	}
	return record, nil
}

// Merge merges a subject's record with other, the record stored under one variant of its id.
func Merge(
	tenant *policy.Tenant, subject string, record, other rules.Record,
) rules.Record {
	bothExist := len(record) > 0 && len(other) > 0
	if bothExist && subjectid.RestoredForm(subject) != "" {
		// Apply each record's blocking events to the other, so that a consent replayed under a
		// mangled id (16.0) can't undo an opt-out under the original (16), or vice versa. Other
		// spellings don't need this: legacy spellings receive no new consents, and checks reject
		// ids like "Bo Li <bo@example.com>".
		record, other = record.WithDenialsOf(other, tenant), other.WithDenialsOf(record, tenant)
	}
	return record.Merge(other, tenant.Names)
}

// All returns subject, followed by the variants of that id that may have their own records, such as
// 16 for 16.0.
func All(tenant *policy.Tenant, subject string) []string {
	return append([]string{subject}, subjectid.OtherForms(subject, tenant.KeepsCase())...)
}
