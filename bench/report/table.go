package report

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
)

// writeTable writes a report as a text table: settings, environment, metrics, errors, notes and
// verdicts. Several runs are summarized by median, minimum and maximum.
func writeTable(w io.Writer, r *Report) error {
	var lines []string
	for _, part := range [][]string{
		r.settingsLines(),
		r.environmentLines(),
		r.figureLines(),
		r.errorLines(),
		r.noteLines(),
		r.verdictLines(),
	} {
		// Follow each non-empty section with a blank line.
		part = slices.DeleteFunc(part, func(line string) bool { return line == "" })
		if len(part) > 0 {
			lines = append(lines, part...)
			lines = append(lines, "")
		}
	}

	_, err := io.WriteString(w, strings.Join(lines, "\n"))
	return err
}

func (r *Report) settingsLines() []string {
	s := r.Settings
	return []string{
		joinNonEmpty(", ", s.Scenario+": "+s.loadText(), s.durationText()),
		sanitize("target: " + s.targetText() + " (" + s.Transport + ")"),
		"test data: " + s.datasetText(),
		ifSet("client: %s", sanitize(s.clientText())),
	}
}

func (r *Report) environmentLines() []string {
	e := r.Environment
	return []string{
		joinNonEmpty(", ", "consentd "+e.program(), e.Toolchain, began(r)),
		joinNonEmpty(", ", e.Processor, e.processors(), e.memory(), e.Kernel),
		joinNonEmpty("; ", ifSet("load average at start: %s", e.Load),
			ifSet("limits: %s", e.Limits), e.placeText()),
		ifSet("server: %s", sanitize(e.ServerInfo)),
	}
}

func (r *Report) figureLines() []string {
	rows := r.shownFigures()
	if len(rows) == 0 {
		return []string{"No results: no run completed."}
	}

	hasSpread := len(r.Runs) > 1
	return tabulated(func(w io.Writer) {
		if hasSpread {
			fmt.Fprintf(w, "FIGURE\tMEDIAN\tMIN\tMAX\tSPREAD\n")
		}
		for _, row := range rows {
			fmt.Fprintf(w, "%s\t%s", row.Label, quantityText(row.Spread.Median, row.Unit))
			if hasSpread {
				fmt.Fprintf(w, "\t%s\t%s\t%s", quantityText(row.Spread.Min, row.Unit),
					quantityText(row.Spread.Max, row.Unit), spreadText(row.Spread, row.Unit))
			}
			fmt.Fprintln(w)
		}
	})
}

func (r *Report) errorLines() []string {
	rows := r.errorRows()
	if len(rows) == 0 {
		return nil
	}

	table := tabulated(func(w io.Writer) {
		for _, row := range rows {
			fmt.Fprintf(w, "  %s\t%s\n", row[0], row[1])
		}
	})
	return append([]string{"Errors in all runs:"}, table...)
}

func (r *Report) noteLines() (lines []string) {
	for _, note := range r.notes() {
		lines = append(lines, "Note: "+note)
	}
	return lines
}

func (r *Report) verdictLines() []string {
	if len(r.Verdicts) == 0 {
		return nil
	}

	table := tabulated(func(w io.Writer) {
		for _, v := range r.Verdicts {
			fmt.Fprintf(w, "%s\t%s\t%s\n", v.statusText(), sanitize(v.Threshold), v.gotText())
		}
	})
	return append(table, r.verdictSummary())
}

// loadText describes the load.
func (s Settings) loadText() string {
	if s.Caches == 0 {
		return s.loopText()
	}
	return fmt.Sprintf("%s %s, %s writes/s, %s", FormatNumber(float64(s.Caches)),
		plural("cache", s.Caches), FormatNumber(s.WriteRate), s.loopText())
}

// loopText describes how requests are made.
func (s Settings) loopText() string {
	connections := ""
	if s.Connections > 1 {
		connections = fmt.Sprintf(" over %d connections", s.Connections)
	}
	if s.Loop == "closed" {
		workers := FormatNumber(float64(s.Callers)) + " " + plural("worker", s.Callers)
		return "closed loop with " + workers + connections
	}
	load := fmt.Sprintf("open loop at %s requests/s", FormatNumber(s.Rate))
	if s.Rate == 0 {
		load = "open loop at multiples of the peak throughput"
	}
	limit := fmt.Sprintf("at most %d in flight%s", s.Callers, connections)
	return load + " (" + joinNonEmpty(", ", ifSet("%s arrivals", s.Arrivals), limit) + ")"
}

// targetText rewords Settings.Target for display. The stored wording can't change, because Compare
// matches it against older reports.
func (s Settings) targetText() string {
	return strings.NewReplacer(" beside ", " and ", " of its own", " started by bench").
		Replace(s.Target)
}

func (s Settings) durationText() string {
	length := secondsText(s.Seconds)
	if s.Repeats > 1 {
		length = fmt.Sprintf("%d runs of %s", s.Repeats, length)
	}
	if s.Warmup > 0 {
		length += " after " + secondsText(s.Warmup) + " of warm-up"
	}
	return length
}

func (s Settings) datasetText() string {
	distribution := "uniform distribution"
	if s.Skew > 0 {
		distribution = "Zipf distribution with exponent " + FormatNumber(s.Skew)
	}

	text := fmt.Sprintf("%s ids, %s, %s allowed, seed %d",
		FormatNumber(float64(s.Subjects)), distribution, shareText(s.Allowed), s.Seed)
	if s.NewVisitors > 0 {
		text += "; " + shareText(s.NewVisitors) + " of the checks for new visitors"
	}
	return text
}

func began(r *Report) string {
	if r.Began.IsZero() {
		return ""
	}
	return r.Began.UTC().Format("2006-01-02 15:04:05 MST")
}

