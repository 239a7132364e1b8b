package importtablecmd_test

import (
	"bytes"
	"compress/gzip"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testrapid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

var permissions = []string{"ads", "analytics", "picks"}

const people = 4

// click is a single consent or opt-out by a person.
type click struct {
	person     int
	permission string
	isYes      bool
	at         time.Time
}

// export is a table and the flags needed to import it. A cell is a string, a bool, a time or nil.
type export struct {
	header []string
	rows   [][]any
	flags  string
}

// A layout generates random clicks and exports them as a table. id maps a person to their id in the
// table.
type layout func(t *rapid.T, id func(person int) string) ([]click, export)

// drawTime returns a random time that may be inside or outside the expiry period of the ads
// purpose. Duplicate times are likely.
func drawTime(t *rapid.T) time.Time {
	months := rapid.SampledFrom([]int{1, 2, 7, 12, 15, 20, 40}).Draw(t, "months")

	// A direct write would take midnight for a date without a time.
	return time.Now().Truncate(24*time.Hour).AddDate(0, -months, 0).Add(time.Hour).
		Add(time.Duration(rapid.IntRange(0, 2).Draw(t, "seconds")) * 1250 * time.Millisecond)
}

// wideLayout generates one row per person with their latest choices, and one column per permission.
func wideLayout(t *rapid.T, id func(int) string) (clicks []click, e export) {
	e.header = append([]string{"id", "at"}, permissions...)
	e.flags = "--value =none --answer " + strings.Join(permissions, ",") +
		rapid.SampledFrom([]string{" --chosen-at at", " --updated-at at"}).Draw(t, "time flag")

	for person := range people {
		at := drawTime(t)
		row := []any{id(person), at}
		for _, permission := range permissions {
			answer := rapid.SampledFrom([]any{true, false, nil}).Draw(t, permission)
			row = append(row, answer)
			if isYes, isAnswered := answer.(bool); isAnswered {
				clicks = append(clicks, click{person, permission, isYes, at})
			}
		}
		e.rows = append(e.rows, row)
	}
	return clicks, e
}

func drawClick(t *rapid.T) click {
	return click{
		rapid.IntRange(0, people-1).Draw(t, "person"), rapid.SampledFrom(permissions).Draw(t, "permission"),
		rapid.Bool().Draw(t, "yes"), drawTime(t),
	}
}

// logLayout generates one row per click, in random order, mixed with rows for an unrelated purpose.
func logLayout(t *rapid.T, id func(int) string) (clicks []click, e export) {
	e.header = []string{"id", "purpose", "ok", "at"}
	e.flags = "--purpose purpose --answer ok --chosen-at at --map Statistik=analytics --skip terms"

	clicks = rapid.SliceOfN(rapid.Custom(drawClick), 1, 40).Draw(t, "clicks")
	for _, c := range clicks {
		purpose := strings.Replace(c.permission, "analytics", "Statistik", 1)
		e.rows = append(e.rows, []any{id(c.person), purpose, c.isYes, c.at},
			[]any{id(c.person), "terms", !c.isYes, c.at.Add(time.Hour)})
	}
	return clicks, e
}

// timestampLayout generates rows with a consent time, a withdrawal time, or both.
func timestampLayout(t *rapid.T, id func(int) string) (clicks []click, e export) {
	e.header = []string{"id", "purpose", "granted_at", "revoked_at"}
	e.flags = "--purpose purpose --granted-at granted_at --revoked-at revoked_at"

	for i, c := range rapid.SliceOfN(rapid.Custom(drawClick), 1, 20).Draw(t, "rows") {
		row := []any{id(c.person), c.permission}
		for _, isYes := range []bool{true, false} {
			// Set both times in the first row so that the JSON Lines output contains both keys.
			var cell any
			if i == 0 || rapid.Bool().Draw(t, "has time") {
				at := drawTime(t)
				cell, clicks = at, append(clicks, click{c.person, c.permission, isYes, at})
			}
			row = append(row, cell)
		}
		e.rows = append(e.rows, row)
	}
	return clicks, e
}

// dialect describes a tool's table export format.
type dialect struct {
	delimiter     rune // 0 for JSON Lines
	yes, no, null any
	timeFormat    string // empty for Unix milliseconds
}

var dialects = []dialect{
	{',', "t", "f", "", "2006-01-02 15:04:05.999999-07"},
	{'\t', "1", "0", `\N`, "2006-01-02 15:04:05.000000"},
	{',', "true", "false", "", "2006-01-02 15:04:05.999999 MST"},
	{';', "True", "False", "", "2006-01-02 15:04:05.000000-07:00"},
	{'|', "t", "f", "", "2.1.2006 15:04:05.999"},
	{0, true, false, nil, time.RFC3339Nano},
	{0, 1.0, 0.0, nil, ""},
}

func (d dialect) cell(value any) any {
	switch value := value.(type) {
	case nil:
		return d.null
	case bool:
		return map[bool]any{true: d.yes, false: d.no}[value]
	case time.Time:
		if d.timeFormat == "" {
			return value.UnixMilli()
		}
		return value.UTC().Format(d.timeFormat)
	}
	return value
}

func (d dialect) write(w io.Writer, e export) {
	table := csv.NewWriter(w)
	defer table.Flush()
	if table.Comma = d.delimiter; d.delimiter != 0 {
		table.Write(e.header)
	}

	for _, row := range e.rows {
		object, cells := map[string]any{}, []string{}
		for i, value := range row {
			object[e.header[i]], cells = d.cell(value), append(cells, fmt.Sprint(d.cell(value)))
		}
		if d.delimiter == 0 {
			json.NewEncoder(w).Encode(object)
		} else {
			table.Write(cells)
		}
	}
}

// TestSameAnswersAsDirectWrites writes random clicks directly under one id and imports them from a
// table under another. Both ids must get the same decisions.
func TestSameAnswersAsDirectWrites(t *testing.T) {
	t.Parallel()
	for name, draw := range map[string]layout{
		"wide": wideLayout, "log": logLayout, "timestamps": timestampLayout,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			addr := startServer(t, policy)
			server := clitest.SDK(t, addr, client.WithTimeout(clitest.Timeout))

			round := 0
			testrapid.Check(t, func(r *rapid.T) {
				round++
				imported := func(person int) string { return fmt.Sprintf("table-%d-%d", round, person) }
				direct := func(person int) string { return fmt.Sprintf("direct-%d-%d", round, person) }
				clicks, table := draw(r, imported)

				var file bytes.Buffer
				rapid.SampledFrom(dialects).Draw(r, "dialect").write(&file, table)
				r.Logf("table:\n%s", &file)
				got := clitest.Call{
					Args: command("-", table.flags+" --timezone UTC"), Env: clitest.SettingsFor(t, addr),
					Stdin: maybeGzip(r, file.String()),
				}.Run(t)
				if got.Code != 0 {
					r.Fatalf("import-table = %+v, want exit code 0", got)
				}

				writeClicks(r, server, clicks, direct)
				if diff := cmp.Diff(answers(r, server, direct), answers(r, server, imported)); diff != "" {
					r.Fatalf("decisions mismatch (-direct +imported):\n%s", diff)
				}
			})
		})
	}
}

