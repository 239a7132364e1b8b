package cli

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
)

// progressInterval is the minimum interval between updates of the progress line.
const progressInterval = 200 * time.Millisecond

// Progress displays a progress line for a long-running command. It is a no-op without a terminal.
type Progress struct {
	cli   *Context
	shown bool
	last  time.Time

	// The time of the first update, and the amount of work already done at that time.
	beganAt time.Time
	began   int64
}

// NewProgress returns a progress line that appears after progressInterval.
func (c *Context) NewProgress() *Progress { return &Progress{cli: c, last: time.Now()} }

// Wait shows a status message until the line is updated or cleared.
func (p *Progress) Wait(text string) {
	if p.cli.OnTerminal() {
		fmt.Fprintf(p.cli.Stderr, "\r\x1b[K%s ...", text)
		p.shown = true
	}
}

// Show updates the progress line. It omits the percentage and ETA if total is unknown.
func (p *Progress) Show(rows uint64, done, total int64) {
	p.Renew(done, total, func() string { return fmt.Sprintf("%d rows", rows) })
}

// ShowBytes updates the line for a number of bytes.
func (p *Progress) ShowBytes(done, total int64) {
	p.Renew(done, total, func() string { return BytesText(done) })
}

// Renew updates the line with a custom label, which is computed only if the line is redrawn.
func (p *Progress) Renew(done, total int64, what func() string) {
	if p.beganAt.IsZero() || done < p.began {
		p.beganAt, p.began = time.Now(), done
	}
	if !p.cli.OnTerminal() || time.Since(p.last) < progressInterval {
		return
	}
	p.last, p.shown = time.Now(), true
	fmt.Fprintf(p.cli.Stderr, "\r\x1b[K%s%s", what(),
		RemainingText(done, total, done-p.began, p.last.Sub(p.beganAt)))
}

// RemainingText formats the percentage done and, after the first second, an ETA. The last two
// arguments give the rate: an amount of work, and the time it took.
func RemainingText(done, total, part int64, took time.Duration) string {
	if total == 0 {
		return ""
	}
	done = min(done, total)
	text := fmt.Sprintf(", %d %%", done*100/total)
	if part > 0 && took >= time.Second {
		left := time.Duration(float64(took) * float64(total-done) / float64(part))
		text += fmt.Sprintf(", %s left", left.Round(time.Second))
	}
	return text
}

// Messagef writes a message above the line.
func (p *Progress) Messagef(text string, args ...any) {
	p.Clear()
	p.cli.Messagef(text, args...)
}

// Clear removes the line.
func (p *Progress) Clear() {
	if p.shown {
		fmt.Fprint(p.cli.Stderr, "\r\x1b[K")
		p.shown = false
	}
}

// ErrNotConfirmed is returned when the user doesn't confirm.
var ErrNotConfirmed = errors.New("not confirmed: nothing was changed")

// Confirm asks for confirmation. Without a terminal, as in a script, it requires --yes.
func (c *Context) Confirm(question string, yes bool) error {
	if yes {
		return nil
	}
	if !IsTerminal(c.Stdin) {
		return UsageErrorf("confirmation required, and there is no terminal: add --yes to confirm")
	}
	return ReadYes(c.Stdin, c.Stderr, question)
}

// ReadYes prompts for confirmation, and returns nil only for the full word "yes".
func ReadYes(in io.Reader, out io.Writer, question string) error {
	fmt.Fprintf(out, "%s Type yes to continue: ", question)
	answer, err := bufio.NewReader(in).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if !strings.EqualFold(strings.TrimSpace(answer), "yes") {
		return ErrNotConfirmed
	}
	return nil
}
