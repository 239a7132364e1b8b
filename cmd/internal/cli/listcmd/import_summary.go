package listcmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// fileOutput describes how a file was interpreted.
type fileOutput struct {
	File      string         `json:"file"`
	Format    string         `json:"format"`
	Columns   []columnOutput `json:"columns"`
	Unused    []string       `json:"unused"`
	Timezone  string         `json:"timezone"`   // default time zone; empty if unknown
	DateOrder string         `json:"date_order"` // dmy, mdy, or empty
	// MinutesOnly is set if the times have no seconds, and DaysOnly if they have no time of day.
	MinutesOnly bool            `json:"minutes_only,omitempty"`
	DaysOnly    bool            `json:"days_only,omitempty"`
	Examples    []exampleOutput `json:"examples"`

	LacksZone bool `json:"-"` // a timestamp has no time zone
}

type columnOutput struct {
	Column  string `json:"column"`
	Meaning string `json:"meaning"`
}

// exampleOutput is a row with the events that it records.
type exampleOutput struct {
	Line    int            `json:"line"`
	Subject string         `json:"subject"`
	Events  []exampleEvent `json:"events"`
	Message string         `json:"message,omitempty"` // why the row is rejected or partly used
}

type exampleEvent struct {
	Kind string `json:"kind"`
	// Channel is set for an opt-out from a channel other than the list's.
	Channel string `json:"channel,omitempty"`
	At      string `json:"at,omitempty"` // empty if undated
}

// fileOutputs describes the files of a list. It leaves out files without known columns.
func fileOutputs(list *lists.Reader) []fileOutput {
	var all []fileOutput
	for _, file := range list.Schemas() {
		if len(file.Columns) == 0 {
			continue
		}

		out := fileOutput{
			File:        file.File,
			Format:      file.Format,
			Unused:      slices.Concat([]string{}, file.Unused),
			Timezone:    file.Zone,
			DateOrder:   file.DateOrder.String(),
			MinutesOnly: file.MinutesOnly,
			DaysOnly:    file.DaysOnly,
			LacksZone:   file.LacksZone,
		}
		for _, column := range file.Columns {
			out.Columns = append(out.Columns, columnOutput{column.Column, column.Meaning})
		}
		for i := range file.Examples {
			out.Examples = append(out.Examples, newExampleOutput(&file.Examples[i]))
		}
		all = append(all, out)
	}
	return all
}

// newExampleOutput converts a sample row, including only the events for its primary id.
func newExampleOutput(row *lists.Row) exampleOutput {
	example := exampleOutput{Line: row.Line, Subject: row.Subject, Events: []exampleEvent{}}
	otherIDs := slices.Sorted(slices.Values(row.OtherIDs))
	for _, event := range row.Events {
		isRepeated := !row.IsCounted(event) && row.OtherChannel(event) == ""
		_, isOtherID := slices.BinarySearch(otherIDs, event.GetSubject())
		if isRepeated || isOtherID {
			continue
		}

		shown := exampleEvent{Kind: cli.NameOf(event.GetKind()), Channel: row.OtherChannel(event)}
		if !event.GetUndated() {
			shown.At = cli.TimeText(event.GetOccurredAt().AsTime())
		}
		example.Events = append(example.Events, shown)
	}

	if err := cmp.Or(row.Err, row.LeftOut); err != nil {
		example.Message = err.Error()
	}
	return example
}

// showFiles prints how each file is interpreted and, if counted is set, the event counts.
func showFiles(c *cli.Context, files []fileOutput, list *lists.Reader, counted bool) error {
	if c.Format != cli.FormatTable || len(files) == 0 {
		return nil
	}

	var counts string
	if counted {
		var err error
		if counts, err = previewCounts(list); err != nil {
			return err
		}
	}

	return c.Print(nil, func(w io.Writer) {
		for i := range files[:min(maxShownFiles, len(files))] {
			files[i].table(w)
		}
		if more := len(files) - maxShownFiles; more > 0 {
			fmt.Fprintf(w, "and %s (use -o json to see all)\n", wording.CountOf(more, "more file"))
		}
		if leftOut := list.SkippedFiles(); len(leftOut) > 0 {
			fmt.Fprintf(w, "skipped (not a list): %s\n", strings.Join(leftOut, ", "))
		}
		if counts != "" {
			fmt.Fprintln(w, counts)
		}
		fmt.Fprintln(w)
	})
}

// previewCounts formats the event counts for the list's first rows. It returns "" if those rows
// contain no events.
func previewCounts(list *lists.Reader) (string, error) {
	events := eventCounts{}
	otherChannels := map[string]int{}
	ended, err := preview(list, maxPreviewRows, func(row lists.Row) bool {
		for _, event := range row.Events {
			if row.IsCounted(event) {
				events[cli.NameOf(event.GetKind())]++
			}
		}
		for _, channel := range row.OtherChannels {
			otherChannels[channel]++
		}
		return true
	})
	if err != nil {
		return "", err
	}

	text := strings.Trim(events.text()+", "+otherChannelsText(otherChannels), ", ")
	switch {
	case text == "":
		return "", nil
	case ended:
		return "the list says: " + text, nil
	}
	return fmt.Sprintf("the first %d rows say: %s", maxPreviewRows, text), nil
}

const (
	maxShownFiles  = 5
	maxShownUnused = 12
)

// plainMeaning rewords the column meanings for display. The JSON values must not change.
var plainMeaning = strings.NewReplacer("subject", "contact", `a "no" counts`, "opt-outs",
	`a "no"`, "opt-outs")

