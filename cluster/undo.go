package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/consentd/consentd/cluster/internal/eventcount"
	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/cluster/internal/proposal"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/store"
	"golang.org/x/sync/errgroup"
)

const (
	// undosPerCommand caps the subjects per undo command, because applying it reads their
	// histories.
	undosPerCommand = 256
	// undosInFlight is the number of concurrent undo commands per call. They share log entries.
	undosInFlight = 8
)

// BeginImport returns the number of a new import, or the given number if that import can be
// resumed. It returns 0 if the import won't be undoable, because a replica doesn't support undo or
// only blocking events are accepted.
func (n *Node) BeginImport(ctx context.Context, tenant string, number uint64) (uint64, error) {
	if number != 0 {
		// Catch up first, because the import may have just been started on another replica.
		if _, err := n.View(ctx, consent.Consistency{Full: true}); err != nil {
			return 0, err
		}

		// Assign a new number if the import is unknown, for example after a restore.
		_, err := n.store.ImportedSubjects(tenant, number, nil, 1)
		if !errors.Is(err, consent.ErrUnknownImport) {
			return number, err
		}
	}

	// An import's number is the timestamp of the log entry that starts it.
	result, err := n.commit(ctx, store.Command{Import: &store.ImportCommand{Tenant: tenant}})

	// Let the import proceed without undo support, because it may contain opt-outs, which must not
	// be lost.
	if nodeerr.IsAny(err, consent.ErrUpgrade, consent.ErrStorageFull, consent.ErrRestoring) {
		return 0, nil
	}
	return uint64(result.Stamp), err
}

// Imports lists up to limit of a tenant's imports, from the import number newest downward, using a
// fully consistent read. Counting an import's subjects stops at the value of the last argument.
func (n *Node) Imports(
	ctx context.Context, tenant string, newest uint64, limit, most int,
) ([]backend.ListedImport, error) {
	if _, err := n.View(ctx, consent.Consistency{Full: true}); err != nil {
		return nil, err
	}
	return n.store.Imports(tenant, newest, limit, most)
}

// SampleUndo calls visit once for each record that undoing an import may change, including the
// records of linked ids. It reads from disk and writes nothing. It visits a random sample of the
// import's subjects until shouldStop returns true, and returns the sample size and the fraction
// sampled, in (0, 1].
func (n *Node) SampleUndo(
	ctx context.Context, tenant string, number uint64, shouldStop func() bool,
	visit func(backend.RecordChange),
) (sampled int, fraction float64, err error) {
	preview := undoPreview{
		importUndo:       importUndo{node: n, tenant: tenant, number: number},
		visit:            visit,
		visitedLinkedIDs: map[store.Key]bool{},
	}

	var after *store.Key
	for ctx.Err() == nil {
		subjects, err := n.store.ImportedSubjects(tenant, number, after, undosPerCommand)
		if err != nil || len(subjects) == 0 {
			return sampled, 1, err
		}

		// Keys are uniformly distributed, so any prefix of the key space is a random sample.
		if after != nil && shouldStop() {
			return sampled, float64(subjects[0].Key[0]) / (1 << 64), nil
		}

		if err := preview.visitPage(keysOf(subjects)); err != nil {
			return 0, 0, err
		}
		sampled += len(subjects)
		after = &subjects[len(subjects)-1].Key
	}
	return 0, 0, ctx.Err()
}

// undoPreview visits the records that an undo would change, page by page.
type undoPreview struct {
	importUndo
	visit func(backend.RecordChange)
	// visitedLinkedIDs is the set of ids already visited that aren't in the import but are linked
	// to an imported id.
	visitedLinkedIDs map[store.Key]bool
}

// visitPage visits the changed records of the given subjects, and of linked ids outside the import.
func (p *undoPreview) visitPage(subjects []store.Key) error {
	n := p.node
	command := store.ImportCommand{Tenant: p.tenant, Number: p.number, Subjects: subjects}
	records, err := n.store.PreviewUndo(command, consent.TimeOf(n.now()))
	if err != nil {
		return err
	}

	// Skip records whose facts don't change, because no check would be affected.
	maps.DeleteFunc(records, func(_ store.Key, change backend.RecordChange) bool {
		return change.Before.EqualFacts(change.After)
	})
	for _, key := range subjects {
		if change, isChanged := records[key]; isChanged {
			p.visit(change)
			delete(records, key)
		}
	}

	// Visit linked ids only if they are outside the import. Imported ids are visited on their own
	// page, so that those with many links aren't overrepresented in the sample.
	for key, change := range records {
		isImported, err := n.store.IsImported(p.number, key)
		if err != nil {
			return err
		}
		if !isImported && !p.visitedLinkedIDs[key] {
			p.visitedLinkedIDs[key] = true
			p.visit(change)
		}
	}
	return nil
}

