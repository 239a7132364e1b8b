package recordcmd

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/textfile"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// An events file has one JSON object per event. subject history --ids writes it, the user filters
// it, and record retract --events reads it.

// eventLines returns the lines of an events file for one id.
func eventLines(tenant, id string, history []*consentv1.RecordedEvent) ([]byte, error) {
	// A filter must find the id "1002" even if psql has padded it. But an application may also have
	// written under the padded id, and only a retraction with that spelling reaches both records.
	owner := cli.Object{{Name: "subject", Value: withoutPadding(id)}}
	if withoutPadding(id) != id {
		owner = append(owner, cli.Member{Name: "listed_as", Value: id})
	}
	owner = append(owner, cli.Member{Name: "tenant", Value: tenant})

	var text []byte
	for _, event := range history {
		line, err := cli.ToLine(slices.Concat(owner, cli.SortableOutput(event)))
		if err != nil {
			return nil, err
		}
		text = append(text, line...)
	}
	return text, nil
}

// withoutPadding removes the whitespace around an id, unless the id has nothing else.
func withoutPadding(id string) string { return cmp.Or(strings.TrimSpace(id), id) }

// eventRef identifies an event in an id's history. The time is part of it, because events can share
// a revision and a position after a restore by 0.1.0.
type eventRef struct {
	revision   consent.Revision
	position   uint32
	occurredAt consent.Time
}

// eventLine is an event in an events file.
type eventLine struct {
	eventRef
	number int // the line on which the event begins
}

// linesOfID holds the lines of one id in an events file.
type linesOfID struct {
	id    string
	lines []eventLine
}

// readEventLines parses a tenant's events file, and returns its ids in the order of their first
// lines. It also accepts indented objects, which jq prints without -c.
func readEventLines(in io.Reader, file, tenant string) ([]linesOfID, error) {
	values, err := jsonValues(in)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}

	var ids []linesOfID
	indexOf := map[string]int{}
	for {
		value, number, err := values.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil { // the error begins with "line 2: "
			return nil, fmt.Errorf("%s:%s", file, strings.TrimPrefix(err.Error(), "line "))
		}

		id, ref, err := parseEventLine(value, tenant)
		if err != nil {
			return nil, fmt.Errorf("%s:%d: %w", file, number, err)
		}
		if _, found := indexOf[id]; !found {
			indexOf[id] = len(ids)
			ids = append(ids, linesOfID{id: id})
		}
		of := &ids[indexOf[id]]
		of.lines = append(of.lines, eventLine{ref, number})
	}

	if len(ids) == 0 {
		return nil, fmt.Errorf("%s: no events: check the filter's caller, kind and times. Kinds "+
			"are uppercase, and times are in UTC", file)
	}
	return ids, nil
}

// jsonValues returns a reader of the JSON values in a text. PowerShell's > writes it in UTF-16.
func jsonValues(in io.Reader) (*textfile.Values, error) {
	var file bytes.Buffer
	_, _, err := textfile.Validate(io.TeeReader(in, &file), textfile.UTF8)
	if invalid, found := errors.AsType[*textfile.EncodingError](err); found {
		return nil, fmt.Errorf("line %d isn't UTF-8: save the lines as uncompressed UTF-8",
			invalid.Line)
	}
	if err != nil { // the error's remedy is meant for spreadsheets
		return nil, errors.New("unsupported file format: save the lines as uncompressed UTF-8")
	}

	return textfile.NewValues(textfile.NewLines(&file, textfile.UTF8, false), false), nil
}

// parseEventLine returns the id and the event that a line identifies. It ignores the other fields,
// which the history supplies.
func parseEventLine(value []byte, tenant string) (id string, _ eventRef, _ error) {
	var line struct {
		Subject  string  `json:"subject"`
		ListedAs string  `json:"listed_as"`
		Tenant   string  `json:"tenant"`
		Revision string  `json:"revision"`
		Position *uint32 `json:"position"`
		Event    struct {
			OccurredAt string `json:"occurred_at"`
		} `json:"event"`
	}
	decodeErr := json.Unmarshal(value, &line)
	revision, revisionErr := consent.ParseRevision(line.Revision)
	occurredAt, timeErr := time.Parse(time.RFC3339, line.Event.OccurredAt)

	hasFields := line.Subject != "" && line.Tenant != "" && line.Revision != "" &&
		line.Position != nil
	if !hasFields || errors.Join(decodeErr, revisionErr, timeErr) != nil {
		return "", eventRef{}, errors.New("not an event: pass whole lines of 'consentd subject " +
			"history --ids', as jq's select prints them")
	}
	if line.Tenant != tenant {
		return "", eventRef{}, fmt.Errorf("the event belongs to tenant %q, not %q: set --tenant, "+
			"and use one file per tenant", line.Tenant, tenant)
	}

	id = line.Subject
	if withoutPadding(line.ListedAs) == id {
		id = line.ListedAs
	}
	return id, eventRef{revision, *line.Position, consent.TimeOf(occurredAt)}, nil
}
