package checkcmd

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/wording"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// watchLine is a line of watch -o ndjson. docs/cli.md describes it.
type watchLine struct {
	Type    string     `json:"type"`
	Time    string     `json:"time"`
	Subject string     `json:"subject,omitempty"`
	Allowed *bool      `json:"allowed,omitempty"`
	Reason  string     `json:"reason,omitempty"`
	Cause   watchCause `json:"cause,omitempty"`
	// Subjects is set for type "current", and Message for type "interrupted".
	Subjects *int   `json:"subjects,omitempty"`
	Message  string `json:"message,omitempty"`
}

// watchOutput prints answers as JSON Lines or as text. In text mode, status goes to standard error.
type watchOutput struct {
	cli      *cli.Context
	lines    *bufio.Writer
	json     *json.Encoder // wraps the buffered writer above
	complete bool          // all answers were printed at least once
	aliveAt  time.Time     // time of the last "current" line
	cause    string        // why the watch is interrupted; empty while its answers are current
}

// watchHeartbeat is the interval between heartbeat lines.
const watchHeartbeat = 10 * time.Second

func newWatchOutput(c *cli.Context) *watchOutput {
	lines := bufio.NewWriterSize(c.Stdout, 64<<10)
	encoder := json.NewEncoder(lines)
	encoder.SetEscapeHTML(false)
	return &watchOutput{cli: c, lines: lines, json: encoder}
}

// errOutput is returned when writing an answer fails, usually because the pipe is closed.
var errOutput = errors.New("failed to write to standard output")

func outputError(err error) error {
	if err != nil {
		err = fmt.Errorf("%w: %w", errOutput, err)
	}
	return err
}

func (o *watchOutput) flush() error { return outputError(o.lines.Flush()) }

// answer prints an initial answer or, if cause is set, a change.
func (o *watchOutput) answer(subject string, reason consent.Reason, cause watchCause) error {
	return o.print(subject, cli.NameOf(consentv1.Reason(reason)), reason.Allows(), cause)
}

// reject denies subjects that can no longer be checked, so that their last line doesn't allow them.
// The reason is the one that the client packages return for an invalid id.
func (o *watchOutput) reject(subjects []string) error {
	for _, subject := range subjects {
		if err := o.print(subject, "NO_ID", false, causeNone); err != nil {
			return err
		}
	}
	return o.flush()
}

func (o *watchOutput) print(subject, name string, allowed bool, cause watchCause) error {
	if o.cli.Format != cli.FormatTable {
		kind := "answer"
		if cause != causeNone {
			kind = "change"
		}
		return o.write(watchLine{
			Type:    kind,
			Subject: subject,
			Allowed: &allowed,
			Reason:  name,
			Cause:   cause,
		})
	}
	line := fmt.Sprintf("%s  %-5s  %-20s  %s", time.Now().Format(time.TimeOnly),
		cli.AllowText(allowed), name, cli.OneLine(subject))
	if cause != causeNone {
		line += fmt.Sprintf("  (changed by %s)", causeText[cause])
	}
	_, err := o.lines.WriteString(cli.PlainText(line) + "\n")
	return outputError(err)
}

var causeText = map[watchCause]string{
	causeEvent:  "an event",
	causeTime:   "time",
	causePolicy: "the policy",
}

// current marks the end of a full set of answers.
func (o *watchOutput) current(reasons []consent.Reason) error {
	o.complete, o.aliveAt = true, time.Time{}
	o.cause = ""
	if o.cli.Format != cli.FormatTable {
		return o.heartbeat(len(reasons))
	}
	allowed := 0
	for _, reason := range reasons {
		if reason.Allows() {
			allowed++
		}
	}
	o.cli.Messagef("%s, %d allowed. Watching for changes (Ctrl-C to stop).",
		wording.CountOf(len(reasons), "id"), allowed)
	return nil
}

// heartbeat prints a "current" line if one is due. Without heartbeats, neither end of the pipe
// would notice that the other is gone until the next change.
func (o *watchOutput) heartbeat(subjects int) error {
	if o.cli.Format == cli.FormatTable || time.Since(o.aliveAt) < watchHeartbeat {
		return nil
	}
	o.aliveAt = time.Now()
	return cmp.Or(o.write(watchLine{Type: "current", Subjects: &subjects}), o.flush())
}

// interrupted warns that the watch was interrupted, so the answers may be stale until they are all
// printed again. It doesn't repeat the warning while the cause stays the same.
func (o *watchOutput) interrupted(why error) error {
	text, _ := o.cli.ErrorText(why)
	if text == o.cause {
		return nil
	}

	o.cause = text
	if o.cli.Format == cli.FormatTable {
		o.cli.Messagef("watch interrupted, results may be stale: %s", text)
		return nil
	}
	return cmp.Or(o.write(watchLine{Type: "interrupted", Message: text}), o.flush())
}

func (o *watchOutput) write(line watchLine) error {
	line.Time = cli.TimeText(time.Now())
	return outputError(o.json.Encode(line))
}
