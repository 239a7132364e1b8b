package listcmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/importer"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// follower records a stream of events.
//
// Each write sends the lines that have accumulated so far, so a lone event is recorded immediately
// and a fast stream is batched. Writes use live imports, which tolerate resent lines and clock
// skew.
//
// An input line may carry its position in the source. Printing that position acknowledges the line
// and all earlier lines. If the server can't accept a line yet, acknowledgments stop there, but
// later lines are still recorded, so a consent blocked by a restore never delays a withdrawal. The
// whole backlog is later resent in order. This is necessary because the server replaces an
// opt-out's future timestamp with its arrival time, which may precede the consent that it must
// override.
//
// While the server rejects consents, the follower sends only blocking events, and retries the first
// line of the backlog as a probe. If the backlog fills up, it drops lines rather than delay a
// withdrawal. It prints no position from then on, and fails once the probe succeeds, so that the
// source is read again from its checkpoint.
type follower struct {
	cli     *cli.Context
	flags   *importFlags
	server  *cli.Connection // nil until connected
	cluster string          // the pinned cluster id; empty until a server reports it
	number  uint64          // the import number
	epoch   uint64          // from the last response; a restore changes it
	open    []streamLine    // the backlog: input lines not yet acknowledged
	last    string          // the last position printed

	retryAt    time.Time // zero if no retry is pending
	waitReason string    // the last reported reason for waiting
	isHeld     bool      // the server is temporarily rejecting consents
	dropped    int       // the number of lines that were removed from a full backlog

	recorded, leftOut int
	uncovered         map[string]bool // undefined names that were already reported
	failsStrict       bool            // --strict is set, and a name isn't in the policy

	lostOptOuts int    // acknowledged opt-outs that may have no effect
	firstLost   string // input location of the first such opt-out
}

const (
	maxStreamBatch = 5000
	maxOpenLines   = 100_000
	streamRetry    = time.Second
	minStreamRetry = 20 * time.Millisecond
)

// followEvents records events from standard input until EOF.
func followEvents(cmd *cobra.Command, c *cli.Context, f *importFlags, args []string) error {
	if len(args) != 1 || args[0] != "-" {
		return cli.UsageErrorf("--follow requires standard input: run 'consentd import - --follow'")
	}
	if flag := flagConflictingWithFollow(cmd, f); flag != "" {
		return cli.UsageErrorf("--%s can't be combined with --follow", flag)
	}

	encoding, err := textfile.ParseEncoding(f.options.Encoding)
	if err != nil {
		return cli.UsageErrorf("%w", err)
	}

	// Detach the reader from signal cancellation. The follower stops it explicitly.
	ctx, cancel := context.WithCancel(context.WithoutCancel(cmd.Context()))
	defer cancel()
	lines := make(chan streamLine, maxStreamBatch)
	go readStream(ctx, textfile.DecodeStream(c.Stdin, encoding), lists.Options{
		Format:        lists.NDJSON,
		NoticeVersion: f.options.NoticeVersion,
	}, lines)

	stream := &follower{cli: c, flags: f, uncovered: map[string]bool{}}
	defer func() {
		if stream.server != nil {
			stream.server.Close()
		}
	}()
	err = stream.run(cmd.Context(), lines)

	undo := ""
	if stream.number != 0 {
		undo = fmt.Sprintf(" (to undo it: consentd import --undo %d)", stream.number)
	}
	c.Messagef("consentd: %s recorded, %d rejected%s", wording.CountOf(stream.recorded, "event"),
		stream.leftOut, undo)

	switch {
	case err != nil:
		return err
	case stream.recorded == 0 && stream.leftOut > 0:
		return errors.New("all events were rejected")
	case stream.lostOptOuts > 0:
		return fmt.Errorf("%s may have no effect, starting at %s: correct the reported "+
			"events, and resend them", wording.CountOf(stream.lostOptOuts, "opt-out"),
			stream.firstLost)
	case stream.failsStrict:
		return cli.SilentExit(cli.ExitUncovered)
	}
	return nil
}

