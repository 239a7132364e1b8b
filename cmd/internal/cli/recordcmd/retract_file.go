package recordcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/answerdiff"
	"github.com/consentd/consentd/internal/lib/wording"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// record retract --events makes three passes, and only the last one writes:
//
//  1. It looks up every line in its id's history. The history, not the file, says what an event is
//     and whether it is already retracted, so a rerun needs no saved state.
//  2. It previews the retractions of each group of linked ids.
//  3. It retracts each group's events in one atomic write.

// maxHistoryReads limits the events that a write makes the server read: each retraction reads its
// id's whole history. The server would reject a larger write, but only after seconds.
const maxHistoryReads = 50_000

// errTooLarge is returned for retractions that don't fit in one write. For a single retraction, it
// means that the id's history is too long.
var errTooLarge = errors.New("too many retractions for one write")

// fileRetraction retracts the events in the file of --events.
type fileRetraction struct {
	cli      *cli.Context
	server   *cli.Connection
	file     string                // the file's name in messages
	template *consentv1.Retraction // the reason and the author
	skipped  skippedEvents
}

// target is an id with its events in the file.
type target struct {
	id     string
	events []targetEvent

	historyLength int
	links         []string       // the links in the history that aren't retracted yet
	blockedAt     []consent.Time // the times of the blocking events, including those of linked ids
}

// only returns a group that consists of some events of the id. It is empty without events.
func (t *target) only(events []targetEvent) []*target {
	if len(events) == 0 {
		return nil
	}
	part := *t
	part.events = events
	return []*target{&part}
}

// where is like only, for the events that meet a condition.
func (t *target) where(keep func(targetEvent) bool) []*target {
	return t.only(slices.DeleteFunc(slices.Clone(t.events), func(e targetEvent) bool {
		return !keep(e)
	}))
}

// targetEvent is a line with the facts from the history.
type targetEvent struct {
	eventLine
	kind        consentv1.EventKind
	isBlocking  bool
	isRetracted bool
	link        string // the same under each id of a link; empty for other kinds
	stamp       consent.Time
}

// retractFile runs record retract --events.
func retractFile(ctx context.Context, c *cli.Context, f *retractFlags) error {
	template, err := f.newRetraction()
	if err != nil {
		return err
	}
	r := &fileRetraction{
		cli:      c,
		template: template,
		skipped:  skippedEvents{byID: map[string]*target{}},
	}
	ids, err := r.read(f.eventFiles[0])
	if err != nil {
		return err
	}

	c.WriteTimeout = c.Timeout
	if r.server, err = c.Connect(ctx); err != nil {
		return err
	}
	defer r.server.Close()

	summary := newRetractSummary(f.dryRun)
	targets, groups, err := r.plan(ctx, ids, summary)
	if err != nil {
		c.Messagef("consentd: nothing was written")
		return err
	}
	summary.countEvents(r.skipped.without(targets))
	summary.warn(c)

	switch {
	case f.dryRun:
		c.Messagef("consentd: nothing was written (--dry-run)")
	case len(groups) == 0 && len(r.skipped.byID) > 0:
		c.Messagef("consentd: nothing was written")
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

		// Each retraction lengthens a history, which may have become too long since the preview.
		summary.countEvents(r.skipped.without(targets))
	}

	if err := c.Print(summary, summary.printTable); err != nil {
		return err
	}
	return r.skipped.report(c, r.file)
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
	return readEventLines(in, r.file, r.cli.Tenant())
}

// plan validates the file against the server, and adds its effect to the summary. It returns the
// file's ids, and the groups to write.
func (r *fileRetraction) plan(
	ctx context.Context, ids []linesOfID, summary *retractSummary,
) (targets []*target, groups [][]*target, _ error) {
	targets, err := r.lookUpAll(ctx, ids)
	if err != nil {
		return nil, nil, err
	}
	if err := r.checkKinds(targets); err != nil {
		return nil, nil, err
	}

	var pending []*target
	for _, t := range targets {
		pending = append(pending, t.where(func(e targetEvent) bool { return !e.isRetracted })...)
	}

	groups, err = r.previewAll(ctx, groupBy(pending, possibleLinks), summary)
	return targets, groups, err
}

