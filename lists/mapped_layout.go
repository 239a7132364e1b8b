package lists

import (
	"cmp"
	"fmt"
	"slices"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// mappedLayout reads CSV by the caller's mapping.
type mappedLayout struct {
	options         *Options
	subjects        subjectReader
	fields          []mappedField
	consent         *consentColumns     // the columns that aren't mapped
	defaultsToGrant bool                // a row without any event is a consent
	allRows         consentv1.EventKind // 0 if there is none
}

// mappedField is a field with its column.
type mappedField struct {
	field
	column
	times *timeColumn
}

var (
	errNothingToRecord = rowError(reasonNothing, "the row says nothing that could be recorded")
	errTooLong         = rowError(reasonUnusableValue, "longer than the contract allows")
	errFactsTime       = optionError(OptionAt, reasonNoTime, "nothing says since when the facts "+
		"hold: map facts_at to a column, and fill it")
	errGrantTime = optionError(OptionAt, reasonNoTime,
		"the consent has no time: map granted_at to a column, and fill it")
)

func newMappedLayout(o *Options, f *file) (*mappedLayout, error) {
	f.addPartitions()

	l := &mappedLayout{options: o, allRows: f.allRows()}
	hasEvents, hasFacts := false, false
	var mapped []column
	uses := map[column]string{}
	for _, fd := range fields {
		name, isMapped := o.Columns[fd.name]
		if !isMapped {
			continue
		}
		c, err := requireColumn(f.header, name)
		if err != nil {
			return nil, fmt.Errorf("field %s: %w", fd.name, err)
		}
		l.fields, mapped = append(l.fields, mappedField{field: fd, column: c}), append(mapped, c)
		hasEvents, hasFacts = hasEvents || fd.group == eventField, hasFacts || fd.group == factField
	}
	l.defaultsToGrant = !hasFacts && (o.Columns["granted_at"] != "" || !hasEvents)
	s, err := f.inferSchema(o, mapped)
	if err != nil {
		return nil, err
	}
	for i, c := range mapped {
		l.fields[i].column = c
		l.fields[i].times = s.profile.columns[c].dates
		uses[c] = l.fields[i].name
	}
	subject, err := s.findSubject(o, f.header)
	if err != nil {
		return nil, err
	}
	l.subjects = f.newSubjectReader(o, subject)
	l.subjects.isPhone = l.subjects.isPhone || s.profile.columns[subject].holdsPhones()
	l.consent = s.consentColumns(o, f, append(mapped, subject))
	uses[subject] = cmp.Or(uses[subject], "subject")
	f.describe(o, s, l, l.consent, uses)
	return l, nil
}

func (l *mappedLayout) read(row *Row, cells []string) {
	b, err := newEventBuilder(l.options, &l.subjects, row, cells)
	if err == nil {
		l.readEvents(row, b, cells)
		return
	}

	if l.subjects.keepsOptOut(row.Subject, err) {
		l.readEvents(row, b, cells)
	}
	row.keepDenials(err)
	row.Undecided = row.LeftOut != nil
	row.LostOptOut = l.subjects.hidesPerson(l.subjects.cell(cells)) && l.hasOptOut(cells)
}

// readEvents sets the events of a row whose id was read.
func (l *mappedLayout) readEvents(row *Row, b *eventBuilder, cells []string) {
	err := l.addEvents(b, cells)
	state := l.consent.read(cells)
	l.consent.addDenials(b, &state)
	doubt := state.doubt()
	if len(b.events) > 0 && !slices.ContainsFunc(b.events, isConsent) {
		doubt = nil
	}
	// Another column may show that the person hasn't consented, or not be understood.
	lacksConsent := doubt != nil || state.status == statusPending || state.status == statusNone
	if lacksConsent {
		b.dropConsents(nil)
	}
	if !slices.ContainsFunc(b.events, isDenial) {
		err = cmp.Or(err, doubt)
	}
	if err == nil && len(b.events) == 0 && !lacksConsent {
		err = errNothingToRecord
	}
	b.fillRow(row, l.options, err)
	b.addOtherChannels(row, state.elsewhere, nil, nil)
}

// addEvents adds all events that can be read, and returns the first error. A blocking event is
// recorded even if its time can't be read.
//
// A row without any event is a consent with the default time. There is no default consent in lists
// of facts, nor in lists that map another event but not granted_at, such as a list of withdrawals.
// A row with another event doesn't get one either: dated after a blocking event, the consent would
// override it.
func (l *mappedLayout) addEvents(b *eventBuilder, cells []string) error {
	details := &consentv1.Event{Evidence: l.options.evidence(), Terms: &consentv1.GrantTerms{},
		Attributes: &consentv1.Attributes{}}
	var granted, factsSince interval
	var errs [factField + 1]error // the first of each group
	hasFacts := false
	for _, f := range l.fields {
		cell := f.cell(cells)
		if cell == "" {
			continue
		}
		var err error
		switch {
		case f.group == eventField && isDenialKind(f.kind):
			at, denied := parseDenial(cell, f.times, !l.defaultsToGrant)
			if denied && !isAbsence(cell) {
				b.addEvent(f.kind, at)
			}
		case f.name == "granted_at":
			granted, err = f.times.read(cell)
		case f.name == "facts_at":
			factsSince, err = f.times.read(cell)
		case f.group == eventField:
			var at interval
			if at, err = f.times.read(cell); err == nil {
				b.addEvent(f.kind, at)
			}
		default:
			err = setField(details, f.name, cell, f.times)
			hasFacts = hasFacts || f.group == factField
		}
		if err != nil && errs[f.group] == nil {
			errs[f.group] = fmt.Errorf("%s: %w", f.name, err)
		}
	}
	if isDenialKind(l.allRows) && !b.hasKind(l.allRows) {
		b.addListed(l.allRows, interval{})
	}

	first := errs[eventField]
	if granted.isZero() && l.defaultsToGrant && len(b.events) == 0 && first == nil {
		if granted = l.options.defaultTime(); l.options.At.IsZero() {
			return errGrantTime
		}
	}
	if !granted.isZero() {
		event := b.addEvent(consentv1.EventKind_EVENT_KIND_GRANTED, granted)
		if t := details.Terms; t.Explicit || t.ValidFrom != nil || t.ExpiresAt != nil {
			event.Terms = t
		}
	}
	for _, event := range b.events {
		switch event.Kind {
		case consentv1.EventKind_EVENT_KIND_GRANTED, consentv1.EventKind_EVENT_KIND_REQUESTED:
			event.Evidence, first = details.Evidence, cmp.Or(first, errs[evidenceField])
		}
	}
	if hasFacts {
		first = cmp.Or(first, errs[factField])
	}
	if !hasFacts || first != nil {
		return first
	}
	if factsSince.isZero() {
		if factsSince = l.options.defaultTime(); l.options.At.IsZero() {
			return errFactsTime
		}
	}
	event := b.appendEvent(consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET, factsSince.first())
	event.Scope, event.Attributes, event.Undated = nil, details.Attributes, factsSince.undated
	return nil
}
