package idvariants

import (
	"cmp"
	"maps"
	"slices"

	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/store"
)

// RecordChanges returns the before and after records of a previewed write, for backend.WriteResult.
// changed holds the affected records by pseudonym.
func (m *Mapper) RecordChanges(
	w backend.Write, changed map[store.Key]backend.RecordChange,
) ([]backend.RecordChange, error) {
	tenant := cmp.Or(m.store.Head().Tenants[w.Tenant], &policy.Tenant{Name: w.Tenant})

	var ids []string
	for i := range w.Events {
		ids = append(ids, w.Events[i].Subject)
		ids = append(ids, w.Events[i].Linked...)
	}
	ids = append(ids, w.Compared...)

	// List the requested ids first, each merged with its other spellings.
	var list []backend.RecordChange
	unlisted := maps.Clone(changed)
	for _, id := range ids {
		key := m.pseudonyms.Of(w.Tenant, id)
		if _, found := unlisted[key]; !found {
			// The id is already listed, or isn't affected by the write.
			continue
		}
		delete(unlisted, key)

		change, err := m.changeOfAllSpellings(tenant, id, changed)
		if err != nil {
			return nil, err
		}
		list = append(list, change)
	}

	// Drop the records of other spellings, which were merged in above.
	for _, id := range ids {
		for _, spelling := range subjectid.OtherForms(id, tenant.KeepsCase()) {
			delete(unlisted, m.pseudonyms.Of(w.Tenant, spelling))
		}
	}

	// The remaining records, such as those of linked ids, are only known by their pseudonyms.
	for _, key := range slices.SortedFunc(maps.Keys(unlisted), compareKeys) {
		list = append(list, changed[key])
	}
	return list, nil
}

// changeOfAllSpellings returns a subject's record before and after a previewed write, merged with
// the records of the id's variants (see subjectid.OtherForms). The map holds the records that the
// write changes.
func (m *Mapper) changeOfAllSpellings(
	tenant *policy.Tenant, subject string, changed map[store.Key]backend.RecordChange,
) (backend.RecordChange, error) {
	change := changed[m.pseudonyms.Of(tenant.Name, subject)]
	change.Subject = subject

	for _, spelling := range subjectid.OtherForms(subject, tenant.KeepsCase()) {
		key := m.pseudonyms.Of(tenant.Name, spelling)
		other, isChanged := changed[key]
		if !isChanged {
			// The write doesn't change this record, but checks read it, so include it in the merge.
			var buffer rules.Buffer
			record, err := m.store.RecordOf(tenant, key, &buffer)
			if err != nil {
				return backend.RecordChange{}, err
			}
			other.Before, other.After = record, record
		}

		change.Before = Merge(tenant, subject, change.Before, other.Before)
		change.After = Merge(tenant, subject, change.After, other.After)
	}
	return change, nil
}
