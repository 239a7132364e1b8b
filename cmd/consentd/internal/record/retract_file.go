package record

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/cmd/consentd/internal/timeflag"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// record retract --events makes three passes, and only the last one writes:
//
//  1. It looks up every line in its id's history. The history, not the file, says what an event is
//     and whether it is already retracted, so a rerun needs no saved state.
//  2. It previews the retractions of each group of linked ids.
//  3. It retracts each group's events in one atomic write.
//
// Batches of unrelated ids would need fewer calls. But a comparison doesn't name the linked ids
// that change, so they couldn't be attributed to a person, and one invalid id would void it.

// maxHistoryReads limits the events that a write makes the server read: each retraction reads its
// id's whole history. The server would reject a larger write, but only after seconds.
const maxHistoryReads = 50_000

// errTooLarge is returned for retractions that need several writes.
var errTooLarge = errors.New("too many retractions for one write")

// fileRetraction retracts the events in the file of --events.
type fileRetraction struct {
	cli      *cli.Context
	server   *cli.Connection
	file     string                // the file's name in messages
	template *consentv1.Retraction // the reason and the author
}

// target is an id with its events that are still to be retracted.
type target struct {
	id      string
	events  []targetEvent
	links   []targetLink
	skipped []targetEvent // already retracted

	historyLength int
}

// only returns a group that consists of some events of the id.
func (t *target) only(events []targetEvent) []*target {
	return []*target{{id: t.id, events: events, historyLength: t.historyLength}}
}

// targetEvent is a line with the facts from the history.
type targetEvent struct {
	eventLine
	kind       consentv1.EventKind
	isBlocking bool
	link       string // the same under each id of a link; empty for other kinds
	stamp      consent.Time
}

// targetLink is a link in an id's history that isn't retracted yet.
type targetLink struct {
	name   string
	size   int  // the number of its ids
	isKept bool // the file doesn't list it
}

// retractFile runs record retract --events.
func retractFile(ctx context.Context, c *cli.Context, f *retractFlags) error {
	template, err := f.newRetraction()
	if err != nil {
		return err
	}
	r := &fileRetraction{cli: c, template: template}
	ids, err := r.read(f.eventFiles[0])
	if err != nil {
		return err
	}

	c.WriteTimeout = c.Timeout
	if r.server, err = c.Connect(ctx); err != nil {
		return err
	}
	defer r.server.Close()

	groups, summary, err := r.plan(ctx, ids)
	if err != nil {
		c.Messagef("consentd: nothing was written")
		return err
	}
	summary.DryRun = f.dryRun
	summary.warn(c)

	switch {
	case f.dryRun:
		c.Messagef("consentd: nothing was written (--dry-run)")
	case len(groups) == 0:
		c.Messagef("consentd: nothing to retract: all events were already retracted")
	default:
		if err := c.Confirm(summary.question(), f.yes); err != nil {
			return err
		}
		if err := r.writeGroups(ctx, groups); err != nil {
			c.Messagef("consentd: the retraction is incomplete: rerun the command to finish it")
			return err
		}
	}
	return c.Print(summary, summary.printTable)
}

// read parses the file at path.
func (r *fileRetraction) read(path string) ([]linesOfID, error) {
	in, _, err := r.cli.OpenInput(path)
	if err != nil {
		return nil, err
	}
	defer in.Close() //nolint:errcheck // read-only

	r.file = path
	if path == "-" {
		r.file = "standard input"
	}
	ids, err := readEventLines(in, r.cli.Tenant())
	if err != nil {
		return nil, fmt.Errorf("%s: %w", r.file, err)
	}
	return ids, nil
}

// plan validates the file against the server, and returns the groups to write and their effect.
func (r *fileRetraction) plan(
	ctx context.Context, ids []linesOfID,
) ([][]*target, *retractSummary, error) {
	targets, err := r.lookUpAll(ctx, ids)
	if err != nil {
		return nil, nil, err
	}
	if err := r.checkKinds(targets); err != nil {
		return nil, nil, err
	}

	summary := newRetractSummary(targets)
	targets = slices.DeleteFunc(targets, func(t *target) bool { return len(t.events) == 0 })
	groups := groupByLinks(targets, func(targetLink) bool { return true })

	previews := newPass(r.cli, "comparing answers", len(groups))
	defer previews.Clear()

	var counting sync.Mutex
	err = previews.run(ctx, len(groups), func(ctx context.Context, i int) error {
		comparison, isAtomic, err := r.preview(ctx, groups[i])
		if err != nil {
			return err
		}

		counting.Lock()
		defer counting.Unlock()
		summary.addPreview(groups[i], comparison, isAtomic)
		return nil
	})
	return groups, summary, err
}

