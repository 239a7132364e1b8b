package server

import (
	"context"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
)

const memoryImport = 7 // memoryBackend assigns this number to every import

func (m *memoryBackend) BeginImport(context.Context, string, uint64) (uint64, error) {
	return memoryImport, m.injectedError("BeginImport")
}

func (m *memoryBackend) UndoImport(
	_ context.Context, _ string, number uint64, _ string, _ int,
	visit func(backend.UndoneSubject),
) (next string, revision consent.Revision, err error) {
	if err := m.injectedError("UndoImport"); err != nil {
		return "", revision, err
	}
	if number != memoryImport {
		return "", revision, consent.ErrUnknownImport
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, u := range m.undone {
		visit(u)
	}
	return "", consent.Revision{Epoch: m.epoch, Index: m.index}, nil
}

func (m *memoryBackend) Imports(
	context.Context, string, uint64, int, int,
) ([]backend.ListedImport, error) {
	return []backend.ListedImport{{Number: memoryImport}}, m.injectedError("Imports")
}

func (m *memoryBackend) SampleUndo(
	context.Context, string, uint64, func() bool, func(backend.RecordChange),
) (int, float64, error) {
	return 0, 1, m.injectedError("SampleUndo")
}

// TestUndoImport checks that the response counts the changed decisions and lists the rows that have
// later events.
func TestUndoImport(t *testing.T) {
	r := newRig(t)
	r.write(t, grant(anna, "recommendations/web"))
	allowed, tenant := r.memory.subjects[memoryKey{defaultTenant, anna}].record,
		r.memory.tenants[defaultTenant]
	denied, _ := rules.Fold(allowed, event.Event{
		Kind: event.Withdrawn, OccurredAt: allowed.Newest() + 1,
	}, rules.FoldContext{Tenant: tenant.Number, Names: tenant.Names, Index: 9})
	r.memory.undone = []backend.UndoneSubject{
		{Row: 1, Before: denied, After: allowed}, {Row: 2, Before: denied, After: denied},
		{Row: 3, Before: allowed, After: nil, HasLater: true},
		{Row: 4, Before: allowed, After: denied},
		{HasLater: true, Linked: []backend.RecordChange{{Before: denied, After: allowed}}},
	}
	got, err := r.records.UndoImport(background(t), &consentv1.UndoImportRequest{
		Number: memoryImport,
	})
	if err != nil {
		t.Fatal(err)
	}
	want := &consentv1.UndoImportResponse{
		Subjects: 5, NowAllowed: 2, NowDenied: 2, LaterRows: []uint64{3},
		Revision: got.GetRevision(), AllChecksCompared: true,
	}
	withoutFlips := protocmp.IgnoreFields(want, "flips")
	if diff := cmp.Diff(want, got, protocmp.Transform(), withoutFlips); diff != "" {
		t.Errorf("UndoImport() mismatch (-want +got):\n%s", diff)
	}
	if !strings.Contains(r.log.String(), "undoing an import") {
		t.Errorf("log does not contain \"undoing an import\":\n%s", r.log.String())
	}
	for _, number := range []uint64{0, 8} {
		if _, err := r.records.UndoImport(background(t), &consentv1.UndoImportRequest{
			Number: number,
		}); err == nil {
			t.Errorf("UndoImport(%d) succeeded, want an error", number)
		}
	}
}
