package lists

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// recordedHistory is an event history in consentd's JSON output format.
var recordedHistory = `{
  "subject": "anna", "revision": "AAE",
  "events": [
    {"event": {"kind": "GRANTED", "occurred_at": "2026-03-03T09:04:00.5Z",
      "scope": {"permissions": ["news/email"]}, "undated": false,
      "evidence": {"method": "WEB_FORM", "notice_hash": "` + strings.Repeat("0a", 32) + `"}},
      "stamp": "2026-03-03T09:04:01Z", "position": 0, "caller": "crm"},
    {"event": {"kind": "OBJECTED", "occurred_at": "2026-03-04T09:04:00Z",
      "objection": "MARKETING"}},
    {"event": {"kind": "USED", "occurred_at": "2026-03-04T09:04:00Z"},
      "retained_until": "2031-03-04T09:04:00Z"},
    {"event": {"kind": "WITHDRAWN", "occurred_at": "2026-03-04T09:04:00Z"},
      "retracted_at": "2026-03-05T09:04:00Z"},
    {"event": {"kind": "RETRACTED", "occurred_at": "2026-03-05T09:04:00Z",
      "retraction": {"reason": "r"}}},
    {"event": {"kind": "LINKED", "occurred_at": "2026-03-06T09:04:00Z"}, "linked_ids": 1}
  ]
}
`

func TestReadHistory(t *testing.T) {
	rows := readList(t, exportOptions, recordedHistory)
	equal(t, "number of events", len(rows), 3)
	for i, want := range []string{
		"4 anna granted 2026-03-03T09:04:00.5 news/email v3 #0a0a by web_form from  in ",
		"8 anna objected 2026-03-04T09:04:00 all to marketing",
		"16 anna ! can't import link events",
	} {
		got := fmt.Sprint(rows[i].Line, " ", rows[i].Subject, " ", formatRow(rows[i]))
		hasText(t, "an event", got, want)
	}
}

// TestReadLargeDocuments reads NDJSON documents that exceed the row size limit.
func TestReadLargeDocuments(t *testing.T) {
	testlong.Skip(t)
	const people, events = 3, 5000
	document := `{"subject":"p","linked_ids":0,"events":[` + strings.Repeat(`{"subject":"p",`+
		`"kind":"WITHDRAWN","occurred_at":"2020-01-02T03:04:05Z","scope":{"permissions":["n/a"]}},`,
		events) + `{"kind":"SUPPRESSED"}],"answers":[{"events":["no event"]}]}` + "\n"
	rows := readList(t, Options{Format: NDJSON}, strings.Repeat(document, people))
	if len(rows) != people*(events+1) {
		t.Fatalf("got %d rows, want %d", len(rows), people*(events+1))
	}
	last := rows[len(rows)-1]
	equal(t, "the last row", fmt.Sprint(last.Line, " ", last.Subject, " ", formatRow(last)),
		"3 p suppressed - all")
}

// movedPerson is a JSON document with events for two ids of the same person.
const movedPerson = `{"subject": "anna", "linked_ids": 0, "events": [
  {"subject": "anna", "kind": "WITHDRAWN", "occurred_at": "2026-03-01T00:00:00Z",
    "scope": {"permissions": ["news/email"]}},
  {"subject": "b7", "kind": "OBJECTED", "occurred_at": "2026-03-01T00:00:00Z"},
  {"subject": "anna", "kind": "GRANTED", "occurred_at": "2026-03-02T00:00:00Z",
    "scope": {"permissions": ["news/email"]}},
  {"subject": "anna", "kind": "GRANTED", "occurred_at": "2026-03-02T00:00:00Z",
    "scope": {"permissions": ["ads/web"]}},
  {"subject": "anna", "kind": "UNSUPPRESSED", "occurred_at": "2026-03-02T00:00:00Z"},
  {"subject": "anna", "kind": "ATTRIBUTES_SET", "occurred_at": "2026-03-02T00:00:00Z",
    "attributes": {"birth_date": "2014-01-01", "guardian_authorised": true}},
  {"subject": "anna", "kind": "ATTRIBUTES_SET", "occurred_at": "2026-03-02T00:00:00Z",
    "attributes": {"contract_active": true}},
  {"subject": "b7", "kind": "UNSUPPRESSED", "occurred_at": "2026-03-02T00:00:00Z"}
]}`