// previewAll adds the effect of the groups to the summary, and returns the groups to write. A group
// that can't be compared is divided into its directly linked ids, which are previewed again.
func (r *fileRetraction) previewAll(
	ctx context.Context, groups [][]*target, summary *retractSummary,
) (previewed [][]*target, _ error) {
	previews := newPass(r.cli, "comparing answers", len(groups))
	defer previews.Clear()

	var counting sync.Mutex
	var divided [][]*target
	err := previews.run(ctx, len(groups), func(ctx context.Context, i int) error {
		group := groups[i]
		parts := groupBy(group, directLinks)
		response, err := r.send(ctx, group, true)
		if errors.Is(err, errTooLarge) && len(parts) == 1 {
			if group, err = r.skipLongHistories(ctx, group); err != nil || len(group) == 0 {
				return err
			}

			// Each preview starts from the current state, so only the first write can be previewed.
			// It has the whole effect if only the copies of links are left for later.
			originals, _ := splitCopies(group)
			response, err = r.send(ctx, originals, true)
		}
		if err != nil && !errors.Is(err, errTooLarge) {
			return err
		}

		counting.Lock()
		defer counting.Unlock()
		if response.GetComparison() == nil && len(parts) > 1 {
			divided = append(divided, parts...)
		} else {
			previewed = append(previewed, group)
			summary.addPreview(len(group), response.GetComparison())
		}
		return nil
	})
	if err != nil || len(divided) == 0 {
		return previewed, err
	}

	summary.Incomplete = true
	divided, err = r.previewAll(ctx, divided, summary)
	return append(previewed, divided...), err
}

