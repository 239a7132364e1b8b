package lists

import (
	"errors"
	"slices"

	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/table/rowerr"
)

// hidesOptOut reports whether a table row's error may have caused an opt-out to be lost.
func (f *file) hidesOptOut(r *Row) bool {
	err := r.Err
	if r.Undecided { // the invalid part of the row may contain an opt-out
		err = r.LeftOut
	}
	why, isRejected := errors.AsType[*RowError](err)

	switch {
	case !isRejected:
		return false
	case why.Reason() == reasonLostDenial:
	case why.Reason() == rowerr.UnreadableRow:
		return !f.excludesOptOuts() // the row's content is unknown
	case errors.Is(err, errNoStatus): // the missing status may have been an opt-out
	case r.Err != nil && r.MissedPhone != nil: // the unparsed phone number is the row's only id
		return f.options.MayUsePhones()
	default:
		return false
	}
	return true
}

// reportPlaceholder marks the opt-out of a placeholder id as lost. The id column has already
// rejected most placeholders, but it accepts every valid address, even undefined@example.com.
func (r *Row) reportPlaceholder() {
	if r.LostOptOut || r.Err != nil || !subjectid.IsUnset(r.Subject) {
		return
	}
	if at := slices.IndexFunc(r.Events, protoevent.AppliesToNobody); at >= 0 {
		r.LeftOut, r.LostOptOut = CheckOptOut(r.Events[at]), true
	}
}

// excludesOptOuts reports whether the file is a Mailchimp export of subscribers only. Mailchimp
// exports unsubscribed contacts to separate files.
func (f *file) excludesOptOuts() bool {
	l, isAuto := f.layout.(*autoLayout)
	if !isAuto || l.mailchimp == nil || isDenialKind(l.allRows) || len(f.partitions) > 0 {
		return false
	}
	return l.mailchimp.status == statusSubscribed && !l.mailchimp.hasStatusColumn &&
		l.sectionOf(1).meaning == statusMissing
}

// listsOptOut reports whether a line is in an opt-out section, or in a list of opt-outs.
func (l *autoLayout) listsOptOut(line int) bool {
	isOptOutExport := l.mailchimp != nil && l.mailchimp.status.isDenial()
	return isDenialKind(l.allRows) || l.answeredSection(line).meaning.isDenial() || isOptOutExport
}

// hasOptOut reports whether a row contains an opt-out, even if its id is invalid.
func (l *mappedLayout) hasOptOut(cells []string) bool {
	b := &eventBuilder{options: l.options}
	_ = l.addEvents(b, cells) // blocking events are added despite an error
	state := l.consent.read(cells)
	return slices.ContainsFunc(b.events, protoevent.LosesOptOut) || b.hidesOptOut ||
		state.status.isDenial() || len(state.elsewhere) > 0
}