// lookUpAll finds every line's event. The error names the file's first unknown event.
func (r *fileRetraction) lookUpAll(ctx context.Context, ids []linesOfID) ([]*target, error) {
	reads := newPass(r.cli, "reading histories", len(ids))
	defer reads.Clear()

	tenant := timeflag.PeopleOf(r.cli, r.server)
	targets := make([]*target, len(ids))
	unknownByID := make([][]int, len(ids))
	err := reads.run(ctx, len(ids), func(ctx context.Context, i int) error {
		history, revision, err := tenant.Events(ctx, ids[i].id, cli.FullyConsistent(), false)
		if err == nil {
			err = checkEpoch(ids[i].lines[0].revision, revision)
		}
		if err != nil {
			return lineError(r.cli, r.file, ids[i].lines[0].number, err)
		}
		targets[i], unknownByID[i] = lookUp(ids[i], history)
		return nil
	})
	if err != nil {
		return nil, err
	}

	if unknown := slices.Concat(unknownByID...); len(unknown) > 0 {
		return nil, fmt.Errorf("%s:%d: event not found in the id's history (%s in all), for "+
			"example after an erasure: list and filter the events again", r.file,
			slices.Min(unknown), cli.CountOf(len(unknown), "unknown event"))
	}
	return targets, nil
}

// checkEpoch fails if a listed revision is from another epoch than the server's current revision.
func checkEpoch(listed consent.Revision, current string) error {
	revision, err := consent.ParseRevision(current)
	if err == nil && revision.Epoch != listed.Epoch {
		return errors.New("the event was listed before a restore or a merge, or on another " +
			"cluster: list and filter the events again")
	}
	return err
}

// lookUp matches an id's lines with its history. It also returns the numbers of the lines that
// match no event.
func lookUp(of linesOfID, history []*consentv1.RecordedEvent) (_ *target, unknown []int) {
	// The first of several identical lines represents the event.
	unmatched := map[eventRef]eventLine{}
	for _, line := range slices.Backward(of.lines) {
		unmatched[line.eventRef] = line
	}

	t := &target{id: of.id, historyLength: len(history)}
	for _, recorded := range history {
		ref := refOf(recorded)
		line, isListed := unmatched[ref]
		delete(unmatched, ref)

		isRetracted := recorded.GetRetractedAt() != nil
		if name := recorded.GetLink(); name != "" && !isRetracted {
			t.links = append(t.links, targetLink{name, int(recorded.GetLinkedIds()) + 1, !isListed})
		}
		if !isListed {
			continue
		}

		event := targetEvent{
			eventLine: line, kind: recorded.GetEvent().GetKind(),
			isBlocking: timeflag.IsDenial(recorded.GetEvent()),
			link:       recorded.GetLink(), stamp: consent.TimeOf(recorded.GetStamp().AsTime()),
		}
		if isRetracted {
			t.skipped = append(t.skipped, event)
		} else {
			t.events = append(t.events, event)
		}
	}

	for _, line := range unmatched {
		unknown = append(unknown, line.number)
	}
	return t, unknown
}

// refOf returns the reference to an event in a history.
func refOf(recorded *consentv1.RecordedEvent) eventRef {
	revision, _ := consent.ParseRevision(recorded.GetRevision()) // the zero value matches no line
	occurredAt := consent.TimeOf(recorded.GetEvent().GetOccurredAt().AsTime())
	return eventRef{revision, recorded.GetPosition(), occurredAt}
}

// checkKinds rejects a file that lists both retractions and other events. Suppose that a filter
// selects only by time. After a repair, it also selects that repair's retractions, and a second run
// would bring the wrong events back.
func (r *fileRetraction) checkKinds(targets []*target) error {
	retractionLine := 0
	hasOtherKinds := false
	for _, t := range targets {
		for _, event := range slices.Concat(t.events, t.skipped) {
			if event.kind == consentv1.EventKind_EVENT_KIND_RETRACTED {
				retractionLine = cmp.Or(retractionLine, event.number)
			} else {
				hasOtherKinds = true
			}
		}
	}

	if retractionLine != 0 && hasOtherKinds {
		return fmt.Errorf("%s:%d: the event is a retraction, and retracting it would bring its "+
			"event back: filter by .event.kind. To undo retractions, list only those", r.file,
			retractionLine)
	}
	return nil
}

