package lists

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/table"
	"github.com/consentd/consentd/internal/table/colname"
	"github.com/consentd/consentd/internal/table/rowerr"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// mailchimpExport implements the Mailchimp-specific rules that column roles can't express.
type mailchimpExport struct {
	options *Options
	file    string
	// status applies to every contact in the file. It is statusMissing for a mixed export.
	status          status
	hasStatusColumn bool // added by tools that use Mailchimp's API

	optinTime, confirmIP column
	lastChanged          consentColumn
	// others are the remaining known columns of a Mailchimp export (see tool.Others). They are only
	// searched for abuse complaints.
	others []column
}

var errNoStatus = rowerr.New(reasonNoTime,
	"unknown contact status: UNSUB_TIME and CLEAN_TIME are both empty")

// newMailchimpExport detects the export type from the UNSUB_TIME and CLEAN_TIME columns. Exports of
// subscribed and non-subscribed contacts have the same columns, and differ only in their file
// names.
func newMailchimpExport(o *Options, f *file, s *inferredSchema) (*mailchimpExport, error) {
	found := map[string]column{}
	for _, name := range []string{"OPTIN_TIME", "CONFIRM_TIME", "CONFIRM_IP", "LAST_CHANGED",
		"UNSUB_TIME", "CLEAN_TIME"} {
		c, err := table.FindColumn(f.Header, name)
		if err != nil {
			return nil, err
		}
		found[name] = c
		if c != noColumn {
			s.profile.columns[c].hasTimes = true // even if none of its cells parses as a time
		}
	}

	m := &mailchimpExport{
		options:         o,
		file:            f.Name,
		optinTime:       found["OPTIN_TIME"],
		confirmIP:       found["CONFIRM_IP"],
		hasStatusColumn: slices.Contains(s.roles, roleStatus),
	}
	if c := found["LAST_CHANGED"]; c != noColumn {
		m.lastChanged = consentColumn{column: c, name: f.Header[c], dates: s.profile.columns[c].dates}
	}
	for i, name := range f.Header {
		isOther := slices.Contains(strings.Fields(s.tool.Others), colname.Fold(name))
		if isOther && s.roles[i] <= roleOther {
			m.others = append(m.others, column(i))
		}
	}

	hasLeft, isCleaned := found["UNSUB_TIME"] != noColumn, found["CLEAN_TIME"] != noColumn
	switch {
	case hasLeft && isCleaned:
		// In a mixed export, the status comes from each row.
	case hasLeft:
		m.status = statusUnsubscribed
	case isCleaned:
		m.status = statusBounced
	case strings.HasPrefix(colname.Normalize(f.Name), "nonsubscribed"):
		m.status = statusNone
	default:
		m.status = statusSubscribed
		for _, name := range []string{"OPTIN_TIME", "CONFIRM_TIME"} {
			if _, err := table.RequireColumn(f.Header, name); err != nil {
				return nil, fmt.Errorf("%w: not a Mailchimp audience export", err)
			}
		}
	}
	return m, nil
}

// excludesConsents reports whether the export's type already shows that nobody in it is subscribed,
// so that its name adds nothing. It is false for a nil export.
func (m *mailchimpExport) excludesConsents() bool {
	return m != nil && (m.status.isDenial() || m.status == statusNone)
}

// complete applies Mailchimp's status and opt-in rules to the state that was read from a row.
//
// Without OPTIN_TIME the address was imported, and CONFIRM_TIME is the time of the import. With
// OPTIN_TIME the row proves an opt-in. It is a double opt-in if CONFIRM_TIME is later and
// CONFIRM_IP shows that the person confirmed. LAST_CHANGED is the fallback timestamp.
func (m *mailchimpExport) complete(state *consentState, cells []string) error {
	for _, c := range m.others {
		if strings.Contains(strings.ToLower(c.Cell(cells)), "abuse complaint") {
			state.addDenial(statusComplained, interval{})
		}
	}

	switch {
	case m.status.isDenial():
		state.addDenial(m.status, interval{})
	case m.status != statusMissing:
		state.addStatus(m.status)
	case state.status == statusMissing, !m.hasStatusColumn && !state.status.isDenial():
		// The row could be either a subscriber or an unsubscribed contact without a timestamp.
		return errNoStatus
	}

	state.isConfirmed = false
	if state.status == statusPending {
		state.status = statusNone
	}

	switch {
	case m.status == statusNone:
		state.agreed = interval{}
	case m.optinTime.Cell(cells) == "":
		state.agreed, state.confirmed = state.confirmed, interval{}
	case !state.confirmed.start.After(state.agreed.start), m.confirmIP.Cell(cells) == "":
		state.confirmed = interval{}
	}
	if !state.changed.start.After(state.agreed.start) {
		state.changed = interval{} // the last change was the opt-in
	}

	for i := range state.denials {
		d := &state.denials[i]
		d.at = cmp.Or(d.at, state.deniedAt)
		d.isCurrent = false
	}

	if !state.agreed.isZero() {
		return nil
	}
	if m.lastChanged.dates != nil && m.lastChanged.Cell(cells) != "" {
		var err error
		if state.created, err = m.lastChanged.dates.read(m.lastChanged.Cell(cells)); err != nil {
			state.createdErr = columnError(&m.lastChanged, err)
		}
	} else if m.options.At.IsZero() {
		state.createdErr = errNoTime
	}
	return nil
}

// evidence returns the evidence for an opt-in. It references the export by file name and line,
// rather than by IP address or row hash, which would be personal data.
func (m *mailchimpExport) evidence(line int, cells []string) *consentv1.Evidence {
	e := &consentv1.Evidence{NoticeVersion: m.options.NoticeVersion}
	if m.optinTime.Cell(cells) != "" {
		const longest = 480 // maximum file name length in bytes
		file := strings.ToValidUTF8(m.file[:min(len(m.file), longest)], "")
		e.Method, e.Source = consentv1.Method_METHOD_WEB_FORM, string(Mailchimp)
		e.Reference = fmt.Sprintf("%s:%d", file, line)
		e.SharedReference = new(true) // the next export may have the person on the same line
	}
	return e
}
