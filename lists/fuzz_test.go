package lists

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf8"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// FuzzReader reads arbitrary input in every format. It checks that the reader terminates, that line
// numbers are valid, that every event has a subject and a time, and that each row can be written
// back.
func FuzzReader(f *testing.F) {
	for _, seed := range []string{
		"", "id\n1\n", "\xef\xbb\xbfid;name\r\n1;\"a\r\nb\"\r\n", "\"", "id,\"\n",
		"\xff\xfeI\x00D\x00\n\x001\x00",
		subscribedHeader + "\na@b.org,A,2,2019-05-25 10:11:12,192.0.2.1,2019-05-25,,2020-01-01,\n",
		unsubscribedHeader + "\na@example.org,,,,,2020-02-03 04:05:06,,SPAM,,\n",
		cleanedHeader + "\n,,,,,,,\n",
		"email,granted_at,customer\na@example.org,25.05.2019,ja\n",
		`{"subject": "a", "kind": "EVENT_KIND_WITHDRAWN", "occurredAt": "2020-01-02T03:04:05Z"}`,
		`[{"subject": "a", "kind": "EVENT_KIND_WITHDRAWN", ` +
			`"occurredAt": "2020-01-02T03:04:05Z"}, {}]`,
		"Email;Status;Newsletter seit;Bounce\na@b.c, c@b.c;abgemeldet;2.1.24;x\nd@b.c;aktiv;45293;",
		"Telefon,Do not call\n0171 3920002,1\n",
		"Email Address,Accepts Marketing\na@example.org,\"No, thanks\"\n",
		`[{"email": "a@b.org", "newsletter": true, "more": {"x": [1, null]}}, {"email": "b@c.d"}]`,
		`{"subject": "a", "events": [{"event": {"kind": "WITHDRAWN"}}, {"event": {}}], "y": [{}]}`,
		"sep=;\r\nTitle\r\n\r\nemail;name\ra@example.org;\"x\ny\"\r",
		"email,name\ra@example.org,x\r",
		`{} {"user_id": 9007199254740993, "a": {"b": [{"c": "]\"}"}]}} {"user_id": null}`,
		"Name;E-Mail-Adresse;Keine Werbung per;\n;;E-Mail;Telefon\nA;a@example.org;;x\n",
		";;Keine Werbung per;\nName;E-Mail-Adresse;E-Mail;Telefon\nA;a@example.org;;x\n",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, list []byte) {
		for _, o := range []Options{
			mailchimpOptions, subjectsOnly, exportOptions, forAudit, {Format: NDJSON, Now: now},
			{Format: Auto, Permission: "news/phone",
				AllRows: consentv1.EventKind_EVENT_KIND_WITHDRAWN, Country: "DE", Now: now},
			{Format: CSV, Permission: "newsletter/email", At: now, Now: now},
			{Format: CSV, Permission: "newsletter/email", Now: now,
				Columns: map[string]string{"granted_at": "granted_at", "customer": "customer"}},
		} {
			o.Stdin = bytes.NewReader(list)
			r, err := Open([]string{"-"}, o)
			if err != nil {
				continue
			}
			fuzzRows(t, r, bytes.Count(list, []byte("\n"))+bytes.Count(list, []byte("\r"))+1)
		}
	})
}

// FuzzAnswers loads arbitrary answer files, and checks that the answers survive a save and reload.
func FuzzAnswers(f *testing.F) {
	f.Add("- permission: newsletter/email\n  columns: [a, b]\n" +
		"  answers:\n    a: {x: no, \"1\": yes}\n    b:\n")
	f.Add("- answers: {a: nothing, b: {c: }}")
	path := filepath.Join(f.TempDir(), "answers.yaml")
	f.Fuzz(func(t *testing.T, text string) {
		noError(t, os.WriteFile(path, []byte(text), 0o600))
		read, err := LoadAnswers(path)
		if err != nil {
			return
		}
		noError(t, read.Save(path, nil))
		again := must[*Answers](t)(LoadAnswers(path))
		for _, list := range read.lists {
			for column, values := range list.columns {
				for value := range values {
					other := again.listFor(list.permission, list.header, list.about)
					equal(t, column+": "+value, other.of(column, value), list.of(column, value))
				}
			}
		}
	})
}

// fuzzRows checks the line number and events of each row, and that the row can be written back.
func fuzzRows(t *testing.T, r *Reader, lines int) {
	t.Helper()
	var out *Writer
	if r.Header() != nil {
		out = must[*Writer](t)(NewWriter(io.Discard, r))
	}
	for n, last := 0, 0; ; n++ {
		row, err := r.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		noError(t, err)
		if r.files[0].json != jsonLines || r.files[0].IsObjects { // a line may have several rows
			last, n = min(last, row.Line-1), 0
		}
		if row.Line <= last || row.Line > lines || n > lines {
			t.Fatalf("row %d: Line = %d, want it greater than %d and at most %d",
				n, row.Line, last, lines)
		}
		last = row.Line
		checkRow(t, row)
		if row.Err == nil && row.LeftOut == nil && !utf8.ValidString(strings.Join(row.Fields, "")) {
			t.Fatalf("row.Fields = %q, want valid UTF-8", row.Fields)
		}
		if out != nil && row.Fields != nil {
			noError(t, out.Write(row))
		}
	}
}

func checkRow(t *testing.T, row Row) {
	t.Helper()
	if row.Err != nil && len(row.Events) > 0 {
		t.Fatalf("events of a rejected row = %v, want none", row.Events)
	}
	if row.Err == nil && strings.TrimSpace(row.Subject) == "" {
		t.Fatal("row.Subject is empty and row.Err = nil, want a subject or an error")
	}
	for _, e := range row.Events {
		if (e.GetSubject() != row.Subject && !isDenial(e)) ||
			strings.TrimSpace(e.GetSubject()) == "" ||
			!isDenial(e) && !isRecordable(e.GetOccurredAt().AsTime()) ||
			!utf8.ValidString(e.GetEvidence().GetSource()) {
			t.Fatalf("event = %v, want a valid subject, time and source", e)
		}
	}
}
