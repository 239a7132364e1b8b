package lists

import (
	"cmp"
	"errors"
	"fmt"
	"hash/maphash"
	"iter"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/lists/internal/dialplan"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

var errSeveralSubjects = rowError(reasonSeveralSubjects,
	"the row has several ids, but a consent belongs to one person: use one row per person")

var errNoAddress = rowError(reasonUnusableSubject, "the row holds no e-mail address")

// subjectReader parses the ids in a column.
type subjectReader struct {
	column
	channel string
	country string
	// columnGiven is set if the caller specified the id column, in which case opaque ids are kept
	// as is.
	columnGiven bool
	// isPhone is set if the column's name identifies phone numbers.
	isPhone bool
	// isLiteral is Options.LiteralAliases, in an alias column.
	isLiteral bool
	// plan is the dial plan of the country, in an alias column. It may be nil.
	plan *dialplan.Plan

	name      string // the column name; "" if the file has no header
	isAlone   bool   // the file has no other column, so a separator may have been missed
	isContact bool   // the name indicates email addresses or phone numbers
	hasHashes bool   // a hash was seen in an email or phone column

	hasSplitNumber bool // an alias such as 12,345 was also read as a list

	aliases []subjectReader // readers for the alias columns
}

// newSubjectReader returns a reader for a column with ids.
func (f *file) newSubjectReader(o *Options, c column) subjectReader {
	r := subjectReader{column: c, country: o.Country, columnGiven: o.Column != ""}
	if !o.SubjectsOnly {
		r.channel = o.channel()
	}
	r.isAlone = f.ownColumns() == 1
	if f.noHeader {
		return r
	}

	name := words().parse(f.header[c])
	r.name = strings.TrimSpace(f.header[c])
	r.isPhone = name.has(phoneWords)
	r.isContact = name.has(phoneWords|emailWord|mailWord) || roleOfName(r.name) == roleAddress
	return r
}

// read returns the ids in the row's id cell, which may hold several. The result has at least one
// element, even on error. It may alias cells, so callers must not modify it. All commands parse
// their id columns with this function.
func (s *subjectReader) read(cells []string) ([]string, error) {
	return s.readCell(s.wholeCell(cells))
}

// readCell is like read for the cell whole[0].
func (s *subjectReader) readCell(whole []string) ([]string, error) {
	cell := whole[0]
	text := strings.TrimSpace(cell)
	if isPlainAddress(text) {
		return whole, checkSubject(cell)
	}

	if strings.Contains(cell, "@") {
		if hasControlSeparator(text) {
			return whole, damagedID(cell, problemJoined)
		}
		if slices.ContainsFunc(addressCandidates(cell), isGarbled) {
			return whole, cmp.Or(checkSubject(cell), damagedID(cell, problemGarbled))
		}

		// In a column that the caller specified, keep an id such as "okta|anna@example.org" intact.
		found := findAddresses(cell)
		if len(found) > 0 && (!s.columnGiven || !isOpaqueID(cell, found)) {
			found = append(found, joinSplitAddress(cell)...)
			byLength := func(a, b string) int { return len(a) - len(b) }
			return found, checkSubject(slices.MaxFunc(found, byLength))
		}
	}
	return s.readWithoutAddress(whole)
}

// wholeCell returns the id cell as a one-element slice, without allocating.
func (s *subjectReader) wholeCell(cells []string) []string {
	return slices.Clip(cells[s.column : s.column+1])
}

// readWithoutAddress handles an id cell that holds phone numbers or an opaque id.
func (s *subjectReader) readWithoutAddress(whole []string) ([]string, error) {
	cell := whole[0]
	if err := checkSubject(cell); err != nil {
		return whole, err
	}

	text := strings.TrimSpace(cell)
	isHashed := s.isContact && isHash(text)
	s.hasHashes = s.hasHashes || isHashed

	needsAddress := s.channel == "email" && !s.columnGiven
	switch {
	case needsAddress && isHashed:
		return whole, errHashedAddress
	case needsAddress:
		return whole, errNoAddress
	case isPhoneChannel(s.channel) && s.isPhone:
		found, err := findPhones(cell, s.country)
		if len(found) > 0 {
			return found, err
		}

		// If the caller chose the column, also accept ids such as C-1001 among the phone numbers.
		isID := len(strings.Fields(cell)) == 1 && strings.ContainsFunc(cell, unicode.IsDigit) &&
			!hasPhoneDigits(text)
		if !s.columnGiven || !isID {
			return whole, err
		}
	}
	return whole, s.checkID(cell)
}

// isOpaqueID reports whether the address in a cell is only part of a larger id, such as
// "okta|anna@example.org". That is the case if the surrounding text is neither a name nor a label.
func isOpaqueID(cell string, found []string) bool {
	cell = strings.TrimSpace(strings.Map(cleanRune, cell))
	before, after, isWhole := strings.Cut(cell, found[0])
	mayHaveName := strings.ContainsFunc(cell, unicode.IsSpace) || strings.ContainsAny(cell, "<(")
	if !isWhole || len(found) > 1 || mayHaveName {
		return false
	}

	switch foldName(before) {
	case "mailto":
		return false
	case "", "smtp", "mail", "email":
		return foldName(after) != ""
	}
	return true
}

// joinSplitAddress reconstructs an address that may have been split by a stray space. For example,
// "anna vogt@example.org" may mean annavogt@example.org.
func joinSplitAddress(cell string) []string {
	parts := strings.Fields(cell)
	if len(parts) != 2 {
		return nil
	}

	mayBeginAddress := !strings.Contains(parts[0], "@") && strings.ToLower(parts[0]) == parts[0]
	if !mayBeginAddress || !isPlainAddress(parts[0]+parts[1]) {
		return nil
	}
	return []string{parts[0] + parts[1]}
}

func isPhoneChannel(channel string) bool {
	return slices.Contains([]string{"phone", "autocall", "sms", "messenger", "whatsapp", "fax",
		"call", "calls"}, channel)
}

// isPlainAddress reports whether a text is a single e-mail address that consists only of letters,
// digits and the characters ._%+-@.
func isPlainAddress(text string) bool {
	name, host, _ := strings.Cut(text, "@")
	if name == "" || !isQualified(host) || !isAlphanumeric(name[0]) ||
		!isAlphanumeric(host[len(host)-1]) {
		return false
	}
	for i := range len(text) {
		if !isAddressByte[text[i]] && i != len(name) {
			return false
		}
	}
	return true
}

// isAddressByte is a lookup table of the bytes allowed in a plain address, excluding @. It is
// faster than range checks, which cause branch mispredictions on mixed letters and digits.
var isAddressByte = alphanumericsAnd("._%+-")

// alphanumericsAnd returns a lookup table for ASCII letters, digits and the given extra bytes.
func alphanumericsAnd(further string) (table [256]bool) {
	for c := range table {
		table[c] = isAlphanumeric(byte(c)) || strings.IndexByte(further, byte(c)) >= 0
	}
	return table
}

func isAlphanumeric(c byte) bool {
	return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9')
}

// subjectLayout reads only the ids of a file.
type subjectLayout struct{ subjects subjectReader }

func newSubjectLayout(o *Options, f *file) (*subjectLayout, error) {
	subject, err := findListedSubject(o, f)
	if err != nil {
		return nil, err
	}
	return &subjectLayout{subjects: f.newSubjectReader(o, subject)}, nil
}

// findListedSubject returns the id column. It reads the rows only if the names are ambiguous.
func findListedSubject(o *Options, f *file) (column, error) {
	holdsAddresses := func(name string) bool { return roleOfName(name) == roleAddress }
	if first := slices.IndexFunc(f.header, holdsAddresses); o.Column == "" && first >= 0 &&
		!slices.ContainsFunc(f.header[first+1:], holdsAddresses) {
		return column(first), nil
	}
	if o.Column != "" || len(f.header) == 1 {
		return findSubjectColumn(o, f.header)
	}
	s, err := f.inferSchema(o, nil)
	if err != nil {
		return noColumn, err
	}
	return s.findSubject(o, f.header)
}

func (l *subjectLayout) read(row *Row, cells []string) {
	found, err := l.subjects.read(cells)
	row.Subject, row.Err = found[0], err
	if err == nil && len(found) > 1 {
		row.Err = errSeveralSubjects
	}
	row.InvalidSubject = row.Err != nil
}

// findSubject returns the id column: Options.Column, the standard address column of the product
// that exported the list, or the only candidate.
func (s *inferredSchema) findSubject(o *Options, header []string) (column, error) {
	if o.Column != "" {
		return requireColumn(header, o.Column)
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
		return noColumn, optionError(OptionColumn, reasonNoSubject,
			"no email column found among %s", quoteNames(header))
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
	own := indexesOf(header, s.tool.Address, foldName)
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
	return noColumn, &RowError{
		reason:  reasonSeveralSubjects,
		missing: OptionColumn,
		columns: names,
		message: fmt.Sprintf("ambiguous id column: the candidates are %s", quoteNames(names)),
	}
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
	err := each(r.Next, func(row Row) bool {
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