// flagConflictingWithFollow returns a set flag that conflicts with --follow, or "".
func flagConflictingWithFollow(cmd *cobra.Command, f *importFlags) string {
	usable := []string{"follow", "strict", "notice-version", "old-opt-outs", "encoding"}
	if f.format == string(lists.NDJSON) {
		usable = append(usable, "format")
	}

	var unfit string
	cmd.Flags().Visit(func(flag *pflag.Flag) {
		isGlobal := cmd.InheritedFlags().Lookup(flag.Name) != nil
		if !isGlobal && !slices.Contains(usable, flag.Name) {
			unfit = flag.Name
		}
	})
	return unfit
}

// run records lines until EOF or cancellation. It also stops at an unreadable line that may be an
// opt-out.
func (f *follower) run(ctx context.Context, lines <-chan streamLine) error {
	for lines != nil || len(f.open) > 0 {
		from := len(f.open)
		lines = f.receive(ctx, lines)

		// Normally only new lines are sent. Resend the whole backlog when a retry is due, and once
		// more before exiting.
		isLast := ctx.Err() != nil || slices.ContainsFunc(f.open, streamLine.isUnreadable)
		if isLast || !time.Now().Before(f.retryAt) {
			from = 0
			f.retryAt = time.Time{}
		}

		if err := f.record(ctx, from); err != nil {
			return err
		}
		if err := f.shrinkBacklog(); err != nil {
			return err
		}

		if at := slices.IndexFunc(f.open, streamLine.isUnreadable); at >= 0 {
			return f.unreadableError(at)
		}
		if f.dropped > 0 && f.open[0].settled && !slices.ContainsFunc(f.open, isUrgent) {
			return fmt.Errorf("writes have resumed, but %s were dropped from the backlog (only "+
				"their blocking events were recorded): restart %s",
				wording.CountOf(f.dropped, "line"), f.resumeText())
		}
		if isLast {
			break
		}
	}

	if len(f.open) > 0 {
		return fmt.Errorf("interrupted before %s was recorded (%s): restart %s",
			f.open[0].name(), f.waitReason, f.resumeText())
	}
	return nil
}

// unreadableError returns the error that stops the stream at f.open[at], with instructions for
// resuming.
func (f *follower) unreadableError(at int) error {
	line := &f.open[at]
	if errors.Is(line.err, errSourceFailed) {
		return fmt.Errorf("%w. Restart %s", line.err, f.resumeText())
	}
	if _, isUncovered := errors.AsType[*cli.ExitError](line.err); isUncovered {
		return fmt.Errorf("%s: %w. Then restart %s", line.name(), line.err, f.resumeText())
	}

	// Don't suggest resuming after this line. That would also skip the earlier unrecorded lines,
	// which may be opt-outs.
	if at > 0 {
		return fmt.Errorf("%s may be an opt-out, and can't be recorded: %w.\nDon't skip it yet, "+
			"because earlier lines aren't recorded either: restart %s", line.name(), line.err,
			f.resumeText())
	}
	return fmt.Errorf("%s may be an opt-out, and can't be recorded: %w.\nCorrect it and "+
		"restart %s, or record it with 'consentd record' and restart after it", line.name(),
		line.err, f.resumeText())
}

// receive waits until a line arrives or a retry is due, and adds any available lines to the
// backlog. It returns the channel to keep reading from, or nil once it is closed.
func (f *follower) receive(ctx context.Context, lines <-chan streamLine) <-chan streamLine {
	// Stop reading while the backlog is full. It stays full only if the server rejects even
	// blocking events, so no new line could be recorded anyway.
	incoming := lines
	if len(f.open) >= maxOpenLines {
		incoming = nil
	}
	var retry <-chan time.Time
	if len(f.open) > 0 {
		retry = time.After(time.Until(f.retryAt))
	}

	select {
	case line, more := <-incoming:
		if !more {
			return nil
		}
		f.add(line)
	case <-retry:
	case <-ctx.Done():
	}

	for range min(len(incoming), maxStreamBatch) {
		f.add(<-incoming)
	}
	return lines
}

