package recordcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/answerdiff"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// This file divides retractions into requests. A batch of small groups shares one request. If the
// server rejects a batch, it is halved between its groups, until the cause is a single group. Only
// a group that is too large on its own is split.

const (
	// maxBatchReads limits the events that the server folds for a batch.
	maxBatchReads = 200
	// concurrentBatches limits the writes or previews that an opt-out can wait behind. Together
	// they take no longer than the writes of an import.
	concurrentBatches = 2
	// maxHistoryReads limits the events that the server may fold for a single group.
	maxHistoryReads = 50_000
)

// errTooLarge is returned for retractions that don't fit in one write. For a single retraction, it
// means that the id's history is too long.
var errTooLarge = errors.New("too many retractions for one write")

// readsOf estimates how many events the server folds for a group's retractions.
func readsOf(group ...*target) (reads int) {
	for _, t := range group {
		reads += len(t.events) * t.readsPerEvent
	}
	return reads
}

// measureLongHistories lowers the readsPerEvent of the ids that would need several writes. Most
// retractions refold only a few events, but only the server knows which.
func (r *fileRetraction) measureLongHistories(ctx context.Context, targets []*target) error {
	isShort := func(t *target) bool { return readsOf(t) <= maxHistoryReads }
	long := slices.DeleteFunc(slices.Clone(targets), isShort)
	calls := newPass(r.cli, "measuring long histories", len(long))
	defer calls.Clear()

	return calls.run(ctx, len(long), func(ctx context.Context, i int) error {
		long[i].readsPerEvent = r.measuredReads(ctx, long[i])
		return nil
	})
}

// measuredReads returns the readsPerEvent that lets a write be full of an id's retractions, if the
// server accepts such a write. Otherwise it returns the previous estimate.
func (r *fileRetraction) measuredReads(ctx context.Context, t *target) int {
	size := min(len(t.events), maxWriteEvents)
	if size <= max(maxHistoryReads/t.readsPerEvent, 1) {
		return t.readsPerEvent // the estimate already allows that many
	}

	attempt := &target{id: t.id, events: t.events[:size], readsPerEvent: maxHistoryReads / size}
	if _, err := r.send(ctx, []*target{attempt}, modeValidate); err != nil {
		return t.readsPerEvent // the preview reports any error that isn't due to the size
	}
	return attempt.readsPerEvent
}

// batch is a list of groups.
type batch [][]*target

// batchesOf packs groups into batches, in order. A group beyond maxBatchReads stays alone.
func batchesOf(groups [][]*target) (batches []batch) {
	room := 0
	for _, group := range groups {
		reads := readsOf(group...)
		if reads > room {
			batches = append(batches, nil)
			room = maxBatchReads
		}
		last := &batches[len(batches)-1]
		*last = append(*last, group)
		room -= reads
	}
	return batches
}

// inHalves calls f for the first half of the groups, and then for the second.
func (b batch) inHalves(ctx context.Context, f func(context.Context, batch) error) error {
	if err := f(ctx, b[:len(b)/2]); err != nil {
		return err
	}
	return f(ctx, b[len(b)/2:])
}

// runBatches calls f concurrently for the groups' batches, and shows the progress under a label.
func (r *fileRetraction) runBatches(
	ctx context.Context, label string, groups [][]*target, f func(context.Context, batch) error,
) error {
	batches := batchesOf(groups)
	calls := newPass(r.cli, label, len(batches))
	calls.concurrency = concurrentBatches
	defer calls.Clear()

	return calls.run(ctx, len(batches), func(ctx context.Context, i int) error {
		return f(ctx, batches[i])
	})
}

// isRejection reports whether a request has failed because of its events.
func (r *fileRetraction) isRejection(err error) bool {
	if err == nil {
		return false
	}
	_, isInvalid := r.cli.ErrorText(err)
	return isInvalid || errors.Is(err, errTooLarge) || errors.Is(err, consent.ErrTooManyLinks)
}

// previewAll adds the effect of the groups to the summary, and returns the groups to write. A group
// that can't be compared is divided into its directly linked ids, which are previewed again.
func (r *fileRetraction) previewAll(
	ctx context.Context, groups [][]*target, summary *retractSummary,
) ([][]*target, error) {
	p := &previewPass{fileRetraction: r, summary: summary}
	err := r.runBatches(ctx, "comparing answers", groups, p.previewBatch)
	if err != nil || len(p.divided) == 0 {
		return p.previewed, err
	}

	summary.Incomplete = true
	divided, err := r.previewAll(ctx, p.divided, summary)
	return append(p.previewed, divided...), err
}

// previewPass collects the results of concurrent previews.
type previewPass struct {
	*fileRetraction

	mu        sync.Mutex
	summary   *retractSummary
	previewed [][]*target
	divided   [][]*target // the parts of the groups that can't be compared
}

