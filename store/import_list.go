package store

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
)

// Imports returns up to limit imports of a tenant, from the number newest down. It counts up to
// most subjects of each.
func (s *Store) Imports(
	tenant string, newest uint64, limit, most int,
) (imports []consent.ListedImport, err error) {
	err = s.withState(func(st *state) error {
		pinned := st.ledger.db.NewSnapshot()
		defer pinned.Close() //nolint:errcheck // closing a snapshot never fails
		iter, err := pinned.NewIter(&pebble.IterOptions{
			LowerBound: []byte{prefixImport}, UpperBound: prefixEnd(importKey(newest)),
		})
		if err != nil {
			return err
		}
		for ok := iter.Last(); ok && len(imports) < limit && err == nil; ok = iter.Prev() {
			var i *importState
			if i, err = decodeImport(iter.Key(), iter.Value()); err == nil && i.tenant == tenant {
				listed := consent.ListedImport{
					Number: binary.BigEndian.Uint64(iter.Key()[1:]), UndoneAt: i.undone, Caller: i.caller,
				}
				err = describeImport(pinned, &listed, most)
				imports = append(imports, listed)
			}
		}
		return closeIter(iter, err)
	})
	return imports, err
}

// importedPrefix returns the common prefix of the keys under which an import has its events.
func importedPrefix(number uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{prefixImported}, number)
}

// describeImport counts up to most subjects of an import, and reads its caller from its first
// event.
func describeImport(from pebble.Reader, i *consent.ListedImport, most int) error {
	prefix, last := importedPrefix(i.Number), Key{}
	return scanPrefix(from, prefix, func(key, _ []byte) error {
		if i.Subjects == 0 {
			value, err := get(from, append([]byte{prefixEvent}, key[len(prefix):]...))
			if err != nil {
				return err
			}
			_, _, header := readEventHeader(value)
			i.Caller = string(header.caller)
		}
		if subject := decodeKey(key[len(prefix):]); subject != last {
			i.Subjects, last = i.Subjects+1, subject
		}
		if i.Subjects == most {
			return errStop
		}
		return nil
	})
}

// PreviewUndo returns how an undo at a time would change the served records of some subjects, and
// of the ids that are linked with them. It writes nothing.
func (s *Store) PreviewUndo(
	c ImportCommand, stamp consent.Time,
) (map[Key]consent.RecordChange, error) {
	e, _, err := s.beginPreview(stamp)
	if err != nil {
		return nil, err
	}
	defer e.endPreview()
	subjects := map[Key]bool{}
	for _, key := range c.Subjects {
		subjects[key] = true
		if links := e.subject(key).links; links != nil {
			for _, other := range links.others { // the import may have opt-outs that they share
				subjects[other.key] = true
			}
		}
	}
	c.Subjects = slices.Collect(maps.Keys(subjects))
	if refused := e.applyImport(&c).Err; refused != nil {
		return nil, refused
	}
	return e.previewedRecords(), e.err
}

// ImportedSubject is a subject with events of an import.
type ImportedSubject struct {
	Key Key
	Row uint64 // the last of the import's rows with the subject
}

// ImportedSubjects returns up to limit subjects with events that an import recorded first. They are
// in key order and follow after. There are no more of them if it returns fewer. It returns
// consent.ErrUnknownImport if the tenant has no import of that number.
func (s *Store) ImportedSubjects(
	tenant string, number uint64, after *Key, limit int,
) (subjects []ImportedSubject, err error) {
	err = s.withState(func(st *state) error {
		i, err := readImport(st.ledger.db, number)
		if err != nil || i == nil || i.tenant != tenant {
			return cmp.Or(err, consent.ErrUnknownImport)
		}
		subjects, err = importedSubjects(st.ledger.db, number, after, limit)
		return err
	})
	return subjects, err
}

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
