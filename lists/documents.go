package lists

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/api/strictjson"
	"github.com/consentd/consentd/internal/lib/dates"
	"github.com/consentd/consentd/internal/table/idcell"
	"github.com/consentd/consentd/internal/table/rowerr"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// The keys of a subject document, which is the JSON export or history of one person.
const (
	documentSubject = "subject"
	documentEvents  = "events"
)

// readEvent parses an event into row, or sets the row's error. In a history, the event is wrapped
// in metadata. It returns false for entries to skip: retracted events, retractions, unlinks, and
// proofs retained after an erasure.
func (e *eventRows) readEvent(row *Row, text json.RawMessage) (counts bool) {
	var recorded struct {
		Event         singleValue `json:"event"`
		RetractedAt   string      `json:"retracted_at"`
		RetainedUntil string      `json:"retained_until"`
	}
	if e.documents != nil {
		if err := json.Unmarshal(text, &recorded); err != nil {
			row.rejectEvent(text, jsonError(err))
			return true
		}
		if recorded.RetractedAt != "" || recorded.RetainedUntil != "" {
			return false
		}
	}

	isHistory := recorded.Event != nil
	if isHistory {
		text = json.RawMessage(recorded.Event)
	}
	event, err := parseEvent(text)
	if err != nil {
		row.rejectEvent(text, jsonError(err))
		return true
	}

	switch kind := event.GetKind(); {
	case isHistory && (kind == consentv1.EventKind_EVENT_KIND_RETRACTED ||
		kind == consentv1.EventKind_EVENT_KIND_UNLINKED):
		return false
	case isHistory && kind == consentv1.EventKind_EVENT_KIND_LINKED:
		row.Err = rowerr.New(reasonLostDenial, "can't import link events from 'consentd subject "+
			"history' output, so opt-outs of linked ids may be missing: import the output of "+
			"'consentd subject export' instead, or record the link again")
		row.LostOptOut = true
		return true
	}

	// A document has the times that a server has stored, so its midnight is no date.
	if e.documents != nil && isDenial(event) && event.OccurredAt != nil && !event.GetUndated() {
		event.OccurredAt = timestamppb.New(dates.OffMidnight(event.OccurredAt.AsTime()))
	}

	event.Subject = cmp.Or(event.GetSubject(), row.Subject)
	row.Subject = event.GetSubject()
	row.Err = idcell.CheckSubject(row.Subject)
	hasSubject := row.Err == nil
	if hasSubject {
		row.Err = e.file.options.applyDefaults(event)
	}
	if row.Err != nil {
		row.LostOptOut = protoevent.LosesOptOut(event)

		// Attributes from the future keep their blocking part, as they do in a table.
		blocking := protoevent.BlockingPart(event)
		if hasSubject && blocking != nil && e.file.options.dateFutureAttributes(blocking) {
			row.Events, row.LeftOut, row.Err = []*consentv1.Event{blocking}, row.Err, nil
			row.LostOptOut = protoevent.RestLosesOptOut(event) || CheckOptOut(event) != nil
		}
		return true
	}

	row.Events = []*consentv1.Event{event}
	row.LeftOut = CheckOptOut(event)
	row.LostOptOut = row.LeftOut != nil
	return true
}

// singleValue is a raw JSON value that rejects duplicate keys.
type singleValue json.RawMessage

// UnmarshalJSON implements json.Unmarshaler.
func (v *singleValue) UnmarshalJSON(text []byte) error {
	if *v != nil {
		return errors.New("duplicate key")
	}
	*v = slices.Clone(text)
	return nil
}

// Patterns for timestamps that deviate from RFC 3339: a space instead of the T, or an offset
// without a colon.
var (
	spacedTime  = regexp.MustCompile(`("\w+(?:At|_at|From|_from)"\s*:\s*"\d{4}-\d\d-\d\d) (\d\d:)`)
	shortOffset = regexp.MustCompile(`("\w+(?:At|_at|From|_from)"\s*:\s*"[^"]+:\d\d(?:\.\d+)?)` +
		` ?([+-]\d\d):?(\d\d)"`)
)

// ParseEvent parses a JSON object like a line of NDJSON. The error wraps a *RowError. If the event
// parses but is invalid, it is returned along with the error.
func ParseEvent(text []byte, o Options) (*consentv1.Event, error) {
	event, err := parseEvent(text)
	if err != nil {
		return nil, jsonError(err)
	}
	if err := idcell.CheckSubject(event.GetSubject()); err != nil {
		return event, err
	}
	return event, o.applyDefaults(event)
}

