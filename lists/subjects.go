package lists

import (
	"cmp"
	"errors"
	"fmt"
	"hash/maphash"
	"iter"
	"maps"
	"slices"

	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/table"
	"github.com/consentd/consentd/internal/table/colname"
	"github.com/consentd/consentd/internal/table/rowerr"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// newSubjectReader returns a reader for a list's id column.
func (f *file) newSubjectReader(o *Options, c column) table.IDColumn {
	r := f.NewIDColumn(c)
	r.IsAlone = f.ownColumns() == 1
	r.ForEmail, r.ForPhones = o.channel() == "email", isPhoneChannel(o.channel())

	// The vocabulary also splits compounds, and knows the names of postal addresses.
	name := words().parse(r.Name)
	r.IsPhone = name.has(phoneWords)
	r.IsContact = name.has(phoneWords|emailWord|mailWord) || roleOfName(r.Name) == roleAddress
	return r
}

func isPhoneChannel(channel string) bool { return event.KindByName(channel).ReachesPhones() }

// subjectLayout reads only the ids of a file.
type subjectLayout struct{ subjects table.IDColumn }

func newSubjectLayout(o *Options, f *file) (*subjectLayout, error) {
	subject, err := findListedSubject(o, f)
	if err != nil {
		return nil, err
	}
	l := &subjectLayout{subjects: f.NewIDColumn(subject)}
	return l, f.SetIDs(&l.subjects)
}

// findListedSubject returns the id column. It reads the rows only if the names are ambiguous.
func findListedSubject(o *Options, f *file) (column, error) {
	holdsAddresses := func(name string) bool { return roleOfName(name) == roleAddress }
	if first := slices.IndexFunc(f.Header, holdsAddresses); o.Column == "" && first >= 0 &&
		!slices.ContainsFunc(f.Header[first+1:], holdsAddresses) {
		return column(first), nil
	}
	if o.Column != "" || len(f.Header) == 1 {
		return findSubjectColumn(o, f.Header)
	}

	s, err := f.inferSchema(o, nil)
	if err != nil {
		return noColumn, err
	}
	return s.findSubject(o, f.Header)
}

func (l *subjectLayout) read(row *Row, cells []string) {
	row.Subject, row.Err = l.subjects.ReadID(cells)
}

// findSubject returns the id column: Options.Column, the standard address column of the product
// that exported the list, or the only candidate.
func (s *inferredSchema) findSubject(o *Options, header []string) (column, error) {
	if o.Column != "" {
		return table.RequireColumn(header, o.Column)
	}

	channel := o.channel()
	if isPhoneChannel(channel) {
		found, err := s.uniqueColumn(header, rolePhone)
		if found != noColumn || err != nil {
			return found, err
		}
		if named := s.columnsWithRole(rolePhone); s.profile.rows == 0 && len(named) == 1 {
			return column(named[0]), nil
		}
	}

	if own := s.toolAddressColumn(header); own != noColumn {
		return own, nil
	}
	found, err := s.uniqueColumn(header, roleAddress)
	if found != noColumn || err != nil {
		return found, err
	}

	// No column contains addresses. For an email list, fall back to the column with an email name,
	// so that each row reports its own error.
	if channel == "email" && s.profile.rows > 0 {
		if named := s.columnsWithRole(roleAddress); len(named) == 1 {
			return column(named[0]), nil
		}
		return noColumn, rowerr.Needs(OptionColumn, rowerr.NoSubject,
			"no email column found among %s", rowerr.QuoteAll(header))
	}

	found, err = findSubjectColumn(o, header)
	if err != nil && isPhoneChannel(channel) {
		if phone := s.solePhoneColumn(header); phone != noColumn {
			return phone, nil
		}
	}
	return found, err
}

// toolAddressColumn returns the standard address column of the product that exported the list, such
// as Mailchimp, or noColumn.
func (s *inferredSchema) toolAddressColumn(header []string) column {
	own := table.IndexesOf(header, s.tool.Address, colname.Fold)
	if s.tool.Name == "Mailchimp" {
		// Mailchimp users can rename the address column, so use the first column with that role.
		// Custom address fields come after it.
		named := s.columnsWithRole(roleAddress)
		own = named[:min(1, len(named))]
	}

	if len(own) != 1 {
		return noColumn
	}
	return column(own[0])
}

// solePhoneColumn returns the only column with phone numbers, or noColumn. It rejects a column
// whose name has unrecognized words, unless the name also has a phone keyword.
func (s *inferredSchema) solePhoneColumn(header []string) column {
	phones := s.phoneColumns(header)
	if len(phones) != 1 {
		return noColumn
	}
	if c := &s.profile.columns[phones[0]]; c.isPhoneName || c.name.unknown == 0 {
		return phones[0]
	}
	return noColumn
}

// phoneColumns returns the columns that contain the person's phone numbers.
func (s *inferredSchema) phoneColumns(header []string) (found []column) {
	for i := range s.profile.columns {
		if s.profile.columns[i].holdsPhones() && !namesOtherPerson(header[i]) {
			found = append(found, column(i))
		}
	}
	return found
}

func (s *inferredSchema) columnsWithRole(role columnRole) (found []int) {
	for i, other := range s.roles {
		if other == role {
			found = append(found, i)
		}
	}
	return found
}

// uniqueColumn returns the only column with email addresses or phone numbers, as selected by role,
// or an error if there are several. A column that wasn't classified as role also counts if most
// rows have an address in it, unless its name refers to another person or it duplicates an earlier
// column.
func (s *inferredSchema) uniqueColumn(header []string, role columnRole) (column, error) {
	found := noColumn
	var names []string
	for i, name := range header {
		if s.mayHoldSubjects(i, name, role) {
			found = column(i)
			names = append(names, name)
		}
	}

	if len(names) <= 1 {
		return found, nil
	}
	return noColumn, rowerr.NeedsColumn(names,
		"ambiguous id column: the candidates are "+rowerr.QuoteAll(names))
}

// mayHoldSubjects reports whether uniqueColumn should consider column i.
func (s *inferredSchema) mayHoldSubjects(i int, name string, role columnRole) bool {
	c := &s.profile.columns[i]
	switch {
	case role == rolePhone:
		return s.roles[i] == rolePhone && c.phones > 0
	case c.repeated >= c.addresses:
		// The column contains no addresses, or only duplicates from an earlier column.
		return false
	case s.roles[i] == roleAddress:
		return true
	case 2*c.addresses <= s.profile.rows, namesOtherPerson(name), c.isMapped:
		return false
	}

	// A column with a consent name, such as "Newsletter", qualifies only if all its values are
	// addresses.
	return s.roles[i] <= rolePhone || (s.roles[i] == roleConsent && c.addresses == c.filled)
}

// namesOtherPerson reports whether a column's name identifies somebody other than the person.
func namesOtherPerson(name string) bool { return words().parse(name).has(ownerWord) }

// SubjectGroups holds the combined events of each person who appears in several rows. For example,
// a contact may be in both the subscribed and the unsubscribed export, and checking only the first
// row would miss the withdrawal.
type SubjectGroups struct {
	subjects map[string]*subjectGroup
}

// subjectGroup holds one person's events from all rows.
type subjectGroup struct {
	first  uint64 // number of the person's first row; reset to 0 once that row is merged
	events []*consentv1.Event
	err    error
}

// ErrTooManyEvents is returned by SubjectGroups.Events for a person with over 5,000 events.
// That is the server's limit for one write, so no call could evaluate them.
var ErrTooManyEvents = fmt.Errorf("too many events for this id (over %d): import the list first",
	checkcore.MaxWriteEvents)

// add appends the events of one of the person's later rows. A group with an error keeps no events,
// so that a shared id such as "guest" doesn't hold the whole list in memory.
func (g *subjectGroup) add(row *Row, events []*consentv1.Event) {
	if g.err != nil {
		return
	}

	g.events = append(g.events, events...)
	g.err = row.groupError()
	if g.err == nil && len(g.events) > checkcore.MaxWriteEvents {
		g.err = ErrTooManyEvents
	}
	if g.err != nil {
		g.events = nil
	}
}

// GroupBySubject merges the rows of each person, and rewinds the reader.
//
// It makes one pass, and retains only the events from each person's second and later rows.
// SubjectGroups.Events adds the first row's events, so call it for every row, in the order in which
// Next returns them.
func (r *Reader) GroupBySubject() (*SubjectGroups, error) {
	g := &SubjectGroups{subjects: map[string]*subjectGroup{}}
	first := map[uint64]uint64{} // first row number by id hash
	unmarked := r.options.Unmarked
	r.options.Unmarked = true // disable Row.Duplicate: the loop below finds duplicates itself
	defer func() { r.options.Unmarked = unmarked }()
	return g, r.eachRow(func(row Row) {
		for subject, events := range row.eventsBySubject() {
			key := maphash.String(r.seed, subject)
			number, isRepeated := first[key]
			if !isRepeated {
				first[key] = row.Number
				continue
			}
			group := g.subjects[subject]
			if group == nil {
				group = &subjectGroup{first: number}
				g.subjects[subject] = group
			}
			group.add(&row, events)
		}
	})
}

// eventsBySubject yields each normalized id in a row with its events. The row's own id is included
// even if it has no events. An iterator keeps the map of a usual row off the heap.
func (r *Row) eventsBySubject() iter.Seq2[string, []*consentv1.Event] {
	return func(yield func(string, []*consentv1.Event) bool) {
		if r.Subject == "" {
			return
		}

		events := map[string][]*consentv1.Event{normalizeSubject(r.Subject): nil}
		for _, event := range r.Events {
			subject := normalizeSubject(event.GetSubject())
			events[subject] = append(events[subject], event)
		}
		maps.All(events)(yield)
	}
}

// addFirst adds a row's events to the group of each person who first appears in that row.
func (g *SubjectGroups) addFirst(row Row) {
	if len(g.subjects) == 0 {
		return
	}
	for subject, events := range row.eventsBySubject() {
		group := g.subjects[subject]
		if group == nil || group.first != row.Number {
			continue
		}
		group.first = 0
		group.events = slices.Concat(events, group.events)
		group.err = cmp.Or(row.groupError(), group.err)
	}
}

// undecided returns the row's error if the row can't be trusted to decide whether its person may be
// contacted, or nil.
func (r *Row) undecided() error {
	if r.Undecided {
		return r.LeftOut
	}
	return r.Err
}

// groupError returns the row's error, worded for the same person's other rows.
func (r *Row) groupError() error {
	err := r.undecided()
	if err == nil {
		return nil
	}
	return fmt.Errorf("another row of the same person (line %d of %s) is invalid: %w",
		r.Line, r.File, err)
}

// eventsOf returns the row's events for subject.
func (r *Row) eventsOf(subject string) []*consentv1.Event {
	return slices.DeleteFunc(slices.Clone(r.Events), func(event *consentv1.Event) bool {
		return normalizeSubject(event.GetSubject()) != subject
	})
}

// Events returns the person's events from all rows, in row order. It returns an error if any of the
// person's rows is invalid, because that row may contain a withdrawal, and ErrTooManyEvents if the
// events weren't kept.
func (g *SubjectGroups) Events(row Row) ([]*consentv1.Event, error) {
	g.addFirst(row)
	if err := row.undecided(); err != nil {
		return nil, err
	}
	subject := normalizeSubject(row.Subject)
	group := g.subjects[subject]
	switch {
	case group == nil:
		return row.eventsOf(subject), nil
	case group.first != 0 && group.err == nil:
		return nil, errMissingFirst
	}
	return group.events, group.err
}

// eachRow calls visit for each row, and then rewinds the reader.
func (r *Reader) eachRow(visit func(Row)) error {
	if err := r.Reset(); err != nil {
		return err
	}
	err := table.Each(r.Next, func(row Row) bool {
		visit(row)
		return true
	})
	if err != nil {
		return err
	}
	return r.Reset()
}

// errMissingFirst is returned if Events hasn't been called for the person's first row.
var errMissingFirst = errors.New(
	"rows are out of order: call Events for every row, in the order that Next returns them")
