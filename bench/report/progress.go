package report

import (
	"fmt"
	"io"
	"time"
)

// A ProgressStyle is a way to display progress.
type ProgressStyle int

// Progress styles.
const (
	NoProgress    ProgressStyle = iota // displays nothing
	LiveProgress                       // overwrites one line of a terminal
	PlainProgress                      // writes a line every few seconds, for logs
)

// plainInterval is the minimum interval between PlainProgress lines.
const plainInterval = 5 * time.Second

// Progress displays the progress of a run. It isn't safe for concurrent use.
type Progress struct {
	w      io.Writer
	style  ProgressStyle
	width  func() int
	shown  bool
	last   time.Time
	at     float64 // Moment.At of the previous update
	errors uint64  // errors of this run
}

// NewProgress returns a Progress that writes to w. It calls width before each redraw, in case the
// terminal was resized. If width is nil or returns 0 or less, it assumes 80 columns.
func NewProgress(w io.Writer, style ProgressStyle, width func() int) *Progress {
	return &Progress{w: w, style: style, width: width, last: time.Now()}
}

// Show displays an interval's results and the remaining time. LiveProgress rewrites its line on
// each call, and PlainProgress writes a line at most every 5 seconds. m.At is zero or negative
// during the warm-up. If m.At decreases, Show assumes a new run and resets the error count.
func (p *Progress) Show(m Moment, left time.Duration) {
	if m.At < p.at {
		p.errors = 0
	}
	p.at = m.At
	if m.At > 0 {
		p.errors += m.Errors
	}
	switch p.style {
	case LiveProgress:
		p.shown = true
		width := 80
		if p.width != nil && p.width() > 0 {
			width = p.width()
		}
		// Truncate to the terminal width, because a carriage return can't overwrite a wrapped line.
		line := []rune(p.line(m, left))
		fmt.Fprintf(p.w, "\r\x1b[K%s", string(line[:min(len(line), width-1)]))
	case PlainProgress:
		if time.Since(p.last) >= plainInterval {
			p.last = time.Now()
			fmt.Fprintln(p.w, p.line(m, left))
		}
	case NoProgress:
	}
}

// Clear erases the live line. Call it before writing other output, and at the end.
func (p *Progress) Clear() {
	if p.shown {
		fmt.Fprint(p.w, "\r\x1b[K")
		p.shown = false
	}
}

func (p *Progress) line(m Moment, left time.Duration) string {
	phase := "warming up"
	errors := ""
	if m.At > 0 {
		phase = secondsText(float64(int64(m.At + 0.5)))
		errors = "no errors"
		if p.errors > 0 {
			errors = FormatNumber(float64(p.errors)) + " " + plural("error", int(p.errors))
		}
	}

	latency := ""
	if m.Rate > 0 {
		latency = fmt.Sprintf("p50 %s, p99 %s", FormatMicros(m.P50), FormatMicros(m.P99))
	}

	rest := secondsText(left.Round(time.Second).Seconds()) + " left"
	return phase + ": " + joinNonEmpty(", ", quantityText(m.Rate, "/s"), latency, errors, rest)
}
