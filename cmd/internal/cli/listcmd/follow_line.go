package listcmd

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// streamLine is one line of an event stream.
type streamLine struct {
	number   uint64
	position string
	after    string           // the most recent position before this line
	event    *consentv1.Event // nil for a position-only or unparsable line
	err      error            // why the event can't be recorded

	settled  bool // recorded or skipped
	isUrgent bool // has an unrecorded blocking event or blocking attributes
}

// reopen marks the line for resending if its event is valid.
func (l *streamLine) reopen() {
	if l.event == nil || l.err != nil {
		return
	}
	l.settled = false
	_, l.isUrgent = event.BlockingPart(people.EventOf(l.event))
}

// isUnreadable reports whether the line may be an opt-out that can't be recorded.
func (l streamLine) isUnreadable() bool { return l.err != nil && !l.settled }

// name returns the line's number and position for messages.
func (l *streamLine) name() string {
	switch {
	case l.position != "":
		return fmt.Sprintf("line %d (position %s)", l.number, l.position)
	case l.after != "":
		return fmt.Sprintf("line %d (after position %s)", l.number, l.after)
	}
	return fmt.Sprintf("line %d", l.number)
}

const (
	maxStreamLine = 256 << 10 // bytes
	// maxClockLead is how far ahead the source's clock may run. A consent dated up to this far in
	// the future is delayed until its timestamp has passed.
	maxClockLead = 10 * time.Second
)

// readStream parses the input into lines, and closes the channel at EOF or after a read error.
func readStream(ctx context.Context, in io.Reader, o lists.Options, lines chan<- streamLine) {
	defer close(lines)
	scanner := bufio.NewScanner(in)
	scanner.Buffer(nil, maxStreamLine)
	lastPosition := ""
	for number, more := uint64(1), true; more; number++ {
		more = scanner.Scan()

		var line streamLine
		switch {
		case more && len(bytes.TrimSpace(scanner.Bytes())) > 0:
			o.Now = time.Now().Add(maxClockLead)
			line = parseStreamLine(scanner.Bytes(), o)
		case more || scanner.Err() == nil: // blank line or EOF
			continue
		case errors.Is(scanner.Err(), bufio.ErrTooLong):
			line.err = fmt.Errorf("line exceeds %d KiB", maxStreamLine>>10)
		default:
			line.err = scanner.Err()
		}
		line.number = number
		line.after = lastPosition
		lastPosition = cmp.Or(line.position, lastPosition)

		select {
		case lines <- line:
		case <-ctx.Done():
			return
		}
	}
}

// parseStreamLine reads an event, or an object with a position and an event.
func parseStreamLine(text []byte, o lists.Options) (line streamLine) {
	text = bytes.TrimPrefix(text, []byte(textfile.BOM)) // a stream may join several files
	var ev []byte
	line.position, ev, line.err = splitStreamLine(text)
	if !utf8.Valid(text) && !errors.Is(line.err, errSourceFailed) {
		line.err = errLineEncoding
	}
	if line.err != nil || ev == nil {
		return line
	}
	line.event, line.err = lists.ParseEvent(ev, o)
	if line.err != nil {
		return line
	}

	// The server may treat an imported blocking event without a timestamp as a replay, but a
	// streamed event has just happened. Give it a future timestamp, which the server replaces with
	// the arrival time.
	known := people.EventOf(line.event)
	if known.IsDenial() && !known.Undated && known.WithPlausibleTime().OccurredAt == 0 {
		line.event.OccurredAt = timestamppb.New(event.MaxTime.Std())
	}
	return line
}

// errLineEncoding is returned for a line that textfile.DecodeStream has marked as invalid.
var errLineEncoding = errors.New("the line isn't in the stream's encoding, so it wasn't " +
	"recorded, even if it is an opt-out, because its id may be misread: send UTF-8 and omit " +
	"--encoding, or name the encoding of all lines, such as --encoding windows-1252")

// errSourceFailed is returned when the stream's producer reports an error.
var errSourceFailed = errors.New("the event producer reported an error")

// splitStreamLine splits an envelope into its position and event. Any other object is returned as a
// bare event.
func splitStreamLine(text []byte) (position string, ev []byte, err error) {
	object := json.NewDecoder(bytes.NewReader(text))
	if start, err := object.Token(); err != nil || start != json.Delim('{') {
		return "", nil, errors.New("not a JSON object")
	}

	seen := map[any]bool{}
	for object.More() {
		key, err := object.Token()
		if err != nil {
			return position, nil, err
		}

		// The first key distinguishes a bare event from an envelope.
		isEnvelopeKey := key == "position" || key == "event" || key == "error"
		if len(seen) == 0 && !isEnvelopeKey {
			return "", text, nil
		}

		var value json.RawMessage
		if err := object.Decode(&value); err != nil {
			return position, nil, fmt.Errorf("invalid JSON in %s: %w", key, err)
		}
		if seen[key] {
			return position, nil, fmt.Errorf("duplicate key %q", key)
		}
		seen[key] = true

		switch key {
		case "position":
			if position, err = positionText(value); err != nil {
				return "", nil, err
			}
		case "event":
			ev = value
		case "error":
			return position, nil, sourceError(position, value)
		default:
			return position, nil, fmt.Errorf(`unknown key %q: expected `+
				`{"position": "…", "event": {…}}`, key)
		}
	}

	if err := checkObjectEnd(object); err != nil {
		return position, nil, err
	}
	if len(seen) == 0 {
		return "", nil, errors.New("empty JSON object")
	}
	return position, ev, nil
}

// sourceError converts an error that the producer reported in the stream. An error with a position
// is specific to that message and would recur after a restart, so it doesn't wrap errSourceFailed.
func sourceError(position string, value json.RawMessage) error {
	text := string(bytes.Trim(value, `"`))
	if position != "" {
		return errors.New(text)
	}
	return fmt.Errorf("%w: %s", errSourceFailed, text)
}

// checkObjectEnd reads the closing brace of an object, which must be the end of the input.
func checkObjectEnd(object *json.Decoder) error {
	if _, err := object.Token(); err != nil {
		return errors.New("truncated JSON object")
	}
	if _, err := object.Token(); !errors.Is(err, io.EOF) {
		return errors.New("unexpected text after the JSON object")
	}
	return nil
}

// positionText returns a JSON string unquoted, and any other value as compact JSON.
func positionText(value json.RawMessage) (string, error) {
	var text string
	if json.Unmarshal(value, &text) != nil {
		var compact bytes.Buffer
		err := json.Compact(&compact, value)
		return compact.String(), err
	}
	if strings.ContainsAny(text, "\r\n") {
		return "", errors.New("position contains a line break")
	}
	return text, nil
}