func maybeGzip(t *rapid.T, text string) string {
	if !rapid.Bool().Draw(t, "gzip") {
		return text
	}

	var zipped strings.Builder
	w := gzip.NewWriter(&zipped)
	io.WriteString(w, text)
	w.Close()
	return zipped.String()
}

func writeClicks(t *rapid.T, server *client.Client, clicks []click, id func(int) string) {
	request := &consentv1.WriteEventsRequest{}
	for i, c := range clicks {
		event := &consentv1.Event{
			Subject: id(c.person), Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
			OccurredAt: timestamppb.New(c.at), Scope: &consentv1.Scope{Permissions: []string{c.permission}},
		}
		if c.isYes {
			event.Kind = consentv1.EventKind_EVENT_KIND_GRANTED
			event.Evidence = &consentv1.Evidence{
				Method: consentv1.Method_METHOD_APP, Source: "app", Reference: fmt.Sprint("forms/", i),
			}
		}
		request.Events = append(request.Events, event)
	}

	if len(clicks) > 0 {
		if _, err := server.Write(t.Context(), request); err != nil {
			t.Fatal(err)
		}
	}
}

// answers returns the decision reason and next change time for every person and permission.
func answers(t *rapid.T, server *client.Client, id func(int) string) (all []string) {
	for person := range people {
		for _, permission := range permissions {
			answer, err := server.Check(t.Context(), client.Question{Subject: id(person), Permission: permission})
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, fmt.Sprint(person, permission, " ", answer.Reason, " ", answer.NextChange))
		}
	}
	return all
}