// table prints the interpretation of a file, so that the user can check it.
func (l *fileOutput) table(w io.Writer) {
	what := ", an export of " + l.Format
	if l.Format == "CSV" {
		what = ""
	}
	fmt.Fprintf(w, "%s%s\n", cli.OneLine(l.File), what)

	l.printColumns(w)
	l.printTimes(w)

	for i, example := range l.Examples {
		title := ""
		if i == 0 {
			title = "for example"
		}
		fmt.Fprintf(w, "  %s\t%s: %s\n", title, cli.OneLine(example.Subject),
			example.text(l.Timezone))
	}
}

// printColumns prints the columns grouped by meaning, followed by the unused columns.
func (l *fileOutput) printColumns(w io.Writer) {
	byMeaning := map[string][]string{}
	for _, column := range l.Columns {
		byMeaning[column.Meaning] = append(byMeaning[column.Meaning], column.Column)
	}
	for _, column := range l.Columns {
		if names, isPending := byMeaning[column.Meaning]; isPending {
			delete(byMeaning, column.Meaning)
			fmt.Fprintf(w, "  %s\t%s\n", plainMeaning.Replace(column.Meaning),
				cli.OneLine(strings.Join(names, ", ")))
		}
	}

	if len(l.Unused) > 0 {
		names := strings.Join(l.Unused[:min(maxShownUnused, len(l.Unused))], ", ")
		if more := len(l.Unused) - maxShownUnused; more > 0 {
			names += fmt.Sprintf(" and %d more", more)
		}
		fmt.Fprintf(w, "  not used\t%s\n", cli.OneLine(names))
	}
}

// printTimes prints how the file's dates and times are interpreted.
func (l *fileOutput) printTimes(w io.Writer) {
	switch l.DateOrder {
	case lists.DayFirst.String():
		fmt.Fprint(w, "  dates\tthe day comes first: 05/06/2024 is 5 June\n")
	case lists.MonthFirst.String():
		fmt.Fprint(w, "  dates\tthe month comes first: 05/06/2024 is 6 May\n")
	}

	isOptOut := func(column columnOutput) bool { return column.Meaning == "opt-out" }
	if l.MinutesOnly && !slices.ContainsFunc(l.Columns, isOptOut) {
		fmt.Fprint(w, "  times\twithout seconds: a confirmation within a minute is ignored, so "+
			"export the list again\n")
	}

	hasDatedConsents := slices.ContainsFunc(l.Examples, func(example exampleOutput) bool {
		return slices.ContainsFunc(example.Events, func(e exampleEvent) bool {
			return e.At != "" && e.Kind == cli.NameOf(consentv1.EventKind_EVENT_KIND_GRANTED)
		})
	})
	switch {
	case l.Timezone != "":
		fmt.Fprintf(w, "  time zone\t%s\n", l.Timezone)
	case hasDatedConsents && l.LacksZone: // the result depends on the time zone
		fmt.Fprint(w, "  time zone\tunknown: add --timezone, such as --timezone Europe/Berlin\n")
	}
}

// text describes the events of a row, with their dates if the zone is known.
func (e *exampleOutput) text(zone string) string {
	if len(e.Events) == 0 && e.Message == "" {
		return "nothing to record"
	}
	location, err := time.LoadLocation(zone)
	var texts []string
	for _, event := range e.Events {
		text := kindText(event.Kind, 1)
		if event.Channel != "" {
			text = "opt-out from " + event.Channel
		}
		at, parseErr := time.Parse(time.RFC3339, event.At)
		if zone != "" && err == nil && parseErr == nil {
			text += at.In(location).Format(" on 2 January 2006")
		}
		texts = append(texts, text)
	}
	if len(texts) == 0 {
		return e.Message
	}
	return strings.Join(texts, ", ")
}

// kindOrder is the order of event kinds in the summary.
var kindOrder = []string{
	"GRANTED", "CONFIRMED", "REQUESTED", "REFUSED", "WITHDRAWN", "OBJECTED", "UNDELIVERABLE",
	"SUPPRESSED",
}

// kindTexts holds the singular and plural name of each event kind.
var kindTexts = map[string][2]string{
	"GRANTED":       {"consent", "consents"},
	"CONFIRMED":     {"confirmation", "confirmations"},
	"REQUESTED":     {"unanswered request", "unanswered requests"},
	"REFUSED":       {"refusal", "refusals"},
	"WITHDRAWN":     {"withdrawal", "withdrawals"},
	"OBJECTED":      {"objection", "objections"},
	"UNDELIVERABLE": {"undeliverable address", "undeliverable addresses"},
	"SUPPRESSED":    {"suppression", "suppressions"},
}

func kindText(name string, count int) string {
	plain := strings.ToLower(strings.ReplaceAll(name, "_", " "))
	return cmp.Or(kindTexts[name][min(count, 2)-1], plain)
}

type eventCounts map[string]int

// otherChannelsText formats the opt-out counts for channels other than the list's.
func otherChannelsText(rows map[string]int) string {
	texts := make([]string, 0, len(rows))
	for _, channel := range cli.ByCount(rows) {
		texts = append(texts, wording.CountOf(rows[channel], "opt-out")+" from "+channel)
	}
	return strings.Join(texts, ", ")
}

func (c eventCounts) text() string {
	var counts []string
	others := slices.DeleteFunc(cli.ByCount(c), func(name string) bool {
		return slices.Contains(kindOrder, name)
	})
	for _, name := range slices.Concat(kindOrder, others) {
		if n := c[name]; n > 0 {
			counts = append(counts, fmt.Sprintf("%d %s", n, kindText(name, n)))
		}
	}
	return strings.Join(counts, ", ")
}

// maxPreviewRows limits the rows that are read to preview the event counts before an import.
const maxPreviewRows = 100_000