// lookUpAll finds every line's event. The error names the file's first unknown event.
func (r *fileRetraction) lookUpAll(ctx context.Context, ids []linesOfID) ([]*target, error) {
	reads := newPass(r.cli, "reading histories", len(ids))
	defer reads.Clear()

	tenant := timeflag.PeopleOf(r.cli, r.server)
	targets := make([]*target, len(ids))
	unknownByID := make([][]int, len(ids))
	err := reads.run(ctx, len(ids), func(ctx context.Context, i int) error {
		id, line := ids[i].id, ids[i].lines[0].number
		history, _, err := tenant.Events(ctx, id, cli.FullyConsistent(), false)
		if err != nil {
			return lineError(r.cli, r.file, line, err)
		}
		targets[i], unknownByID[i] = lookUp(ids[i], history)
		if len(targets[i].links) == 0 {
			targets[i].blockedAt = nil // only a linked id can share an event
			return nil
		}

		record, err := tenant.Record(ctx, id, cli.FullyConsistent())
		for _, mark := range record.GetLinkedDenials() {
			targets[i].blockedAt = append(targets[i].blockedAt, timeOf(mark.GetAt()))
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	if unknown := slices.Concat(unknownByID...); len(unknown) > 0 {
		return nil, fmt.Errorf("%s:%d: event not found in the id's history (%s in all), for "+
			"example after an erasure, a restore or a merge: list and filter the events again",
			r.file, slices.Min(unknown), wording.CountOf(len(unknown), "unknown event"))
	}
	return targets, nil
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

		event := targetEvent{
			eventLine:   line,
			kind:        recorded.GetEvent().GetKind(),
			isBlocking:  timeflag.IsDenial(recorded.GetEvent()),
			isRetracted: recorded.GetRetractedAt() != nil,
			link:        recorded.GetLink(),
			stamp:       timeOf(recorded.GetStamp()),
		}
		if isListed {
			t.events = append(t.events, event)
		}
		if event.link != "" && !event.isRetracted {
			t.links = append(t.links, event.link)
		}
		if event.isBlocking && !event.isRetracted {
			t.blockedAt = append(t.blockedAt, ref.occurredAt)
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
	return eventRef{revision, recorded.GetPosition(), timeOf(recorded.GetEvent().GetOccurredAt())}
}

func timeOf(t *timestamppb.Timestamp) consent.Time { return consent.TimeOf(t.AsTime()) }

// checkKinds rejects a file that lists both retractions and other events. Suppose that a filter
// selects only by time. After a repair, it also selects that repair's retractions, and a second run
// would bring the wrong events back.
func (r *fileRetraction) checkKinds(targets []*target) error {
	retractionLine := 0
	hasOtherKinds := false
	for _, t := range targets {
		for _, event := range t.events {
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

// edge connects the ids that have it. Exactly one field is set.
type edge struct {
	id, link  string
	blockedAt consent.Time
}

// directLinks connects the ids of a link, and the spellings of an address.
func directLinks(t *target) []edge {
	edges := []edge{{id: normalizedID(t.id)}}
	for _, link := range t.links {
		edges = append(edges, edge{link: link})
	}
	return edges
}

// possibleLinks also connects an address and a phone number that are linked through a customer
// number outside the file. No response names a person's ids, but those ids share their blocking
// events. Unrelated ids with events of the same time only make a group larger.
func possibleLinks(t *target) []edge {
	edges := directLinks(t)
	for _, at := range t.blockedAt {
		edges = append(edges, edge{blockedAt: at})
	}
	return edges
}

// groupBy partitions ids into the groups that their edges connect.
func groupBy(targets []*target, edgesOf func(*target) []edge) (groups [][]*target) {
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

// normalizedID returns the same string for all spellings of an address, and for a padded id.
func normalizedID(id string) string {
	normalized, _ := subjectid.Normalize(withoutPadding(id), false) // the server accepted it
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

// skipLongHistories returns the group without the ids whose histories are too long. One retraction
// shows whether an id's history is too long for any.
func (r *fileRetraction) skipLongHistories(
	ctx context.Context, group []*target,
) (rest []*target, _ error) {
	for _, t := range group {
		switch _, err := r.send(ctx, t.only(t.events[:1]), true); {
		case err == nil:
			rest = append(rest, t)
		case errors.Is(err, errTooLarge):
			r.skipped.add(t)
		default:
			return nil, err
		}
	}
	return rest, nil
}

// write retracts the events of a group, in one write if they fit. After an id's first skipped
// event, its blocking events stay too, so that they still override its remaining wrong consents.
func (r *fileRetraction) write(ctx context.Context, group []*target) error {
	if group = r.skipped.filter(group); len(group) == 0 {
		return nil
	}
	if _, err := r.send(ctx, group, false); !errors.Is(err, errTooLarge) {
		return err
	}

	if isIndivisible := len(group) == 1 && len(group[0].events) == 1; isIndivisible {
		r.skipped.add(group[0])
		return nil
	}

	first, second := splitCopies(group)
	if len(second) == 0 {
		first, second = halves(group)
	}
	if err := r.write(ctx, first); err != nil {
		return err
	}
	return r.write(ctx, second)
}

// splitCopies keeps each link only under the id with the shortest history, and returns its copies
// under the other ids separately. A link ends when one id has retracted it, so retracting the
// copies afterwards changes no answer.
func splitCopies(group []*target) (originals, copies []*target) {
	byLength := func(a, b *target) int { return cmp.Compare(a.historyLength, b.historyLength) }
	owners := map[eventKey]*target{}
	for _, t := range slices.SortedStableFunc(slices.Values(group), byLength) {
		var own, copied []targetEvent
		for _, event := range t.events {
			key := keyOf(t, event)
			owners[key] = cmp.Or(owners[key], t)
			if event.link != "" && owners[key] != t {
				copied = append(copied, event)
			} else {
				own = append(own, event)
			}
		}
		originals = append(originals, t.only(own)...)
		copies = append(copies, t.only(copied)...)
	}
	return originals, copies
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
// failover or an overload. send returns errTooLarge if the retractions don't fit.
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
		Events:       events,
		ValidateOnly: isPreview,
		Compare:      isPreview,
	})
	if errors.Is(err, consent.ErrLongHistory) {
		return nil, errTooLarge
	}
	if err != nil {
		return nil, lineError(r.cli, r.file, group[0].events[0].number, err)
	}
	return response, answerdiff.RequireAllChecks(response.GetComparison())
}

// retractions returns a retraction for each event of a group.
func (r *fileRetraction) retractions(group []*target) (events []*consentv1.Event) {
	for _, t := range group {
		for _, event := range t.events {
			events = append(events, &consentv1.Event{
				Subject: t.id,
				Kind:    consentv1.EventKind_EVENT_KIND_RETRACTED,
				Retraction: &consentv1.Retraction{
					Revision:        event.revision.String(),
					Position:        new(event.position),
					EventOccurredAt: timestamppb.New(event.occurredAt.Std()),
					Reason:          r.template.GetReason(),
					Author:          r.template.GetAuthor(),
				},
			})
		}
	}
	return events
}
