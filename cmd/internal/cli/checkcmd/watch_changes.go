package checkcmd

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/consentd/consentd/cache/nearcache"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/policy"
)

// watcher keeps the answers for a list of subjects up to date.
//
// The watcher uses the SDK's in-process cache only to learn which buckets of subjects have changed.
// It caches no records: replicas answer all checks, and return each subject's bucket. Memory use is
// 5 bytes per subject, plus the id and its aliases.
type watcher struct {
	server     *client.Client
	near       *nearcache.Cache
	question   client.Segment
	tenantName string
	list       *watchList
	out        *watchOutput

	tenant   *policy.Tenant
	position uint64           // log index that the answers reflect
	reasons  []consent.Reason // per subject; 0 before the first answer
	buckets  []uint32         // each subject's bucket in the change stream; nil with aliases
	// otherBuckets holds the buckets of the other ids that affect a subject's answer: see otherIDs.
	otherBuckets []otherBucket
	// next holds, per group of watchGroupSize subjects, the earliest time at which an answer may
	// change without an event. Zero means never.
	next []consent.Time
}

// otherBucket is the bucket of an id that affects the answer for a subject.
type otherBucket struct {
	subject int
	bucket  uint32
}

const (
	// watchGroupSize is the number of subjects that are rechecked together when an answer expires.
	watchGroupSize = 5000
	// watchInterval is the interval for polling the in-process cache for changes.
	watchInterval = 100 * time.Millisecond
)

var (
	errListChanged  = errors.New("the list has changed")
	errStreamClosed = errors.New("the connection to a replica was lost")
)

// watchCause is the trigger of a recheck.
type watchCause string

const (
	causeNone   watchCause = "" // the first answer
	causeEvent  watchCause = "event"
	causeTime   watchCause = "time"
	causePolicy watchCause = "policy"
)

func (w *watcher) begin(ctx context.Context) error {
	if err := w.near.LostWrites(); err != nil {
		return err
	}
	view, err := w.near.View(ctx, consent.Consistency{})
	if err != nil {
		return err
	}
	n := len(w.list.subjects)
	w.tenant = view.Tenants[w.tenantName]
	w.reasons = make([]consent.Reason, n)
	if w.list.people == nil {
		w.buckets = make([]uint32, n)
	}
	w.next = make([]consent.Time, (n+watchGroupSize-1)/watchGroupSize)
	if err := w.readAll(ctx, view, causeNone); err != nil {
		return err
	}
	return w.out.current(w.reasons)
}

// follow prints the current answers, and then prints each change until an error occurs.
func (w *watcher) follow(ctx context.Context) error {
	// streams returns a counter that increases when the change stream restarts or a backup is
	// restored.
	streams := func() uint64 {
		stats := w.near.Stats()
		return stats.Streams + stats.Resets
	}
	first := streams()
	if err := w.begin(ctx); err != nil {
		return err
	}

	ticker := time.NewTicker(watchInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return ctx.Err()
		}

		if err := cmp.Or(w.near.Ready(), w.near.LostWrites()); err != nil {
			return err
		}
		if streams() != first {
			return errStreamClosed
		}
		if w.list.changed(ctx) {
			return cmp.Or(w.out.reject(w.list.rejected), errListChanged)
		}

		if err := w.readChanged(ctx); err != nil {
			return err
		}
		if err := w.out.heartbeat(len(w.reasons)); err != nil {
			return err
		}
	}
}

// readChanged rechecks the subjects that may be affected by a new policy, new events or expiry.
func (w *watcher) readChanged(ctx context.Context) error {
	view, err := w.near.View(ctx, consent.Consistency{})
	if err != nil {
		return err
	}
	if tenant := view.Tenants[w.tenantName]; tenant != w.tenant {
		w.tenant = tenant
		return w.readAll(ctx, view, causePolicy)
	}

	var changed []int
	if w.position != view.Revision.Index {
		changed = w.changedSubjects()
		w.position = view.Revision.Index
	}
	if err := w.read(ctx, view, changed, causeEvent); err != nil {
		return err
	}

	return w.read(ctx, view, w.takeDue(view.Interval(time.Now()).Latest), causeTime)
}

// takeDue returns the indexes of the subjects whose recheck time in w.next has passed. It clears
// those times, and the recheck sets new ones.
func (w *watcher) takeDue(now consent.Time) []int {
	var due []int
	for group, next := range w.next {
		if next == 0 || next > now {
			continue
		}

		w.next[group] = 0
		first := group * watchGroupSize
		for i := first; i < min(first+watchGroupSize, len(w.reasons)); i++ {
			due = append(due, i)
		}
	}
	return due
}