// program returns the version of consentd and its commit.
func (e Environment) program() string {
	return joinNonEmpty(" ", e.Version, ifSet("(%s)", e.Commit))
}

func (e Environment) processors() string {
	return ifSet("%d "+plural("CPU", e.Processors), e.Processors)
}

func (e Environment) memory() string {
	if e.MemoryGiB == 0 {
		return ""
	}
	return FormatNumber(e.MemoryGiB) + " GiB"
}

func (e Environment) placeText() string {
	if e.SameHost {
		return "load generator and server on the same host"
	}
	return ""
}

// shownFigure is a row of the metrics table.
type shownFigure struct {
	Name, Label, Unit string
	Spread            Spread
}

// shownFigures returns the metrics that all runs measured, in display order.
func (r *Report) shownFigures() []shownFigure {
	if len(r.Runs) == 0 {
		return nil
	}

	var rows []shownFigure
	add := func(name, label string) {
		if s, unit, found := r.Spread(name); found {
			rows = append(rows, shownFigure{name, label, unit, s})
		}
	}

	units := sanitize(r.Runs[0].Unit)
	oneUnit := strings.TrimSuffix(units, "s")
	differsFromRate := func(run Result) bool { return run.Units != run.Rate }
	answeredAfterTimeout := func(run Result) bool { return run.RateAfterTimeout > 0 }
	for _, f := range (Result{}).standardFigures() {
		switch {
		case f.name == "rate":
			add(figureOffered, "requests offered")
			add(f.name, f.label)
			if slices.ContainsFunc(r.Runs, answeredAfterTimeout) {
				add(figureInTime, "answered in time")
			}
		case f.name == "units":
			if units != "" && slices.ContainsFunc(r.Runs, differsFromRate) {
				add(f.name, units)
			}
		case r.Settings.Caches > 0 && strings.HasSuffix(f.name, "cpu"):
			// Omit CPU time per check, which would be misleading because it includes fan-out and
			// writes.
		case oneUnit != "" && strings.HasSuffix(f.name, "cpu"):
			add(f.name, f.label+" per "+oneUnit)
		default:
			add(f.name, f.label)
		}
	}

	for _, name := range r.extraNames() {
		add(name, sanitize(name))
	}
	return rows
}

// tabulated aligns the tab-separated output of the write callback into columns, and returns the
// lines.
func tabulated(write func(io.Writer)) []string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	write(w)
	_ = w.Flush() // can't fail: writes to memory
	lines := strings.Split(strings.TrimSuffix(text.String(), "\n"), "\n")
	for n := range lines {
		lines[n] = strings.TrimRight(lines[n], " ")
	}
	return lines
}

// errorRows returns error counts by kind across all runs, most frequent first.
func (r *Report) errorRows() (rows [][2]string) {
	all := map[string]uint64{}
	for _, run := range r.Runs {
		for kind, n := range run.ErrorsBy {
			all[kind] += n
		}
	}
	for _, kind := range slices.SortedFunc(maps.Keys(all), func(a, b string) int {
		return cmp.Or(cmp.Compare(all[b], all[a]), strings.Compare(a, b))
	}) {
		rows = append(rows, [2]string{sanitize(kind), FormatNumber(float64(all[kind]))})
	}
	return rows
}

// notes returns the report's warnings: an interruption, and the notes of the runs.
func (r *Report) notes() (all []string) {
	if r.Interrupted {
		all = append(all, fmt.Sprintf("interrupted: the report has %d of %d runs, and the last "+
			"may be incomplete", len(r.Runs), max(r.Settings.Repeats, len(r.Runs))))
	}
	return append(all, r.runNotes()...)
}

// runNotes returns the distinct notes of all runs. A note that applies to only some runs lists
// their numbers.
func (r *Report) runNotes() (all []string) {
	var order []string
	runs := map[string][]string{}
	for n, run := range r.Runs {
		for _, note := range run.Notes {
			if runs[note] == nil {
				order = append(order, note)
			}
			runs[note] = append(runs[note], strconv.Itoa(n+1))
		}
	}

	for _, note := range order {
		of := ""
		if len(runs[note]) < len(r.Runs) {
			of = " (" + plural("run", len(runs[note])) + " " + strings.Join(runs[note], ", ") + ")"
		}
		all = append(all, sanitize(note)+of)
	}
	return all
}

// statusText returns whether the threshold is met, for display.
func (v Verdict) statusText() string {
	if v.Met {
		return "met"
	}
	return "NOT MET"
}

// gotText returns the value that was compared with the threshold.
func (v Verdict) gotText() string {
	if v.Why != "" {
		return sanitize(v.Why)
	}
	// Parsing fails only for a corrupt report, in which case the value is printed without a unit.
	t, _ := parseThreshold(v.Threshold)
	return quantityText(v.Got, t.Unit)
}

func (r *Report) verdictSummary() string {
	all := len(r.Verdicts)
	missed := 0
	for _, v := range r.Verdicts {
		if !v.Met {
			missed++
		}
	}

	// The max-rate metric is present only in --find-max reports.
	found, _, _ := r.Spread("max-rate")
	maxRate := math.Round(found.Median)

	switch {
	case r.Interrupted:
		return "No verdict: the benchmark was interrupted."
	case missed == 0 && maxRate > 0:
		return fmt.Sprintf("PASS: up to %s requests/s.", FormatNumber(maxRate))
	case missed == 0 && all == 1:
		return "PASS: the threshold is met."
	case missed == 0:
		return fmt.Sprintf("PASS: %d of %d thresholds are met.", all, all)
	case all == 1:
		return "FAIL: the threshold isn't met."
	default:
		return fmt.Sprintf("FAIL: %d of %d thresholds aren't met.", missed, all)
	}
}