// groupByLinks partitions ids into the groups that the selected links connect. The spellings of an
// address, such as Anna@example.com and anna@example.com, are in one group too.
func groupByLinks(targets []*target, connects func(targetLink) bool) (groups [][]*target) {
	// An edge is either a link's name or a normalized id.
	type edge struct{ link, id string }
	edgesOf := func(t *target) []edge {
		edges := []edge{{id: normalizedID(t.id)}}
		for _, link := range t.links {
			if connects(link) {
				edges = append(edges, edge{link: link.name})
			}
		}
		return edges
	}

	members := map[edge][]*target{}
	for _, t := range targets {
		for _, e := range edgesOf(t) {
			members[e] = append(members[e], t)
		}
	}

	// Collect each group with a breadth-first search, which follows every edge once.
	isGrouped := map[*target]bool{}
	for _, first := range targets {
		var group []*target
		for queue := []*target{first}; len(queue) > 0; queue = queue[1:] {
			t := queue[0]
			if isGrouped[t] {
				continue
			}
			isGrouped[t] = true
			group = append(group, t)
			for _, e := range edgesOf(t) {
				queue = append(queue, members[e]...)
				delete(members, e)
			}
		}
		if len(group) > 0 {
			groups = append(groups, group)
		}
	}
	return groups
}

// normalizedID returns the same string for all spellings of an address.
func normalizedID(id string) string {
	normalized, _ := consent.NormalizeSubject(id, false) // the server has accepted the id
	return normalized
}

// writeGroups writes the retractions of all groups.
func (r *fileRetraction) writeGroups(ctx context.Context, groups [][]*target) error {
	writes := newPass(r.cli, "retracting", len(groups))
	defer writes.Clear()

	return writes.run(ctx, len(groups), func(ctx context.Context, i int) error {
		return r.write(ctx, groups[i])
	})
}

// preview validates the retractions of a group, and reports whether they fit in one write. The
// comparison is nil if they don't, because each preview starts from the current state.
func (r *fileRetraction) preview(
	ctx context.Context, group []*target,
) (_ *consentv1.Comparison, isAtomic bool, _ error) {
	response, err := r.send(ctx, group, true)
	if !errors.Is(err, errTooLarge) {
		return response.GetComparison(), true, err
	}

	// One retraction shows whether an id's history is too long for any.
	for _, t := range group {
		if _, err := r.send(ctx, t.only(t.events[:1]), true); err != nil {
			return nil, false, err
		}
	}
	return nil, false, nil
}

// write retracts the events of a group, in one write if they fit.
func (r *fileRetraction) write(ctx context.Context, group []*target) error {
	if _, err := r.send(ctx, group, false); !errors.Is(err, errTooLarge) {
		return err
	}

	first, second := halves(group)
	if err := r.write(ctx, first); err != nil {
		return err
	}
	return r.write(ctx, second)
}

// halves splits a group between its ids, or a single id between its events. Blocking events come
// last, so that they still override the id's wrong consents between the writes.
func halves(group []*target) (first, second []*target) {
	if n := len(group); n > 1 {
		return group[:n/2], group[n/2:]
	}

	var others, blocking []targetEvent
	for _, event := range group[0].events {
		if event.isBlocking {
			blocking = append(blocking, event)
		} else {
			others = append(others, event)
		}
	}

	events := slices.Concat(others, blocking)
	middle := len(events) / 2
	return group[0].only(events[:middle]), group[0].only(events[middle:])
}

// send writes or previews the retractions of a group in one request. The SDK retries it during a
// failover or an overload. send returns errTooLarge if fewer retractions may succeed.
func (r *fileRetraction) send(
	ctx context.Context, group []*target, isPreview bool,
) (*consentv1.WriteEventsResponse, error) {
	reads := 0
	for _, t := range group {
		reads += len(t.events) * t.historyLength
	}
	events := r.retractions(group)
	isDivisible := len(events) > 1
	if isDivisible && (len(events) > maxWriteEvents || reads > maxHistoryReads) {
		return nil, errTooLarge
	}

	response, err := r.server.Write(ctx, &consentv1.WriteEventsRequest{
		Events: events, ValidateOnly: isPreview, Compare: isPreview,
	})
	if isDivisible && errors.Is(err, consent.ErrLongHistory) {
		return nil, errTooLarge
	}
	if err != nil {
		return nil, lineError(r.cli, r.file, group[0].events[0].number, err)
	}
	return response, nil
}

// retractions returns a retraction for each event of a group.
func (r *fileRetraction) retractions(group []*target) (events []*consentv1.Event) {
	for _, t := range group {
		for _, event := range t.events {
			events = append(events, &consentv1.Event{
				Subject: t.id, Kind: consentv1.EventKind_EVENT_KIND_RETRACTED,
				Retraction: &consentv1.Retraction{
					Revision: event.revision.String(), Position: new(event.position),
					EventOccurredAt: timestamppb.New(event.occurredAt.Std()),
					Reason:          r.template.GetReason(), Author: r.template.GetAuthor(),
				},
			})
		}
	}
	return events
}
