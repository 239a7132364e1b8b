package lists

import (
	"errors"
	"slices"
)

// hidesOptOut reports whether the error of a table's row may have cost an opt-out.
func (f *file) hidesOptOut(r *Row) bool {
	err := r.Err
	if r.Undecided { // else an opt-out of the permission is among its events
		err = r.LeftOut
	}
	why, isRejected := errors.AsType[*RowError](err)

	switch {
	case !isRejected:
		return false
	case why.reason == reasonLostDenial:
	case why.reason == reasonUnreadableRow:
		return !f.excludesOptOuts() // its cells may say anything
	case errors.Is(err, errNoStatus): // an unsubscribed contact without a time looks the same
	case r.Err != nil && r.MissedPhone != nil: // the number is the only id
	default:
		return false
	}
	return true
}

// excludesOptOuts reports whether the file is an export of Mailchimp without the people who left,
// who have files of their own.
func (f *file) excludesOptOuts() bool {
	l, isAuto := f.layout.(*autoLayout)
	if !isAuto || l.mailchimp == nil || isDenialKind(l.allRows) || len(f.partitions) > 0 {
		return false
	}
	return l.mailchimp.status == statusSubscribed && !l.mailchimp.hasStatusColumn
}

// listsOptOut reports whether a row is an opt-out by its place: below a title that says so, or in a
// list of which all rows are.
func (l *autoLayout) listsOptOut(line int) bool {
	isExportOfLeavers := l.mailchimp != nil && l.mailchimp.status.isDenial()
	return isDenialKind(l.allRows) || l.answeredSection(line).meaning.isDenial() || isExportOfLeavers
}

// hasOptOut reports whether the cells of a row have an opt-out, whoever it is about.
func (l *mappedLayout) hasOptOut(cells []string) bool {
	b := &eventBuilder{options: l.options}
	_ = l.addEvents(b, cells) // blocking events are added despite an error
	state := l.consent.read(cells)
	return slices.ContainsFunc(b.events, isDenial) || state.status.isDenial() ||
		len(state.elsewhere) > 0
}
