package lists

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"slices"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// eventOutline is what can be told of JSON that may not be a valid event.
type eventOutline struct {
	keys []string            // of the object, up to a fault in its syntax
	kind consentv1.EventKind // 0 if it is missing, unknown or given twice
	// hasScope is set if scope is an object, which no cell of a table is.
	hasScope bool
}

func outlineEvent(text []byte) eventOutline {
	var outline eventOutline
	object := json.NewDecoder(bytes.NewReader(text))
	if start, err := object.Token(); err != nil || start != json.Delim('{') {
		return outline
	}

	for object.More() {
		token, err := object.Token()
		var value any
		if err != nil || object.Decode(&value) != nil {
			break
		}
		key := scalarText(token)
		if key == "kind" && slices.Contains(outline.keys, key) {
			return eventOutline{keys: outline.keys}
		}
		if key == "kind" {
			// An unknown name gives 0.
			kind, _ := parseEnum(scalarText(value), "EVENT_KIND_", consentv1.EventKind_value)
			outline.kind = consentv1.EventKind(kind)
		}
		if _, isObject := value.(map[string]any); isObject && key == "scope" {
			outline.hasScope = true
		}
		outline.keys = append(outline.keys, key)
	}
	return outline
}

// isEvent reports whether the JSON is meant as an event, whatever its faults.
func (o eventOutline) isEvent() bool {
	has := func(key string) bool { return slices.Contains(o.keys, key) }
	switch {
	case has("allowed"): // the output of watch
		return false
	case o.kind != 0:
		return has("subject") || has("scope")
	case o.hasScope:
		return has("subject")
	}
	return has("subject") && has("kind") && has("scope")
}

// rejectEvent rejects the row of an unreadable event. It may be an opt-out unless it is a whole
// object of another kind: a line that is cut off may run into the next one.
func (r *Row) rejectEvent(text []byte, why error) {
	kind := outlineEvent(text).kind
	r.Err = why
	r.LostOptOut = kind == 0 || isDenialKind(kind) || !json.Valid(text)
}

// maxSampledEvents is the number of values that show whether a file holds events.
const maxSampledEvents = 20

// holdsEvents reports whether a JSON file holds events, and not a table of contacts. A fault in its
// first event doesn't make it a table.
func (f *file) holdsEvents() (bool, error) {
	if f.json == jsonDocuments {
		return true, nil
	}

	found := false
	err := f.read(func(in io.Reader) error {
		events, err := f.eventRows(in)
		if err != nil {
			return err
		}

		first, err := events.nextText()
		if err != nil {
			return err
		}
		_, invalid := parseEvent(first.text)
		// In an audience, {"subject": "anna"} is a row, and no event without a kind.
		found = (invalid == nil && !f.options.isAudience()) || outlineEvent(first.text).isEvent()

		for i := 1; i < maxSampledEvents && !found; i++ {
			// After the end or a fault there is no text. Reading the rows reports the fault.
			next, _ := events.nextText()
			found = outlineEvent(next.text).isEvent()
		}
		return nil
	})
	if errors.Is(err, io.EOF) { // a stream, of which more may follow
		return true, nil
	}
	return found, err
}

// hasSecondEvent reports whether the second line of a text is an event. The first one may have lost
// its start.
func hasSecondEvent(start []byte) bool {
	_, rest, _ := bytes.Cut(start, []byte("\n"))
	second, _, _ := bytes.Cut(rest, []byte("\n"))
	return outlineEvent(second).isEvent()
}
