package answers

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/subjectid"
)

// Person has the ids of a question, first its subject's, and their records. Its size is fixed, so
// that it stays on the stack or in a pool.
//
// The records have to be of one state. A write may move an opt-out from one id to another, for
// example when an address changes. If one record were read before the write and the other after it,
// the opt-out would be in neither. Reading all records under a lock would stop writes. So they are
// read one by one, and are dated by the earliest state that one was read from. If one has changed
// since, all are read again.
type Person struct {
	IDs     [1 + MaxFurtherIDs]string // normalized
	Records [1 + MaxFurtherIDs]consent.Record
	N       int // number of ids
}

// SetIDs normalizes the ids of a question: its subject's and the further ones, as FurtherIDs has
// them. If it can't use one, it returns the field, and what is wrong with it.
func (p *Person) SetIDs(keepCase bool, subject string, further []string) (field, fault string) {
	if len(further) > MaxFurtherIDs {
		return "also_known_as", fmt.Sprintf("has %d ids: give up to %d, and link lasting ones",
			len(further), MaxFurtherIDs)
	}

	p.N = 1
	if p.IDs[0], fault = subjectid.Checkable(subject, keepCase); fault != "" {
		return "subject", fault
	}

	for i, id := range further {
		form, fault := subjectid.Checkable(id, keepCase)
		switch {
		case fault == "":
			p.IDs[p.N] = form
			p.N++
		case !subjectid.IsHiddenDevice(id):
			return fmt.Sprintf("also_known_as[%d]", i), fault
		}
	}
	return "", ""
}

// FurtherIDs returns the further ids of a question without advertising ids of zeros. All phones
// that hide their id send the same zeros, so no opt-out under them is this person's.
func FurtherIDs(ids []string) []string {
	if !slices.ContainsFunc(ids, subjectid.IsHiddenDevice) {
		return ids
	}
	return slices.DeleteFunc(slices.Clone(ids), subjectid.IsHiddenDevice)
}

// Record returns the subject's record with the denials of the other ids.
func (p *Person) Record(t *consent.Tenant) consent.Record {
	return Join(t, p.Records[0], p.Records[1:p.N]...)
}

// Join returns the record of one id of a person with the denials of others.
func Join(t *consent.Tenant, r consent.Record, others ...consent.Record) consent.Record {
	for _, other := range others {
		r = r.WithDenialsOf(other, t)
	}
	return r
}

// LastChange returns the position of the last change of any of the records. They are of one state
// if that state includes the position, and was loaded before the first of them.
func LastChange(records []consent.Record) (index uint64) {
	for _, r := range records {
		index = max(index, r.Index())
	}
	return index
}

// ErrNotCached is returned by a Cache for an id that a tool has changed, such as 16.0. Its answers
// depend on two records, and a cache follows only one for each id. A replica has to answer.
var ErrNotCached = fmt.Errorf("no cache keeps an id with blanks around it, or a number that is "+
	"written as a float: ask a replica (%w)", consent.ErrNotReady)

// Cache returns records with the View at which each is exact, and which is at least as new as any
// View loaded before. If its tenant isn't t any more, the tenant's policy has changed.
type Cache interface {
	// Held returns a record if it is cached.
	Held(t *consent.Tenant, subject string) (v consent.View, r consent.Record, here bool)
	// Look also requests a missing record.
	Look(
		ctx context.Context, t *consent.Tenant, subject string,
	) (consent.View, consent.Record, error)
}

// HeldAll is LookAll if all of the records are cached.
func HeldAll(
	c Cache, t *consent.Tenant, subjects []string, records []consent.Record,
) (first consent.View, here bool) {
	for {
		for i, subject := range subjects {
			at, record, here := c.Held(t, subject)
			switch {
			case !here:
				return consent.View{}, false
			case i == 0:
				first = at
			case at.Head != first.Head && at.Tenants[t.Name] != t:
				return at, true
			}
			records[i] = record
		}
		if len(subjects) == 0 || LastChange(records[:len(subjects)]) <= first.Revision.Index {
			return first, true
		}
	}
}

// LookAll stores the records of several subjects in records, nil for unknown subjects, and returns
// the View at which all are exact. If the View's tenant isn't t any more, the tenant's policy has
// changed, and the records are useless. Missing records are requested, all at the same time. The
// errors are those of Look.
func LookAll(
	ctx context.Context, c Cache, t *consent.Tenant, subjects []string, records []consent.Record,
) (consent.View, error) {
	if len(subjects) == 1 {
		v, r, err := c.Look(ctx, t, subjects[0])
		records[0] = r
		return v, err
	}
	for {
		if v, here := HeldAll(c, t, subjects, records); here {
			return v, nil
		}
		// The cache may not keep the requested records, so HeldAll might never find them.
		if v, isExact, err := requestAll(ctx, c, t, subjects, records); isExact || err != nil {
			return v, err
		}
	}
}

// requestAll is LookAll for records that the cache lacks, or false if they aren't of one state.
func requestAll(
	ctx context.Context, c Cache, t *consent.Tenant, subjects []string, records []consent.Record,
) (first consent.View, isExact bool, err error) {
	type found struct {
		view   consent.View
		record consent.Record
		err    error
	}
	all := make([]found, len(subjects))
	var reads sync.WaitGroup
	for i, subject := range subjects {
		reads.Go(func() {
			f := &all[i]
			f.view, f.record, f.err = c.Look(ctx, t, subject)
		})
	}
	reads.Wait()
	for i := range all {
		switch v := all[i].view; {
		case all[i].err != nil:
			return consent.View{}, false, all[i].err
		case v.Tenants[t.Name] != t:
			return v, true, nil
		case i == 0 || v.Revision.Index < first.Revision.Index:
			first = v
		}
		records[i] = all[i].record
	}
	return first, LastChange(records[:len(subjects)]) <= first.Revision.Index, nil
}
