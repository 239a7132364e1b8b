package server

import (
	"cmp"
	"context"
	"log/slog"
	"math"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/comparison"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// undosPerCall limits the subjects of one call of UndoImport.
const undosPerCall = 16_384

// ImportUndoer is a Records that can undo imports.
type ImportUndoer interface {
	// BeginImport returns the number of a new import, or the one given if that import can go on. 0
	// means that it can't be undone.
	BeginImport(ctx context.Context, tenant string, number uint64) (uint64, error)
	// UndoImport takes back what an import recorded of a page of up to limit subjects, and calls
	// visit for each of them. It returns the token of the next page, or "" after the last one.
	UndoImport(
		ctx context.Context, tenant string, number uint64, page string, limit int,
		visit func(consent.UndoneSubject),
	) (next string, revision consent.Revision, err error)
}

func (s *recordService) BeginImport(
	ctx context.Context, r *consentv1.BeginImportRequest,
) (*consentv1.BeginImportResponse, error) {
	name, err := tenantName(r.GetTenant())
	if err != nil {
		return nil, err
	}
	number, err := s.beginImport(ctx, name, 0)
	return &consentv1.BeginImportResponse{Number: number}, err
}

// beginImport returns the number of a new import, or the one given if that import can go on.
func (s *recordService) beginImport(
	ctx context.Context, tenant string, number uint64,
) (uint64, error) {
	undoer, can := s.Records.(ImportUndoer)
	if !can {
		return 0, rpcerror.ErrUnimplemented
	}
	if _, err := s.view(ctx, consent.Consistency{}); err != nil { // the replica isn't ready
		return 0, err
	}
	return undoer.BeginImport(ctx, tenant, number)
}

// UndoImport takes back a page of an import, and counts the answers that this changes.
func (s *recordService) UndoImport(
	ctx context.Context, r *consentv1.UndoImportRequest,
) (*consentv1.UndoImportResponse, error) {
	undoer, can := s.Records.(ImportUndoer)
	if !can {
		return nil, rpcerror.ErrUnimplemented
	}
	name, err := tenantName(r.GetTenant())
	if err != nil {
		return nil, err
	}
	if r.GetNumber() == 0 {
		return nil, rpcerror.Invalid("number", "missing: copy the number from the reply of the import")
	}

	limit := s.pacer.WriteSize(undosPerCall)
	endWrite, err := s.pacer.BeginWrite(ctx)
	if err != nil {
		return nil, err
	}
	defer endWrite()

	var undone []consent.UndoneSubject
	next, revision, err := undoer.UndoImport(ctx, name, r.GetNumber(), r.GetPageToken(),
		limit, func(u consent.UndoneSubject) { undone = append(undone, u) })
	if err != nil {
		return nil, err
	}
	if r.GetPageToken() == "" { // the history doesn't show who it was
		s.Logger.LogAttrs(ctx, slog.LevelInfo, "undoing an import",
			slog.Uint64("number", r.GetNumber()), slog.String("caller", consent.CallerOf(ctx)),
			slog.String("tenant", name))
	}
	reply := &consentv1.UndoImportResponse{
		Subjects: uint64(len(undone)), NextPageToken: next, Revision: s.token(revision),
	}
	view, err := s.view(ctx, consent.Consistency{})
	if err != nil {
		return nil, err
	}
	t, now := view.Tenants[name], s.clusterTime(view)
	for _, u := range undone {
		if u.HasLater && u.Row != 0 {
			reply.LaterRows = append(reply.LaterRows, u.Row)
		}
		if t == nil || t.Policy == nil || u.Before.EqualFacts(u.After) {
			continue
		}
		for i := range t.Policy.Permissions {
			p, q := &t.Policy.Permissions[i], consent.Question{}
			was, is := consent.Decide(p, u.Before, q, now), consent.Decide(p, u.After, q, now)
			switch {
			case was.Allowed == is.Allowed:
			case is.Allowed:
				reply.NowAllowed++
			default:
				reply.NowDenied++
			}
		}
	}
	return reply, nil
}

// maxCounted limits the subjects that are counted of each import in a list.
const maxCounted = 10_000

// ImportLister is a Records that can list imports, and say what an undo would change.
type ImportLister interface {
	// Imports returns up to limit imports of a tenant, from the number newest down. It counts up to
	// most subjects of each.
	Imports(
		ctx context.Context, tenant string, newest uint64, limit, most int,
	) ([]consent.ListedImport, error)
	// PreviewUndo calls visit once for each record that an undo of an import may change.
	PreviewUndo(
		ctx context.Context, tenant string, number uint64, visit func(consent.RecordChange),
	) error
}

// ListImports returns a page of imports, or one with the preview of its undo. The preview isn't an
// option of UndoImport, because an older replica would ignore the option, and undo.
func (s *recordService) ListImports(
	ctx context.Context, r *consentv1.ListImportsRequest,
) (*consentv1.ListImportsResponse, error) {
	lister, can := s.Records.(ImportLister)
	if !can {
		return nil, rpcerror.ErrUnimplemented
	}
	name, err := tenantName(r.GetTenant())
	if err != nil {
		return nil, err
	}
	limit, err := pageSize(r.GetPageSize())
	newest, most := uint64(math.MaxInt64), maxCounted
	if err := cmp.Or(err, parsePageToken(r.GetPageToken(), importPages, &newest)); err != nil {
		return nil, err
	}
	if r.GetNumber() != 0 {
		newest, limit, most = r.GetNumber(), 1, math.MaxInt-1
	}
	imports, err := lister.Imports(ctx, name, newest, limit, most+1)
	if err != nil {
		return nil, err
	}
	reply := &consentv1.ListImportsResponse{}
	for _, i := range imports {
		reply.Imports = append(reply.Imports, &consentv1.ListedImport{
			Number: i.Number, BeganAt: timestamp(consent.Time(i.Number)), //nolint:gosec // a time
			UndoneAt: timestamp(i.UndoneAt), Caller: i.Caller,
			Subjects:     uint64(min(i.Subjects, most)), //nolint:gosec // a count
			MoreSubjects: i.Subjects > most,
		})
	}
	if r.GetNumber() == 0 {
		if len(imports) == limit {
			reply.NextPageToken = pageToken(importPages, imports[limit-1].Number-1)
		}
		return reply, nil
	}
	view, err := s.view(ctx, consent.Consistency{})
	if err != nil {
		return nil, err
	}
	var policy *consent.Policy
	if t := view.Tenants[name]; t != nil {
		policy = t.Policy
	}
	compared, now := comparison.New(policy, policy), s.clusterTime(view)
	err = lister.PreviewUndo(ctx, name, r.GetNumber(), func(c consent.RecordChange) {
		compared.Add(c.Before, c.After, consent.Question{}, now)
	})
	if err != nil {
		return nil, err
	}
	reply.Flips = protoFlips(compared)
	return reply, nil
}
