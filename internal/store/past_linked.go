package store

import (
	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/store/internal/linkgraph"
)

// LinkedRecords returns, for each id currently linked to a subject, the merged record from which
// its checks are answered. It reads one consistent snapshot from disk, and returns the same errors
// as OwnRecord.
func (s *Store) LinkedRecords(
	t *policy.Tenant, key Key,
) (records map[Key]rules.Record, err error) {
	records = map[Key]rules.Record{}
	err = s.withSnapshot(t, func(_ *state, pinned *pebble.Snapshot) error {
		_, served, err := readRecords(pinned, key)
		if err != nil || !served.HasLinks() {
			return err
		}
		links, err := readLinks(pinned, key)
		if err != nil {
			return err
		}

		for _, other := range membersOf(links.others) {
			if _, records[other], err = readRecords(pinned, other); err != nil {
				return err
			}
		}
		return nil
	})
	return records, err
}

// LinkedKeys returns the ids that share blocking events with a subject, including formerly linked
// ids. It reads from disk.
func (s *Store) LinkedKeys(key Key) (keys []Key, err error) {
	err = s.withState(func(st *state) error {
		links, _, err := findLinks(st.ledger.db, key)
		for _, other := range links.others {
			keys = append(keys, other.Key)
		}
		return err
	})
	return keys, err
}

// PastLinkedRecords is like LinkedRecords, but as of a past time. It includes events that had
// occurred by then but were recorded later: see backend.PastRecord. The tenant must come from
// PastTenant for the same time.
func (s *Store) PastLinkedRecords(
	t *policy.Tenant, key Key, at consent.Time,
) (records map[Key]rules.Record, err error) {
	records = map[Key]rules.Record{}
	err = s.withSnapshot(t, func(st *state, pinned *pebble.Snapshot) error {
		today := pastReader{
			from:       pinned,
			tenant:     t,
			at:         at,
			hindsight:  true,
			pseudonyms: st.pseudonyms,
			subjects:   map[Key]*pastSubject{},
		}
		links := linkgraph.New(&today).AppendLinks(nil, key)

		for _, other := range membersOf(links) {
			person, err := today.person(other)
			if err != nil {
				return err
			}
			records[other] = person.Served
		}
		return today.err
	})
	return records, err
}