// add appends a line to the backlog. An invalid consent is reported and skipped, and so is a line
// in another encoding.
func (f *follower) add(line streamLine) {
	switch {
	case errors.Is(line.err, errLineEncoding):
		f.reportLost(line.name(), line.err.Error(), 1)
		line.settled = true
		f.leftOut++
	case line.err != nil && protoevent.LossOf(line.event) == event.LosesNothing:
		f.leaveOut(&line, fmt.Sprintf("%v (%s)", line.err, rowReason(line.err)))
	}
	isPositionAlone := line.event == nil && line.err == nil
	line.settled = line.settled || isPositionAlone
	line.reopen()
	f.open = append(f.open, line)
}

// leaveOut reports and skips an invalid consent. The stream continues, because a withdrawal may
// follow.
func (f *follower) leaveOut(line *streamLine, reason string) {
	f.cli.Messagef("consentd: %s: rejected: %s", line.name(), reason)
	line.settled = true
	line.isUrgent = false
	line.event = nil
	f.leftOut++
}

// record writes as much of f.open[from:] as the server accepts. If from is 0, it retries the whole
// backlog. It returns only permanent errors.
func (f *follower) record(ctx context.Context, from int) error {
	var err error
	if f.isHeld && from == 0 && len(f.open) > 0 {
		err = f.probe(ctx)
	}
	if !f.isHeld {
		err = f.write(ctx, f.open[from:], anyLine)
		if errors.Is(err, consent.ErrRestoring) || errors.Is(err, consent.ErrStorageFull) {
			f.isHeld = true
		}
	}
	if f.isHeld {
		err = cmp.Or(f.write(ctx, f.open, isUrgent), err)
	}

	switch {
	case err == nil:
		if f.retryAt.IsZero() && f.waitReason != "" {
			f.waitReason = ""
			f.cli.Messagef("consentd: writes resumed")
		}
		return nil
	case f.isPermanent(err):
		return err
	}

	f.retryAt = time.Now().Add(streamRetry)
	f.reportWaiting(err)
	return nil
}

func anyLine(streamLine) bool { return true }

func isUrgent(line streamLine) bool { return line.isUrgent }

// probe resends the first line of the backlog, and clears isHeld if the server accepts it.
func (f *follower) probe(ctx context.Context) error {
	f.isHeld = false
	err := f.write(ctx, f.open[:1], anyLine)
	if err != nil || f.isHeld {
		f.isHeld = true
		return err
	}

	// Resend the later lines, because an opt-out among them may have to override the event that was
	// just accepted.
	for i := range f.open[1:] {
		f.open[1+i].reopen()
	}
	return nil
}

// shrinkBacklog acknowledges and removes the completed lines at the start of the backlog. If the
// backlog fills up while the server rejects consents, it switches to dropping lines without
// acknowledging them.
func (f *follower) shrinkBacklog() error {
	if f.dropped == 0 {
		if err := f.printPositions(); err != nil {
			return err
		}
		if !f.isHeld || len(f.open) < maxOpenLines {
			return nil
		}
	}

	// Keep the first line, which f.probe resends to test the server, and the opt-outs that must be
	// resent after it.
	probe := people.EventOf(f.open[0].event)
	kept := slices.DeleteFunc(f.open[1:], func(line streamLine) bool {
		ev := people.EventOf(line.event)
		if line.isUrgent || line.isUnreadable() || ev.MayFollowInStream(&probe) {
			return false
		}
		if line.settled {
			f.countRecorded(&line)
		}
		return true
	})

	dropped := len(f.open) - 1 - len(kept)
	if f.dropped == 0 && dropped > 0 {
		f.cli.Messagef("consentd: the backlog of %d lines is full: recording only blocking events, "+
			"and dropping other lines. Once writes resume, restart %s",
			maxOpenLines, f.resumeText())
	}
	f.dropped += dropped
	f.open = f.open[:1+len(kept)]
	return nil
}

