package recordcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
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
//
// Small groups share a request: see retract_requests.go.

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
	readsPerEvent int            // the events that a retraction is expected to fold: see readsOf
	links         []string       // the links that apply, or that an undo may bring back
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

// isUndo reports whether the id's events are retractions: see checkKinds.
func (t *target) isUndo() bool {
	return len(t.events) > 0 && t.events[0].kind == consentv1.EventKind_EVENT_KIND_RETRACTED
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
	defer cli.SetMinHeap(cli.MinHeapGrowth)()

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
		// Undo retractions in reverse order, so that blocking events come back first: see halves.
		if t.isUndo() {
			slices.Reverse(t.events)
		}
		pending = append(pending, t.where(func(e targetEvent) bool { return !e.isRetracted })...)
	}

	if err := r.measureLongHistories(ctx, pending); err != nil {
		return nil, nil, err
	}
	groups, err = r.previewAll(ctx, groupBy(pending, possibleLinks), summary)
	return targets, groups, err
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

	// At worst, a retraction is folded with the whole history.
	t := &target{id: of.id, historyLength: len(history), readsPerEvent: len(history) + 1}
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
		if event.isBlocking && !event.isRetracted {
			t.blockedAt = append(t.blockedAt, ref.occurredAt)
		}
	}

	for _, recorded := range history {
		mayApply := recorded.GetRetractedAt() == nil || t.isUndo()
		if recorded.GetLink() != "" && mayApply {
			t.links = append(t.links, recorded.GetLink())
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
