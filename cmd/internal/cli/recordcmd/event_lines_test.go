package recordcmd

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/test/testrapid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// savedForms converts an events file to the forms in which jq, editors and shells save it.
var savedForms = map[string]func(string) string{
	"unchanged":        func(text string) string { return text },
	"no final newline": strings.TrimSpace,
	"blank lines":      func(text string) string { return strings.ReplaceAll(text, "\n", "\n\n") },
	"UTF-8 with BOM":   func(text string) string { return textfile.BOM + text },
	"PowerShell": func(text string) string {
		units := utf16.Encode([]rune("\ufeff" + strings.ReplaceAll(text, "\n", "\r\n")))
		encoded, _ := binary.Append(nil, binary.LittleEndian, units)
		return string(encoded)
	},
	"jq without -c": func(text string) string {
		var indented bytes.Buffer
		for line := range strings.Lines(text) {
			_ = json.Indent(&indented, []byte(line), "", "  ")
		}
		return indented.String()
	},
}

func drawEvent(t *rapid.T) *consentv1.RecordedEvent {
	// Whole seconds are frequent, because their milliseconds are trailing zeros.
	millis := rapid.Int64Range(0, 3).Draw(t, "seconds")*1000 +
		rapid.SampledFrom([]int64{0, 1, 100, 120, 999}).Draw(t, "milliseconds")
	at := timestamppb.New(time.UnixMilli(1.7e12 + millis))
	revision := consent.Revision{Epoch: 1, Index: rapid.Uint64Min(1).Draw(t, "index")}
	return &consentv1.RecordedEvent{
		Event: &consentv1.Event{Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN, OccurredAt: at},
		Stamp: at, Revision: revision.String(), Position: new(rapid.Uint32().Draw(t, "position")),
	}
}

// TestEventLinesRoundTrip checks that every form of a listing yields the listed events, and that a
// listing with a truncated line yields an error.
func TestEventLinesRoundTrip(t *testing.T) {
	t.Parallel()
	testrapid.Check(t, func(t *rapid.T) {
		ids := rapid.SliceOfNDistinct(rapid.StringN(1, 20, -1), 1, 4, rapid.ID).Draw(t, "ids")
		var listing []byte
		want := map[string][]eventRef{}
		for _, id := range ids {
			history := rapid.SliceOfN(rapid.Custom(drawEvent), 1, 3).Draw(t, "history")
			lines, err := eventLines("shop", id, history)
			if err != nil {
				t.Fatal(err)
			}
			listing = append(listing, lines...)
			for _, event := range history {
				want[id] = append(want[id], refOf(event))
			}
		}

		for name, save := range savedForms {
			got, err := readEventLines(strings.NewReader(save(string(listing))), "f", "shop")
			if err != nil || len(got) != len(ids) {
				t.Fatalf("readEventLines(%s) = %v, %v, want %d ids", name, got, err, len(ids))
			}
			for i, of := range got {
				isRef := func(line eventLine, ref eventRef) bool { return line.eventRef == ref }
				if of.id != ids[i] || !slices.EqualFunc(of.lines, want[of.id], isRef) {
					t.Fatalf("readEventLines(%s)[%d] = %v, want %q with %v", name, i, of, ids[i],
						want[ids[i]])
				}
			}
		}

		end := rapid.IntRange(1, len(listing)-1).Draw(t, "end")
		isWholeLine := listing[end] == '\n' || listing[end-1] == '\n'
		_, err := readEventLines(bytes.NewReader(listing[:end]), "f", "shop")
		if (err == nil) != isWholeLine {
			t.Fatalf("readEventLines(%q) = %v, want an error: %t", listing[:end], err, !isWholeLine)
		}
	})
}

// TestListedTimesCompareAsStrings checks the property that a jq filter on times relies on.
func TestListedTimesCompareAsStrings(t *testing.T) {
	t.Parallel()
	testrapid.Check(t, func(t *rapid.T) {
		events := rapid.SliceOfN(rapid.Custom(drawEvent), 2, 2).Draw(t, "events")
		var lines [2]listedEvent
		for i := range lines {
			text, _ := eventLines("shop", "anna", events[i:i+1])
			if err := json.Unmarshal(text, &lines[i]); err != nil {
				t.Fatal(err)
			}
		}

		want := events[0].GetStamp().AsTime().Compare(events[1].GetStamp().AsTime())
		if strings.Compare(lines[0].Stamp, lines[1].Stamp) != want ||
			strings.Compare(lines[0].Event.OccurredAt, lines[1].Event.OccurredAt) != want {
			t.Fatalf("the times of %+v don't compare as %d", lines, want)
		}
	})
}

func FuzzReadEventLines(f *testing.F) {
	const line = `{"subject":"anna","tenant":"shop","revision":"AQAAAAAAAAAFAAAAAAAAAAc",` +
		`"position":0,"event":{"occurred_at":"2026-01-10T09:00:00.000Z"}}` + "\n"
	for _, save := range savedForms {
		f.Add([]byte(save(line + line)))
	}

	f.Fuzz(func(t *testing.T, file []byte) {
		ids, err := readEventLines(bytes.NewReader(file), "f", "shop")
		if (err == nil) != (len(ids) > 0) {
			t.Fatalf("readEventLines = %v, %v, want either ids or an error", ids, err)
		}

		isSeen := map[string]bool{}
		for _, of := range ids {
			if of.id == "" || isSeen[of.id] || len(of.lines) == 0 {
				t.Fatalf("readEventLines = %v, want distinct ids with lines", ids)
			}
			isSeen[of.id] = true

			for _, line := range of.lines {
				if line.number < 1 || line.number > bytes.Count(file, []byte("\n"))+1 {
					t.Fatalf("line number = %d, want a line of the file", line.number)
				}
			}
		}
	})
}