// isPermanent reports whether a retry would get the same error.
func (f *follower) isPermanent(err error) bool {
	switch status.Code(err) {
	case codes.InvalidArgument, codes.NotFound, codes.PermissionDenied, codes.Unauthenticated,
		codes.Unimplemented:
		return true
	case codes.Unavailable, codes.DeadlineExceeded:
		return apierrors.IsOtherCluster(err)
	default:
		// If no connection has succeeded yet, treat the error as permanent. It is probably a
		// misconfiguration, such as a wrong --ca.
		return f.server == nil
	}
}

// reportWaiting prints why lines are being held back, unless the reason is unchanged.
func (f *follower) reportWaiting(err error) {
	text, _ := f.cli.ErrorText(err)
	reason, _ := cli.StatusDetails(status.Convert(err))
	if f.epoch != 0 && reason == "" && status.Code(err) == codes.Unavailable {
		// Replace the error text. A server that is shutting down closes new connections, which
		// ErrorText would misreport as a protocol mismatch.
		text = fmt.Sprintf("lost the connection to %s", f.cli.Addr)
	}
	if text == f.waitReason {
		return
	}

	f.waitReason = text
	if f.dropped > 0 {
		f.cli.Messagef("consentd: waiting to retry (backlog overflowed, lines dropped): %s", text)
	} else {
		f.cli.Messagef("consentd: waiting to retry (no events lost): %s", text)
	}
}

// write sends the selected lines, and marks those that are settled. It ignores cancellation, so
// that an attempt can finish after a signal, within --timeout.
func (f *follower) write(
	ctx context.Context, lines []streamLine, selected func(streamLine) bool,
) error {
	sent := selectLines(lines, selected)
	if len(sent) == 0 {
		return nil
	}

	ctx = context.WithoutCancel(ctx)
	if f.server == nil {
		server, err := f.cli.Connect(ctx)
		if err != nil {
			return err
		}
		f.server = server
	}
	ctx, err := f.inOwnCluster(ctx)
	if err != nil {
		return err
	}

	options := client.ImportOptions{Number: f.number, Live: true, Interrupted: f.reportWaiting}
	unanswered := sent
	for reply, err := range f.server.Import(ctx, importRows(sent), options) {
		if err != nil {
			// Ignore the stream error if every line has a result: rejections were already handled
			// per line.
			if len(unanswered) == 0 {
				return nil
			}
			return err
		}

		f.number = cmp.Or(reply.GetNumber(), f.number)
		f.noteEpoch(reply.GetRevision())

		results := reply.GetResults()
		for i, result := range results {
			f.settle(unanswered[i], result)
		}
		f.reportReplays(ctx, unanswered, results)
		f.noteUncovered(reply.GetUncovered(), unanswered[:len(results)])
		unanswered = unanswered[len(results):]
	}
	return nil
}

// selectLines returns the lines that have a valid event and match the predicate.
func selectLines(lines []streamLine, selected func(streamLine) bool) []*streamLine {
	var found []*streamLine
	for i := range lines {
		if line := &lines[i]; line.event != nil && line.err == nil && selected(*line) {
			found = append(found, line)
		}
	}
	return found
}

// importRows yields an ImportRow for each line.
func importRows(lines []*streamLine) iter.Seq2[*consentv1.ImportRow, error] {
	return func(yield func(*consentv1.ImportRow, error) bool) {
		for _, line := range lines {
			row := &consentv1.ImportRow{Row: line.number, Events: []*consentv1.Event{line.event}}
			if !yield(row, nil) {
				return
			}
		}
	}
}