// previewBatch adds the effect of a batch to the summary.
func (p *previewPass) previewBatch(ctx context.Context, b batch) error {
	if len(b) == 1 {
		if err := p.previewGroup(ctx, b[0]); err != nil {
			return lineError(p.cli, p.file, firstLine(b[0]...), err)
		}
		return nil
	}

	targets := slices.Concat(b...)
	response, err := p.send(ctx, targets, modeCompare)
	if err != nil && !p.isRejection(err) {
		return err
	}
	if response.GetComparison() == nil {
		return b.inHalves(ctx, p.previewBatch)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.previewed = append(p.previewed, b...)
	p.summary.addPreview(len(targets), response.GetComparison())
	return nil
}

// previewGroup adds the effect of a single group to the summary, or divides the group.
func (p *previewPass) previewGroup(ctx context.Context, group []*target) error {
	parts := groupBy(group, directLinks)
	response, err := p.send(ctx, group, modeCompare)
	if errors.Is(err, errTooLarge) && len(parts) == 1 {
		if group, err = p.skipLongHistories(ctx, group); err != nil || len(group) == 0 {
			return err
		}

		// Each preview starts from the current state, so only the first write can be previewed. It
		// has the whole effect if only the copies of links are left for later.
		originals, _ := splitCopies(group)
		response, err = p.send(ctx, originals, modeCompare)
	}
	if err != nil && !errors.Is(err, errTooLarge) {
		return err
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if response.GetComparison() == nil && len(parts) > 1 {
		p.divided = append(p.divided, parts...)
	} else {
		p.previewed = append(p.previewed, group)
		p.summary.addPreview(len(group), response.GetComparison())
	}
	return nil
}

// writeGroups writes the retractions of all groups. It continues after a group is rejected, and
// then returns the errors of all such groups, in the order of their lines.
func (r *fileRetraction) writeGroups(ctx context.Context, groups [][]*target) error {
	p := &writePass{fileRetraction: r, rejected: map[int]error{}}
	failure := r.runBatches(ctx, "retracting", groups, p.writeBatch)

	var rejections []error
	for _, line := range slices.Sorted(maps.Keys(p.rejected)) {
		text, _ := r.cli.ErrorText(p.rejected[line])
		rejections = append(rejections, fmt.Errorf("%s:%d: %s", r.file, line, text))
	}
	return cmp.Or(failure, errors.Join(rejections...))
}

// writePass collects the rejections of concurrent writes.
type writePass struct {
	*fileRetraction

	mu       sync.Mutex
	rejected map[int]error // by the group's first line
}

// writeBatch retracts the events of a batch, except for those of rejected groups.
func (p *writePass) writeBatch(ctx context.Context, b batch) error {
	if len(b) > 1 {
		if _, err := p.send(ctx, slices.Concat(b...), modeWrite); !p.isRejection(err) {
			return err
		}
		return b.inHalves(ctx, p.writeBatch)
	}

	err := p.write(ctx, b[0])
	if !p.isRejection(err) {
		return err
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.rejected[firstLine(b[0]...)] = err
	return nil
}

// firstLine returns the smallest line number of a group, which stands for it in messages.
func firstLine(group ...*target) int {
	first := math.MaxInt
	for _, t := range group {
		for _, event := range t.events {
			first = min(first, event.number)
		}
	}
	return first
}

// skipLongHistories returns the group without the ids whose histories are too long. One retraction
// shows whether an id's history is too long for any.
func (r *fileRetraction) skipLongHistories(
	ctx context.Context, group []*target,
) (rest []*target, _ error) {
	for _, t := range group {
		switch _, err := r.send(ctx, t.only(t.events[:1]), modeCompare); {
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
	if _, err := r.send(ctx, group, modeWrite); !errors.Is(err, errTooLarge) {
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

// sendMode says what the server does with a request.
type sendMode int

const (
	modeWrite    sendMode = iota
	modeValidate          // write nothing
	modeCompare           // write nothing, and return the answers that would change
)

// send writes or previews the retractions of some ids in one request. The SDK retries it during a
// failover or an overload. send returns errTooLarge if the retractions don't fit.
func (r *fileRetraction) send(
	ctx context.Context, group []*target, mode sendMode,
) (*consentv1.WriteEventsResponse, error) {
	events := r.retractions(group)
	isDivisible := len(events) > 1
	if isDivisible && (len(events) > maxWriteEvents || readsOf(group...) > maxHistoryReads) {
		return nil, errTooLarge
	}

	response, err := r.server.Write(ctx, &consentv1.WriteEventsRequest{
		Events:       events,
		ValidateOnly: mode != modeWrite,
		Compare:      mode == modeCompare,
	})
	if errors.Is(err, consent.ErrLongHistory) {
		return nil, errTooLarge
	}
	if err != nil {
		return nil, err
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
