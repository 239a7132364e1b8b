package checkcmd

import (
	"slices"
	"strings"

	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/table"
)

// watchPeople holds the ids of each person in a list with alias columns, by personKey. A recheck
// covers only some subjects, so the rows of a person must be merged beforehand.
type watchPeople map[string]*watchPerson

type watchPerson struct {
	ids      []string // the subjects and aliases of all rows
	unusable bool     // one of the rows is invalid, or the aliases are too many to check

	file string // of the first row
	line int
}

// personKey returns the same key for all spellings of an id.
func personKey(subject string) string {
	key, _ := subjectid.Normalize(subjectid.Restored(subject), false)
	return key
}

func (all watchPeople) add(row *table.Row) {
	key := personKey(row.Subject)
	p := all[key]
	if p == nil {
		p = &watchPerson{file: row.File, line: row.Line}
		all[strings.Clone(key)] = p
	}

	if row.Err != nil {
		p.unusable = true
		return
	}

	// Clone the ids, so that they don't pin their input lines.
	p.ids = append(p.ids, strings.Clone(row.Subject))
	for _, id := range row.AlsoKnownAs {
		p.ids = append(p.ids, strings.Clone(id))
	}
}

// finish removes the repeated ids after the last row. It reports each person with too many aliases,
// and makes them unusable.
func (all watchPeople) finish(unusable *unusableRows) {
	for key, p := range all {
		slices.Sort(p.ids)
		p.ids = slices.Compact(p.ids)

		if aliases := len(p.ids) - 1; aliases > checkcore.MaxPersonAliases {
			p.unusable = true
			unusable.addShared(p.file, p.line, key)
		}
	}
}

// isUnusable reports whether a subject must get no answer, because an opt-out could be missed.
func (all watchPeople) isUnusable(subject string) bool {
	if all == nil {
		return false
	}
	p := all[personKey(subject)]
	return p != nil && p.unusable
}

// aliasesOf returns the distinct other ids of a subject's person.
func (all watchPeople) aliasesOf(subject string) []string {
	ids := slices.Clone(all[personKey(subject)].ids)
	return slices.DeleteFunc(ids, func(id string) bool { return id == subject })
}
