package listaudit

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/lists"
)

var errOtherRow = errors.New(
	"another row of this person is invalid, so an opt-out could be missed")

// SharedIDs remembers the ids that have too many aliases or events. Each of them fails thousands of
// rows, of which only the first is worth a message. The zero value is ready to use.
type SharedIDs struct{ isSeen map[string]bool }

// IsRepeat notes a rejected row, and reports whether an earlier row had the same shared id.
func (s *SharedIDs) IsRepeat(subject string, rejected error) bool {
	if !errors.Is(rejected, checkcore.ErrTooManyAliases) &&
		!errors.Is(rejected, lists.ErrTooManyEvents) {
		return false
	}
	if s.isSeen == nil {
		s.isSeen = map[string]bool{}
	}

	key := personKey(subject)
	isRepeat := s.isSeen[key]
	s.isSeen[key] = true
	return isRepeat
}

// person holds the aliases from all rows of one subject. An opt-out under any of them applies
// to each of these rows.
type person struct {
	ids      []string
	unusable bool // one of the person's rows is invalid, so an alias may be missing

	mutex    sync.Mutex
	decisive []string // cached result of decisiveIDs
}

// personIndex holds the subjects that have aliases or invalid rows, keyed by personKey.
type personIndex map[string]*person

func personKey(subject string) string {
	subject = subjectid.Restored(subject)
	form, _ := subjectid.Normalize(subject, false)
	return cmp.Or(form, subject)
}

// readPeople reads the whole list to collect each person's aliases, then resets it.
func readPeople(list *lists.Reader) (personIndex, error) {
	if err := list.Reset(); err != nil {
		return nil, err
	}

	all := personIndex{}
	for {
		row, err := list.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		all.add(&row)
	}

	for _, p := range all {
		slices.Sort(p.ids)
		p.ids = slices.Compact(p.ids)
	}
	return all, list.Reset()
}

func (all personIndex) add(row *lists.Row) {
	if row.Subject == "" || (len(row.AlsoKnownAs) == 0 && row.Err == nil) {
		return
	}

	key := personKey(row.Subject)
	p := all[key]
	if p == nil {
		p = &person{}
		all[strings.Clone(key)] = p
	}

	p.unusable = p.unusable || row.Err != nil
	for _, id := range row.AlsoKnownAs {
		if len(p.ids) == 0 || p.ids[len(p.ids)-1] != id {
			p.ids = append(p.ids, strings.Clone(id)) // don't retain the whole line
		}
	}
}

// setAliases sets the aliases to send with a row's checks, or rejects the row.
func (a *Auditor) setAliases(ctx context.Context, row *Row) (err error) {
	row.aliases = row.AlsoKnownAs
	if a.people == nil || row.Rejected != nil {
		return nil //nolint:nilerr // the row is reported as rejected
	}

	switch p := a.people[personKey(row.Subject)]; {
	case p == nil:
	case p.unusable:
		row.Rejected = errOtherRow
	case len(p.ids) > checkcore.MaxPersonAliases:
		row.Rejected = checkcore.ErrTooManyAliases
	case len(p.ids) <= maxAliases:
		row.aliases = p.ids
	default:
		row.aliases, err = a.decisiveIDs(ctx, *row, p)
	}
	return err
}

// decisiveIDs picks the aliases to send for a person with more than maxAliases of them. It checks
// the aliases in batches, and returns the first batch that causes a denial, or else the last batch.
func (a *Auditor) decisiveIDs(ctx context.Context, row Row, p *person) ([]string, error) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if p.decisive != nil {
		return p.decisive, nil
	}

	for row.aliases = range slices.Chunk(p.ids, maxAliases) {
		explanations, err := a.explainOnce(ctx, []*Row{&row})
		if err != nil {
			return nil, err
		}
		if row.Answer = explanations[0]; !row.IsAllowed() {
			break
		}
	}
	p.decisive = row.aliases
	return p.decisive, nil
}
