package cluster

import (
	"context"
	"errors"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/apierrors"
	"github.com/consentd/consentd/store"
	"golang.org/x/sync/errgroup"
)

const (
	// undosPerCommand limits the subjects of a command, because applying it reads their histories.
	undosPerCommand = 256
	// undosInFlight is how many commands of a call are sent at once. They share log entries.
	undosInFlight = 8
)

// BeginImport returns the number of a new import, or the one given if that import can go on. It
// returns 0 for an import that can't be undone, because a replica doesn't know how, or only
// blocking events are accepted now.
func (n *Node) BeginImport(ctx context.Context, tenant string, number uint64) (uint64, error) {
	if number != 0 {
		if _, err := n.View(ctx, consent.Consistency{Full: true}); err != nil {
			return 0, err
		}
		_, err := n.store.ImportedSubjects(tenant, number, nil, 1)
		if !errors.Is(err, consent.ErrUnknownImport) { // as after a restore
			return number, err
		}
	}
	result, err := n.commit(ctx, store.Command{Import: &store.ImportCommand{Tenant: tenant}})
	if isAny(err, consent.ErrUpgrade, consent.ErrStorageFull, consent.ErrRestoring) {
		return 0, nil
	}
	return uint64(result.Stamp), err //nolint:gosec // a number, and never negative
}

// Imports returns up to limit imports of a tenant, from the number newest down, as the leader has
// them. It counts up to most subjects of each.
func (n *Node) Imports(
	ctx context.Context, tenant string, newest uint64, limit, most int,
) ([]consent.ListedImport, error) {
	if _, err := n.View(ctx, consent.Consistency{Full: true}); err != nil {
		return nil, err
	}
	return n.store.Imports(tenant, newest, limit, most)
}

// PreviewUndo calls visit once for each record that an undo of an import may change, also for those
// of linked ids. It reads the disk, and writes nothing.
func (n *Node) PreviewUndo(
	ctx context.Context, tenant string, number uint64, visit func(consent.RecordChange),
) error {
	seen := map[store.Key]bool{}
	for after := (*store.Key)(nil); ctx.Err() == nil; {
		subjects, err := n.store.ImportedSubjects(tenant, number, after, undosPerCommand)
		if err != nil || len(subjects) == 0 {
			return err
		}
		c := store.ImportCommand{Tenant: tenant, Number: number}
		for i := range subjects {
			c.Subjects, after = append(c.Subjects, subjects[i].Key), &subjects[i].Key
		}
		records, err := n.store.PreviewUndo(c, consent.TimeOf(n.now()))
		if err != nil {
			return err
		}
		for key, change := range records {
			if !seen[key] && !change.Before.EqualFacts(change.After) {
				seen[key] = true
				visit(change)
			}
		}
	}
	return ctx.Err()
}

// UndoImport takes back what an import recorded of a page of up to limit subjects, and calls visit
// for each of them. It returns the token of the next page, or "" after the last one. An undo that
// broke off can begin again.
func (n *Node) UndoImport(
	ctx context.Context, tenant string, number uint64, page string, limit int,
	visit func(consent.UndoneSubject),
) (next string, revision consent.Revision, err error) {
	after, err := parsePageToken(page)
	if err != nil {
		return "", revision, err
	}
	if after == nil { // from here on the import can't write, so that the pages have all of it
		if revision, err = n.undo(ctx, tenant, number, nil); err != nil {
			return "", revision, err
		}
	} else {
		view, err := n.View(ctx, consent.Consistency{Full: true})
		if err != nil {
			return "", revision, err
		}
		revision = view.Revision
	}
	subjects, err := n.store.ImportedSubjects(tenant, number, after, limit)
	if err != nil {
		return "", revision, err
	}
	undone := make([]consent.UndoneSubject, len(subjects))
	revisions := make([]consent.Revision, (len(subjects)+undosPerCommand-1)/undosPerCommand)
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(undosInFlight)
	for i := range revisions {
		from := i * undosPerCommand
		some := subjects[from:min(from+undosPerCommand, len(subjects))]
		group.Go(func() (err error) {
			revisions[i], err = n.undoSome(ctx, tenant, number, some, undone[from:])
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return "", revision, err
	}
	for i := range undone {
		visit(undone[i])
	}
	for _, r := range revisions {
		if r.Epoch != revision.Epoch || r.Index > revision.Index {
			revision = r
		}
	}
	var left []store.ImportedSubject // their error follows the figures of the last page
	if len(subjects) < limit {
		left, err = n.store.ImportedSubjects(tenant, number, nil, 1)
	}
	if len(subjects) == limit || len(left) > 0 && len(subjects) > 0 {
		next = formatPageToken(&subjects[len(subjects)-1].Key)
	} else if len(left) > 0 {
		err = apierrors.WithText(consent.ErrLongHistory, "the import is undone, except for ids with "+
			"too many events. Their rows are among those with later events, and still apply: record "+
			"the opposite for them, or erase them")
	}
	return next, revision, err
}

// undoSome undoes an import for the subjects of one command, and describes them in undone.
func (n *Node) undoSome(
	ctx context.Context, tenant string, number uint64, subjects []store.ImportedSubject,
	undone []consent.UndoneSubject,
) (consent.Revision, error) {
	keys := make([]store.Key, len(subjects))
	for i := range subjects {
		keys[i] = subjects[i].Key
		undone[i] = consent.UndoneSubject{Row: subjects[i].Row, Before: n.copyRecord(keys[i])}
	}
	revision, err := n.undo(ctx, tenant, number, keys)
	if err != nil {
		return revision, err
	}
	var left []int // indexes of the subjects with a history
	var leftKeys []store.Key
	for i := range subjects {
		undone[i].After = n.copyRecord(subjects[i].Key)
		if undone[i].After.Newest() != consent.MinTime {
			left, leftKeys = append(left, i), append(leftKeys, subjects[i].Key)
		}
	}
	// the import's number is the time at which it began
	later, err := n.store.RecordedSince(leftKeys, consent.Time(number))
	for i := range later {
		undone[left[i]].HasLater = later[i]
	}
	return revision, err
}

// undo undoes an import for some subjects, and waits until the local state has it. It leaves out
// those with too long a history.
func (n *Node) undo(
	ctx context.Context, tenant string, number uint64, subjects []store.Key,
) (consent.Revision, error) {
	result, err := n.commit(ctx, store.Command{Import: &store.ImportCommand{
		Tenant: tenant, Number: number, Subjects: subjects,
	}})
	if half := len(subjects) / 2; errors.Is(err, consent.ErrLongHistory) && len(subjects) > 0 {
		if result.Revision, err = n.undo(ctx, tenant, number, subjects[:half]); err == nil && half > 0 {
			return n.undo(ctx, tenant, number, subjects[half:])
		}
	} else if err == nil {
		_, err = n.View(ctx, consent.Consistency{AtLeast: result.Revision})
	}
	return result.Revision, err
}

func (n *Node) copyRecord(key store.Key) consent.Record {
	var buffer consent.Buffer
	return slices.Clone(n.store.Record(key, &buffer))
}