// changedSubjects returns the indexes of the subjects that an event after w.position may affect.
func (w *watcher) changedSubjects() (changed []int) {
	for subject, bucket := range w.buckets {
		if w.near.LastChange(bucket) > w.position {
			changed = append(changed, subject)
		}
	}
	for _, other := range w.otherBuckets {
		if w.near.LastChange(other.bucket) > w.position {
			changed = append(changed, other.subject)
		}
	}

	slices.Sort(changed)
	return slices.Compact(changed)
}

// otherIDs returns the ids that affect a subject's answer, but have no bucket in that answer. They
// are the aliases, and the repaired form of a mangled id, such as "16" for "16.0". An answer with
// aliases has no bucket at all, so the subject is then included.
func (w *watcher) otherIDs(subject string) (ids []string) {
	spellings := []string{subject}
	if w.list.people != nil {
		ids = append(w.list.people.aliasesOf(subject), subject)
		spellings = ids
	}

	for _, id := range spellings {
		if restored, changed := subjectid.Restore(id); changed {
			ids = append(ids, restored)
		}
	}
	return ids
}

// readOtherBuckets checks each subject's other ids to learn their buckets.
func (w *watcher) readOtherBuckets(ctx context.Context) error {
	var ids []string
	w.otherBuckets = nil
	for i, subject := range w.list.subjects {
		for _, id := range w.otherIDs(subject) {
			ids = append(ids, id)
			w.otherBuckets = append(w.otherBuckets, otherBucket{subject: i})
		}
	}

	unread := w.otherBuckets
	for chunk, err := range w.server.CheckSegment(ctx, w.question, slices.Values(ids)) {
		if err != nil {
			return err
		}
		if chunk.Buckets == nil {
			return consent.ErrUpgrade
		}
		for i, bucket := range chunk.Buckets {
			unread[i].bucket = bucket
		}
		unread = unread[len(chunk.Asked()):]
	}
	return nil
}

func (w *watcher) readAll(ctx context.Context, view backend.View, cause watchCause) error {
	w.position = view.Revision.Index
	clear(w.next)
	all := make([]int, len(w.reasons))
	for i := range all {
		all[i] = i
	}
	if err := w.readOtherBuckets(ctx); err != nil {
		return err
	}
	return w.read(ctx, view, all, cause)
}

// read rechecks the subjects with the given indexes, using data at least as new as view, and prints
// the answers that changed.
func (w *watcher) read(
	ctx context.Context, view backend.View, subjects []int, cause watchCause,
) error {
	answered := 0
	for chunk, err := range w.check(ctx, view, subjects) {
		if err != nil {
			return err
		}
		if err := w.applyChunk(&chunk, subjects[answered:], cause); err != nil {
			return err
		}
		answered += len(chunk.Asked())
		if err := w.out.flush(); err != nil {
			return err
		}
	}
	return nil
}

// check returns the answers for the subjects with the given indexes.
func (w *watcher) check(
	ctx context.Context, view backend.View, subjects []int,
) iter.Seq2[client.Chunk, error] {
	question := w.question
	question.Consistency.AtLeast = view.Revision
	ids := func(yield func(string) bool) {
		for _, i := range subjects {
			if !yield(w.list.subjects[i]) {
				return
			}
		}
	}
	if w.list.people == nil {
		return w.server.CheckSegment(ctx, question, ids)
	}

	return w.server.CheckPeople(ctx, question, func(yield func(string, []string) bool) {
		for id := range ids {
			if !yield(id, w.list.people.aliasesOf(id)) {
				return
			}
		}
	})
}

// applyChunk stores a chunk's answers, and prints any that are new or changed. subjects[0] is the
// index of the chunk's first id.
func (w *watcher) applyChunk(chunk *client.Chunk, subjects []int, cause watchCause) error {
	for i := range chunk.Asked() {
		subject := subjects[i]

		// Schedule the group's recheck for the earliest time that any of its decisions may change.
		next := &w.next[subject/watchGroupSize]
		if chunk.NextChange != 0 && (*next == 0 || chunk.NextChange < *next) {
			*next = chunk.NextChange
		}

		if chunk.Buckets != nil {
			w.buckets[subject] = chunk.Buckets[i]
		} else if w.list.people == nil {
			return consent.ErrUpgrade
		}

		reason := chunk.Reason(i)
		if reason == w.reasons[subject] && cause != causeNone {
			continue
		}
		w.reasons[subject] = reason
		if err := w.out.answer(w.list.subjects[subject], reason, cause); err != nil {
			return err
		}
	}
	return nil
}