func keysOf(subjects []store.ImportedSubject) []store.Key {
	return mapped(subjects, func(subject store.ImportedSubject) store.Key { return subject.Key })
}

// UndoImport reverts an import for one page of up to limit subjects, and calls visit for each. It
// returns the next page token, or "" after the last page. An interrupted undo can be restarted. The
// limit must be at least 1.
func (n *Node) UndoImport(
	ctx context.Context, tenant string, number uint64, page string, limit int,
	visit func(backend.UndoneSubject),
) (next string, revision consent.Revision, err error) {
	if limit < 1 {
		return "", revision, fmt.Errorf("invalid limit %d: must be at least 1", limit)
	}
	after, err := parsePageToken(page)
	if err != nil {
		return "", revision, err
	}

	undo := importUndo{node: n, tenant: tenant, number: number}
	revision, err = undo.beginPage(ctx, after == nil)
	if err != nil {
		return "", revision, err
	}
	subjects, err := n.store.ImportedSubjects(tenant, number, after, limit)
	if err != nil {
		return "", revision, err
	}

	undone, revisions, err := undo.undoPage(ctx, subjects)
	if err != nil {
		return "", revision, err
	}
	for i := range undone {
		visit(undone[i])
	}

	// The commands ran in parallel, so any of them may be the newest.
	revision = newestRevision(append(revisions, revision))

	next, err = undo.nextPage(subjects, limit)
	return next, revision, err
}

// newestRevision returns the newest revision in a nonempty list. It compares only indexes: they
// keep increasing across a restore, whereas epochs are random.
func newestRevision(revisions []consent.Revision) consent.Revision {
	return slices.MaxFunc(revisions, func(a, b consent.Revision) int {
		return cmp.Compare(a.Index, b.Index)
	})
}

// importUndo reverts one import of a tenant.
type importUndo struct {
	node   *Node
	tenant string
	number uint64
}

// beginPage waits until the local state contains all of the import's subjects, and returns the
// revision reached.
func (u importUndo) beginPage(ctx context.Context, isFirst bool) (consent.Revision, error) {
	if isFirst {
		// Commit an empty undo first. It closes the import to further writes, so that paging misses
		// no subject.
		return u.commit(ctx, nil)
	}

	// Catch up first, because another replica may have served the earlier pages.
	view, err := u.node.View(ctx, consent.Consistency{Full: true})
	if err != nil {
		return consent.Revision{}, err
	}
	return view.Revision, nil
}

// undoPage reverts one page of subjects using concurrent commands. It returns a result for each
// subject and a revision for each command.
func (u importUndo) undoPage(
	ctx context.Context, subjects []store.ImportedSubject,
) ([]backend.UndoneSubject, []consent.Revision, error) {
	// A command also changes the records of linked ids, which may belong to another command. So
	// read all records before the first command, and again after the last.
	undone, linked, err := u.readPage(subjects)
	if err != nil {
		return nil, nil, err
	}

	commands := (len(subjects) + undosPerCommand - 1) / undosPerCommand
	revisions := make([]consent.Revision, commands)

	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(undosInFlight)
	for i := range commands {
		from := i * undosPerCommand
		to := min(from+undosPerCommand, len(subjects))
		group.Go(func() (err error) {
			revisions[i], err = u.undoAndDescribe(ctx, subjects[from:to], undone[from:to])
			return err
		})
	}

	if err := group.Wait(); err != nil {
		return nil, nil, err
	}

	for i := range undone {
		undone[i].After = u.node.copyRecord(subjects[i].Key)
		for j, key := range linked[i] {
			undone[i].Linked[j].After = u.node.copyRecord(key)
		}
	}
	return undone, revisions, nil
}