// TestKeepDenials reads a document when the tenant already has an opt-out for one of the person's
// ids.
func TestKeepDenials(t *testing.T) {
	const all = "withdrawn objected granted granted unsuppressed attributes_set attributes_set " +
		"unsuppressed"
	broken := errors.New("no connection")
	for _, tt := range []struct {
		name, permission string // already withdrawn on 1 March
		number           uint64 // the withdrawal's import number
		err              error
		want             string
	}{
		{"another permission", "ads/web", 0, nil,
			"withdrawn objected granted - - part - unsuppressed"},
		{"everything", "", 0, nil, "withdrawn objected - - - part - unsuppressed"},
		{"the same, recorded here", "news/email", 0, nil,
			"withdrawn objected - granted - part - unsuppressed"},
		{"the same, of an interrupted import", "news/email", 7, nil, all},
		{"no answer", "news/email", 0, broken, ""},
	} {
		held := &consentv1.Event{Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
			OccurredAt: &timestamppb.Timestamp{Seconds: 1772323200}}
		if tt.permission != "" {
			held.Scope = &consentv1.Scope{Permissions: []string{tt.permission}}
		}
		list := openList(t, exportOptions, writeList(t, "person.json", movedPerson))
		list.KeepDenials(func(subject string) ([]*consentv1.RecordedEvent, error) {
			if subject != "anna" {
				return nil, tt.err
			}
			return []*consentv1.RecordedEvent{{Event: held, ImportNumber: tt.number}}, tt.err
		})
		var got []string
		row, err := list.Next()
		for ; err == nil; row, err = list.Next() {
			var unusable *RowError
			switch {
			case errors.As(row.Err, &unusable) && unusable.Reason() == reasonHeldDenial:
				got = append(got, "-")
			case row.Err != nil:
				t.Fatal(row.Err)
			case row.LeftOut != nil && row.Events[0].GetAttributes().GuardianAuthorised == nil:
				got = append(got, "part")
			default:
				got = append(got, enumName(row.Events[0].GetKind(), "EVENT_KIND_"))
			}
		}
		equal(t, tt.name, strings.Join(got, " "), tt.want)
		if !errors.Is(err, cmp.Or(tt.err, io.EOF)) {
			t.Errorf("%s: Next() = %v, want %v", tt.name, err, cmp.Or(tt.err, io.EOF))
		}
	}
}

// TestParseEventRefusesAmbiguity checks that ParseEvent rejects ambiguous input that could lose an
// opt-out. Parsing is equally strict with short and full event kind names.
func TestParseEventRefusesAmbiguity(t *testing.T) {
	const rest = `"occurred_at":"2026-01-02T03:04:05Z","scope":{"permissions":["newsletter/email"]}}`
	no := `{"subject":"anna@example.com","kind":"WITHDRAWN",` + rest
	for name, text := range map[string]string{
		"two objects":       no + no,
		"text behind":       no + "x",
		"two kinds":         `{"subject":"anna@example.com","kind":"WITHDRAWN","kind":"GRANTED",` + rest,
		"two subjects":      `{"subject":"anna@example.com","subject":"bo@example.com","kind":"WITHDRAWN",` + rest,
		"Latin-1":           `{"subject":"m` + "\xfc" + `ller@example.com","kind":"WITHDRAWN",` + rest,
		"converted Latin-1": `{"subject":"m` + "\ufffd" + `ller@example.com","kind":"WITHDRAWN",` + rest,
		"escaped U+FFFD":    `{"subject":"m\ufffdller@example.com","kind":"WITHDRAWN",` + rest,
	} {
		for _, prefix := range []string{"", "EVENT_KIND_"} {
			text := strings.ReplaceAll(text, `"kind":"`, `"kind":"`+prefix)
			if event, err := ParseEvent([]byte(text), Options{}); err == nil {
				t.Errorf("%s: ParseEvent(%s) = %v, want an error", name, text, event)
			}
		}
	}
	event, err := ParseEvent([]byte(`{"subject":"a","kind" : "granted","occurred_at":"2026-01-02 03:04:05+0100",`+
		`"evidence":{"method":"web_form","source":"\"kind\":\"WITHDRAWN\""},"terms":null,`+
		`"attributes":{"relationship":"CUSTOMER"}}`), Options{Now: time.Now()})
	if err != nil || event.GetEvidence().GetSource() != `"kind":"WITHDRAWN"` {
		t.Errorf("ParseEvent() = %v, %v, want the JSON-like evidence source unchanged", event, err)
	}
}

// TestRepeatedKeys checks that a row is rejected if a duplicate JSON key holds both an opt-out and
// a consent.
func TestRepeatedKeys(t *testing.T) {
	const event = `"event":{"kind":"%s","occurred_at":"2026-01-02T03:04:05Z"}`
	for list, format := range map[string]Format{
		`[{"email":"a@example.com","status":"unsubscribed","status":"subscribed"}]`: Auto,
		`{"subject":"a","events":[{` + strings.ReplaceAll(event, "%s", "WITHDRAWN") + `,` +
			strings.ReplaceAll(event, "%s", "GRANTED") + `}]}`: NDJSON,
	} {
		rows := readAll(t, openList(t, Options{
			Format:     format,
			Permission: "newsletter/email", NoticeVersion: 1, At: time.Unix(1e9, 0),
		}, writeList(t, "list.json", list)))
		if len(rows) != 1 || rows[0].Err == nil ||
			!strings.Contains(rows[0].Err.Error(), "duplicate key") {
			t.Errorf("readAll(%s) = %+v, want one row with a duplicate key error", list, rows)
		}
	}
}