// noteEpoch tracks the epoch in a response's revision, and warns if a restore has changed it.
func (f *follower) noteEpoch(revision string) {
	at, err := consent.ParseRevision(revision)
	if err != nil || at.Index == 0 {
		return
	}

	if f.epoch != 0 && at.Epoch != f.epoch {
		f.cli.Messagef("consentd: a backup was restored, so consents recorded after the backup " +
			"are missing: replay the stream from a position before the backup")
	}
	f.epoch = at.Epoch
}

// inOwnCluster returns a context that pins calls to the first cluster seen. Otherwise the client
// could fail over to another cluster, and a printed position would acknowledge lines that the first
// cluster never got.
func (f *follower) inOwnCluster(ctx context.Context) (context.Context, error) {
	if f.cluster == "" {
		asked, cancel := context.WithTimeout(ctx, f.cli.Timeout)
		defer cancel()
		var header metadata.MD
		_, err := healthpb.NewHealthClient(f.server.Conn()).Check(asked,
			new(healthpb.HealthCheckRequest), grpc.Header(&header))
		if code := status.Code(err); code == codes.Unavailable || code == codes.DeadlineExceeded {
			return ctx, err
		}
		f.cluster = strings.Join(header.Get(apierrors.ClusterHeader), "")
	}
	return metadata.AppendToOutgoingContext(ctx, apierrors.ClusterHeader, f.cluster), nil
}

// settle applies the server's result for a line.
func (f *follower) settle(line *streamLine, result *consentv1.ImportRowResult) {
	refused := result.GetStatus()
	if refused == nil {
		line.settled = true
		line.isUrgent = false

		events := []*consentv1.Event{line.event}
		for _, text := range f.cli.RetractionWarnings(events, result.GetStillRetracted()) {
			f.reportLost(line.name(), text, 1)
		}
		for _, ignored := range result.GetIgnoredConsents() {
			name := cmp.Or(ignored.GetPermission(), "lifting event")
			f.cli.Messagef("consentd: %s: %s: %s", line.name(), name, ignored.GetMessage())
		}
		return
	}

	err := status.FromProto(refused).Err()
	pause := streamRetry
	switch cli.ReasonOf(refused) {
	case "FUTURE_TIME":
		// The source's clock is ahead, or the server's is behind. Retry once the event's time is
		// reached. Report the error only if the local clock is already well past that time.
		lead := time.Until(line.event.GetOccurredAt().AsTime())
		pause = max(lead, minStreamRetry)
		if lead > -streamRetry {
			err = nil
		}
	case "STORAGE_FULL", "RESTORING", "UNKNOWN_TENANT", "UPGRADE_REPLICAS":
		// Keep the line for a retry. An unknown tenant is retryable too, because applying a policy
		// creates it. If the event has attributes that take permissions away, the server has
		// already recorded those that it could.
		f.isHeld = true
		line.isUrgent = timeflag.IsDenial(line.event)
		if !f.retryAt.IsZero() {
			pause = 0 // don't postpone the retry that is already scheduled
		}
	case "IMPORT_UNDONE":
		// Start a new import for the remaining lines.
		f.number = 0
	default:
		// A retry wouldn't help. A consent is skipped, and any other event stops the stream.
		if apierrors.IsIgnoredRow(refused) || protoevent.LossOf(line.event) == event.LosesNothing {
			f.leaveOut(line, cli.StatusText(refused))
		} else {
			line.err = errors.New(cli.StatusText(refused))
		}
		return
	}

	if at := time.Now().Add(pause); at.After(f.retryAt) {
		f.retryAt = at
	}
	if err != nil {
		f.reportWaiting(err)
	}
}