// readPage returns each subject with its records before the undo, and the keys of its Linked
// records.
func (u importUndo) readPage(
	subjects []store.ImportedSubject,
) (undone []backend.UndoneSubject, linked [][]store.Key, _ error) {
	isListed := make(map[store.Key]bool, len(subjects))
	for _, subject := range subjects {
		isListed[subject.Key] = true
	}

	undone = make([]backend.UndoneSubject, len(subjects))
	linked = make([][]store.Key, len(subjects))
	for i, subject := range subjects {
		undone[i] = backend.UndoneSubject{Row: subject.Row, Before: u.node.copyRecord(subject.Key)}
		if !undone[i].Before.HasLinks() {
			continue
		}

		keys, err := u.node.store.LinkedKeys(subject.Key)
		if err != nil {
			return nil, nil, err
		}
		for _, key := range keys {
			if !isListed[key] {
				isListed[key] = true
				linked[i] = append(linked[i], key)
				undone[i].Linked = append(undone[i].Linked,
					backend.RecordChange{Before: u.node.copyRecord(key)})
			}
		}
	}
	return undone, linked, nil
}

// errUndoIncomplete is returned at the end of an undo that skipped subjects.
var errUndoIncomplete = apierrors.WithText(consent.ErrLongHistory, "import partly undone: ids "+
	"with very long histories were skipped, and their imported events still apply. They are "+
	"listed with the ids that have later events. Record a correcting event for each, or erase it")

// nextPage returns the token for the page following subjects, or "" if the undo is complete.
func (u importUndo) nextPage(subjects []store.ImportedSubject, limit int) (string, error) {
	if len(subjects) < limit {
		// This was the last page, so any subjects still listed for the import were skipped.
		leftOut, err := u.node.store.ImportedSubjects(u.tenant, u.number, nil, 1)
		if err != nil || len(leftOut) == 0 {
			return "", err
		}

		// Fail only on an empty page. Otherwise return one more page token, so that the caller gets
		// this page's counts now, and the error from its next call.
		if len(subjects) == 0 {
			return "", errUndoIncomplete
		}
	}
	return formatPageToken(&subjects[len(subjects)-1].Key), nil
}

// undoAndDescribe reverts one batch of subjects, and sets their HasLater in undone.
func (u importUndo) undoAndDescribe(
	ctx context.Context, subjects []store.ImportedSubject, undone []backend.UndoneSubject,
) (consent.Revision, error) {
	keys := keysOf(subjects)
	revision, err := u.commit(ctx, keys)
	if err != nil {
		return revision, err
	}

	// Look for events recorded after the import, skipping subjects that have no events left.
	var withEvents []int // indexes into keys
	var buffer rules.Buffer
	for i, key := range keys {
		if u.node.store.Record(key, &buffer).Newest() != event.MinTime {
			withEvents = append(withEvents, i)
		}
	}

	importBegan := consent.Time(u.number)
	keysWithEvents := mapped(withEvents, func(i int) store.Key { return keys[i] })
	hasLater, err := u.node.store.RecordedSince(keysWithEvents, importBegan)
	for i := range hasLater {
		undone[withEvents[i]].HasLater = hasLater[i]
	}
	return revision, err
}

// commit undoes the import for the given subjects, and waits until that is applied locally. It
// skips subjects whose histories are too long.
func (u importUndo) commit(ctx context.Context, subjects []store.Key) (consent.Revision, error) {
	if err := u.node.checkRunning(); err != nil {
		return consent.Revision{}, proposal.NotWritten(err)
	}

	command := &store.ImportCommand{Tenant: u.tenant, Number: u.number, Subjects: subjects}
	result, err := u.node.proposals.CommitDestructive(ctx, store.Command{Import: command},
		u.tenant, eventcount.ImportUndo)

	// Split the command if the histories are too long. The recursion ends when no subjects are
	// left.
	if errors.Is(err, consent.ErrLongHistory) && len(subjects) > 0 {
		return u.commitInHalves(ctx, subjects)
	}
	if err != nil {
		return result.Revision, err
	}

	_, err = u.node.View(ctx, consent.Consistency{AtLeast: result.Revision})
	return result.Revision, err
}

// commitInHalves splits an undo that reads too much history into two commands. A single subject
// can't be split, so it is skipped, and an empty command is committed to obtain a revision.
func (u importUndo) commitInHalves(
	ctx context.Context, subjects []store.Key,
) (consent.Revision, error) {
	half := len(subjects) / 2
	revision, err := u.commit(ctx, subjects[:half])
	if err != nil || len(subjects) == 1 {
		return revision, err
	}
	return u.commit(ctx, subjects[half:])
}

// copyRecord returns a copy of a subject's record.
func (n *Node) copyRecord(key store.Key) rules.Record {
	var buffer rules.Buffer
	return slices.Clone(n.store.Record(key, &buffer))
}
