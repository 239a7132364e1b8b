package store

import (
	"encoding/binary"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
)

// Imports returns up to limit of a tenant's imports in descending order, starting at import number
// newest. Subject counts are capped at maxSubjects.
func (s *Store) Imports(
	tenant string, newest uint64, limit, maxSubjects int,
) (imports []backend.ListedImport, err error) {
	err = s.withState(func(st *state) error {
		pinned := st.ledger.db.NewSnapshot()
		defer pinned.Close() //nolint:errcheck // closing a snapshot never fails

		imports, err = listImports(pinned, tenant, newest, limit, maxSubjects)
		return err
	})
	return imports, err
}

// listImports implements Imports on a ledger snapshot.
func listImports(
	from pebble.Reader, tenant string, newest uint64, limit, maxSubjects int,
) (imports []backend.ListedImport, err error) {
	iter, err := from.NewIter(&pebble.IterOptions{
		LowerBound: []byte{prefixImport},
		UpperBound: prefixEnd(importKey(newest)),
	})
	if err != nil {
		return nil, err
	}
	defer func() { err = closeIter(iter, err) }()

	for ok := iter.Last(); ok && len(imports) < limit; ok = iter.Prev() {
		stored, err := decodeImport(iter.Key(), iter.Value())
		if err != nil {
			return imports, err
		}
		if stored.tenant != tenant {
			continue
		}

		imports = append(imports, backend.ListedImport{
			Number:   binary.BigEndian.Uint64(iter.Key()[1:]),
			UndoneAt: stored.undoneAt,
			Caller:   stored.caller,
		})
		if err := describeImport(from, &imports[len(imports)-1], maxSubjects); err != nil {
			return imports, err
		}
	}
	return imports, nil
}

// importedPrefix returns the key prefix of an import's event index.
func importedPrefix(number uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{prefixImported}, number)
}

// describeImport counts up to maxSubjects subjects of an import, and reads its caller from its
// first event.
func describeImport(from pebble.Reader, listed *backend.ListedImport, maxSubjects int) error {
	prefix := importedPrefix(listed.Number)
	var previous Key
	return scanPrefix(from, prefix, func(key, _ []byte) error {
		// The remainder is an event key without its type byte, so it starts with the subject.
		rest := key[len(prefix):]
		if listed.Subjects == 0 {
			value, err := get(from, append([]byte{prefixEvent}, rest...))
			if err != nil {
				return err
			}
			_, _, header := readEventHeader(value)
			listed.Caller = string(header.caller)
		}

		// The keys of a subject's events are adjacent.
		if subject := decodeKey(rest); subject != previous {
			listed.Subjects++
			previous = subject
		}
		if listed.Subjects == maxSubjects {
			return errStop
		}
		return nil
	})
}

// ImportedSubject is a subject for which an import recorded events.
type ImportedSubject struct {
	Key Key
	Row uint64 // the subject's last row in the import
}

// ImportedSubjects returns up to limit subjects that have events first recorded by the given
// import, in key order, starting after the given key. A short page is the last. It returns
// consent.ErrUnknownImport if the tenant has no such import.
func (s *Store) ImportedSubjects(
	tenant string, number uint64, after *Key, limit int,
) (subjects []ImportedSubject, err error) {
	err = s.withState(func(st *state) error {
		stored, err := readImport(st.ledger.db, number)
		if err != nil {
			return err
		}
		if stored == nil || stored.tenant != tenant {
			return consent.ErrUnknownImport
		}

		subjects, err = importedSubjects(st.ledger.db, number, after, limit)
		return err
	})
	return subjects, err
}

// importedSubjects implements ImportedSubjects, without the tenant check.
func importedSubjects(
	from pebble.Reader, number uint64, after *Key, limit int,
) (subjects []ImportedSubject, err error) {
	prefix := importedPrefix(number)
	lower := prefix
	if after != nil {
		lower = prefixEnd(appendKey(slices.Clone(prefix), *after))
	}

	err = scan(from, lower, prefixEnd(prefix), func(key, value []byte) error {
		row, _ := binary.Uvarint(value)
		subject := ImportedSubject{decodeKey(key[len(prefix):]), row}

		// A further event of the previous subject only updates its row number. It adds no result,
		// so handle it before checking the limit.
		if last := len(subjects) - 1; last >= 0 && subjects[last].Key == subject.Key {
			subjects[last].Row = max(subjects[last].Row, row)
			return nil
		}

		if len(subjects) == limit {
			return errStop
		}
		subjects = append(subjects, subject)
		return nil
	})
	return subjects, err
}

// IsImported reports whether a subject is among the ImportedSubjects of an import.
func (s *Store) IsImported(number uint64, subject Key) (found bool, err error) {
	prefix := appendKey(importedPrefix(number), subject)
	err = s.withState(func(st *state) error {
		return scanPrefix(st.ledger.db, prefix, func(_, _ []byte) error {
			found = true
			return errStop
		})
	})
	return found, err
}