// reportReplays reports the opt-outs that are marked as undated, had no effect, and may leave a
// person allowed. The results belong to the first lines of sent.
func (f *follower) reportReplays(
	ctx context.Context, sent []*streamLine, results []*consentv1.ImportRowResult,
) {
	if f.flags.oldOptOuts {
		return
	}

	var replays importer.Replays
	for i, result := range results {
		row := lists.Row{Line: i, Number: sent[i].number, Events: []*consentv1.Event{sent[i].event}}
		replays.Add(&importer.Row{Row: row, Effects: result.GetEffects()})
	}

	// The result counts the lines that couldn't be checked, and their remedy is the same.
	found, _ := replays.Check(cli.ExtraCall(ctx), f.server.Client, f.cli.NamedTenant())
	if found != nil {
		f.reportLost(sent[found.Line].name(), "the undated opt-out repeats an earlier one, so it "+
			"has no effect: resend it without \"undated\" if it is new, or add --old-opt-outs",
			found.Allowed+found.Unchecked)
	}
}

// reportLost reports opt-outs that may have no effect, by the first of their lines. The stream
// continues, because a retry wouldn't help, and other opt-outs may follow.
func (f *follower) reportLost(first, cause string, count int) {
	f.lostOptOuts += count
	f.firstLost = cmp.Or(f.firstLost, first)

	if count > 1 {
		first += " and " + wording.CountOf(count-1, "later line")
	}
	f.cli.Messagef("consentd: %s: %s", first, cause)
}

// noteUncovered handles permission, purpose and channel names that no policy defines. A blocking
// event with such a name has no effect, so its input line isn't acknowledged. For other events,
// each name is reported once.
func (f *follower) noteUncovered(names []*consentv1.UncoveredName, sent []*streamLine) {
	for _, name := range names {
		key := name.GetKind() + name.GetName()
		for _, line := range sent {
			switch isDenial := timeflag.IsDenial(line.event); {
			case !slices.Contains(name.GetRows(), line.number):
			case isDenial:
				line.settled = false
				line.err = &cli.ExitError{
					Code: cli.ExitUncovered,
					Err:  errors.New(uncoveredAdvice(name, isDenial)),
				}
			case !f.uncovered[key]:
				f.uncovered[key] = true
				f.failsStrict = f.failsStrict || f.flags.strict
				f.cli.Messagef("consentd: %s: %s. Then resend the event",
					line.name(), uncoveredAdvice(name, isDenial))
			}
		}
	}
}

// uncoveredAdvice returns the cause and the remedy for a name that no policy defines.
func uncoveredAdvice(name *consentv1.UncoveredName, isDenial bool) string {
	if name.GetKind() == uncoveredTenant {
		return apierrors.NoPolicyText(name.GetName())
	}
	if name.GetMessage() != "" {
		return name.GetMessage()
	}
	return cli.UncoveredText(name.GetKind(), name.GetName(), isDenial) +
		": correct its spelling, or apply a policy that defines it"
}

// printPositions removes the completed lines at the start of the backlog, and acknowledges them by
// printing their source positions.
func (f *follower) printPositions() error {
	settled := 0
	var out bytes.Buffer // a single write, so that a kill can't leave a partial position
	for ; settled < len(f.open) && f.open[settled].settled; settled++ {
		line := &f.open[settled]
		f.countRecorded(line)
		if line.position != "" {
			f.last = line.position
			out.WriteString(line.position + "\n")
		}
	}
	f.open = slices.Delete(f.open, 0, settled)
	_, err := out.WriteTo(f.cli.Stdout)
	return err
}

// countRecorded counts the event of a completed input line, and reports an opt-out with a mangled
// id.
func (f *follower) countRecorded(line *streamLine) {
	if line.event == nil {
		return
	}
	f.recorded++

	if err := lists.CheckOptOut(line.event); err != nil {
		f.reportLost(line.name(), fmt.Sprintf("%v (%s)", err, rowReason(err)), 1)
	}
}

// resumeText describes where to resume the stream.
func (f *follower) resumeText() string {
	if f.last == "" {
		return "from the same position"
	}
	return "after position " + f.last
}
