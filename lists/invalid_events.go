package lists

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"slices"

	"github.com/consentd/consentd/internal/api/protoevent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// eventOutline is the result of leniently parsing JSON that may not be a valid event.
type eventOutline struct {
	keys []string            // top-level keys before the first syntax error
	kind consentv1.EventKind // 0 if it is missing, unknown or given twice
	// hasScope is set if "scope" is an object, which rules out a table row.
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
			// Ignore the error: an unknown name leaves kind as 0.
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

// isEvent reports whether the JSON looks like an event, even an invalid one.
func (o eventOutline) isEvent() bool {
	has := func(key string) bool { return slices.Contains(o.keys, key) }
	switch {
	case has("allowed"): // a decision from "consentd watch"
		return false
	case o.kind != 0:
		return has("subject") || has("scope")
	case o.hasScope:
		return has("subject")
	}
	return has("subject") && has("kind") && has("scope")
}

// rejectEvent rejects a row whose event can't be parsed. The row counts as a lost opt-out unless it
// is valid JSON whose kind rules that out. Invalid JSON may be a truncated line joined to an
// opt-out.
func (r *Row) rejectEvent(text []byte, why error) {
	kind := outlineEvent(text).kind
	r.Err = why

	hasUnreadAttributes := kind == consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET
	r.LostOptOut = hasUnreadAttributes || !json.Valid(text) ||
		protoevent.LosesOptOut(&consentv1.Event{Kind: kind})
}

// maxSampledEvents is the number of JSON values that holdsEvents inspects.
const maxSampledEvents = 20

// holdsEvents reports whether a JSON file contains events rather than a contact table. It tolerates
// an invalid first event.
func (f *file) holdsEvents() (bool, error) {
	if f.json == jsonDocuments {
		return true, nil
	}

	found := false
	err := f.Read(func(in io.Reader) error {
		events := f.eventRows(in)

		first, err := events.nextText()
		if err != nil {
			return err
		}
		_, invalid := parseEvent(first.text)
		// If the list is only being checked, treat {"subject": "anna"} as a table row, not as an
		// event without a kind.
		found = (invalid == nil && !f.options.DenialsOnly) || outlineEvent(first.text).isEvent()

		for i := 1; i < maxSampledEvents && !found; i++ {
			// The text is empty at EOF or on error. The error is reported when the rows are read.
			next, _ := events.nextText()
			found = outlineEvent(next.text).isEvent()
		}
		return nil
	})
	if errors.Is(err, io.EOF) { // only the sample was read, so events may still follow
		return true, nil
	}
	return found, err
}

// hasSecondEvent reports whether the second line is an event. This detects an event file whose
// first line is truncated.
func hasSecondEvent(start []byte) bool {
	_, rest, _ := bytes.Cut(start, []byte("\n"))
	second, _, _ := bytes.Cut(rest, []byte("\n"))
	return outlineEvent(second).isEvent()
}