// parseEvent parses an event from a JSON object. It also accepts consentd's output format:
// timestamps with a space separator, and hex-encoded hashes.
func parseEvent(text []byte) (*consentv1.Event, error) {
	event := &consentv1.Event{}
	err := strictjson.Unmarshal(text, event)
	if err != nil {
		strict := spacedTime.ReplaceAll(text, []byte("${1}T${2}"))
		strict = shortOffset.ReplaceAll(strict, []byte("${1}${2}:${3}\""))
		if !bytes.Equal(strict, text) {
			err = strictjson.Unmarshal(strict, event)
		}
	}
	if hash := event.GetEvidence().GetNoticeHash(); len(hash) == hex.EncodedLen(32)*3/4 {
		// The JSON parser decoded the hex digits as base64. Re-encode them to recover the digits.
		digits := base64.StdEncoding.EncodeToString(hash)
		if read, err := hex.DecodeString(digits); err == nil {
			event.Evidence.NoticeHash = read
		}
	}
	return event, err
}

// HeldDenials returns the blocking events that a tenant has stored for a person.
type HeldDenials func(subject string) ([]*consentv1.RecordedEvent, error)

// KeepDenials protects the destination tenant's blocking events when importing subject documents
// from another tenant. Next rejects any consent or revoked objection that could override one of
// them. The held callback looks up the stored events, and is called concurrently. If it fails, Next
// returns its error.
func (r *Reader) KeepDenials(held HeldDenials) {
	for _, f := range r.files {
		f.options.held = held
	}
}

// errHeld is returned for an event that could undo a blocking event.
var errHeld = rowerr.New(reasonHeldDenial, "the person has opted out in this tenant, and a "+
	"consent from another tenant can't override that: if they also consented here, use "+
	"'consentd record'")

// heldRowsAhead is the number of rows for which stored blocking events are prefetched.
const heldRowsAhead = 64

// heldRows is the read-ahead buffer for KeepDenials.
type heldRows struct {
	rows     []heldRow
	end      error // error to return once the buffer is drained
	document string
	subjects map[string]*heldSubject // the ids in the current document
}

type heldRow struct {
	Row
	subject *heldSubject // nil for an unusable row
}

// heldSubject holds the blocking events that were stored for a person before the import.
type heldSubject struct {
	read    func() ([]*consentv1.RecordedEvent, error)
	denials []*consentv1.RecordedEvent // set when the first row is returned
}

// rejectOverrides rejects the parts of a row that could override a stored blocking event.
func (r *heldRow) rejectOverrides() (err error) {
	s := r.subject
	if s == nil {
		return nil
	}

	event := r.Events[0]
	if s.read != nil {
		if s.denials, err = s.read(); err != nil {
			return err
		}
		s.read = nil
	}

	// Ignore a stored blocking event that the document also contains. An interrupted import of this
	// document may have written it, and a retry must not reject the remaining events. This works
	// because documents list their blocking events first.
	if isDenial(event) {
		s.denials = slices.DeleteFunc(s.denials, func(held *consentv1.RecordedEvent) bool {
			return held.GetImportNumber() != 0 && isSameDenial(held.GetEvent(), event)
		})
	}

	mayUndo := func(held *consentv1.RecordedEvent) bool {
		return mayOverride(event, held.GetEvent().GetScope())
	}
	if !rulesOf(event).MayAllow() || !slices.ContainsFunc(s.denials, mayUndo) {
		return nil
	}

	// Reject the event, except for any attributes that restrict permissions.
	event.Attributes = restrictingFacts(event)
	if event.Attributes != nil {
		r.LeftOut = errHeld
	} else {
		r.Err = errHeld
	}
	return nil
}

// isSameDenial reports whether two blocking events have the same kind, scope and time.
func isSameDenial(a, b *consentv1.Event) bool {
	isSameKind := a.GetKind() == b.GetKind() && a.GetObjection() == b.GetObjection()
	isSameTime := dates.OffMidnight(a.GetOccurredAt().AsTime()).Equal(
		dates.OffMidnight(b.GetOccurredAt().AsTime()))
	return isSameKind && isSameTime && proto.Equal(a.GetScope(), b.GetScope())
}

// mayOverride reports whether event could override a blocking event with the given scope. It is
// always true if event lists no permissions.
func mayOverride(event *consentv1.Event, denied *consentv1.Scope) bool {
	// Revoking an objection counts as an override even if the scopes don't overlap. An opt-out also
	// disables legitimate interest for permissions outside its scope, and the revocation would
	// enable it again.
	if event.GetKind() == consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED {
		return true
	}

	permissions := event.GetScope().GetPermissions()
	return len(permissions) == 0 || slices.ContainsFunc(permissions, func(name string) bool {
		purpose, channel, _ := strings.Cut(name, "/")
		return proto.Size(denied) == 0 || slices.Contains(denied.GetPermissions(), name) ||
			slices.Contains(denied.GetPurposes(), purpose) ||
			slices.Contains(denied.GetChannels(), channel)
	})
}

// restrictingFacts strips the attributes that grant permissions, and returns the rest, or nil if
// none remain.
func restrictingFacts(event *consentv1.Event) *consentv1.Attributes {
	all := event.GetAttributes()
	if all == nil {
		return nil
	}

	rest := cmp.Or(protoevent.BlockingPart(event).GetAttributes(), new(consentv1.Attributes))
	rest.BirthDate, rest.Country = all.BirthDate, all.Country
	if proto.Size(rest) == 0 {
		return nil
	}
	return rest
}
