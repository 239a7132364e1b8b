package server

import (
	"context"
	"errors"
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/checkcore"
	"github.com/consentd/consentd/internal/pacer"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestOnlyJobsWaitForSlots calls while all slots of the pacer are taken.
func TestOnlyJobsWaitForSlots(t *testing.T) {
	r := newRig(t)
	defer takeAllSlots(t, r.server.shared.pacer)()
	batchOf := func(ctx context.Context, questions int) error {
		_, err := r.permissions.BatchCheck(ctx, &consentv1.BatchCheckRequest{
			Permissions: []string{"crm_storage"},
			Questions:   slices.Repeat([]*consentv1.CheckQuestion{{Subject: anna}}, questions),
		})
		return err
	}

	soon, cancel := context.WithTimeout(background(t), 50*time.Millisecond)
	defer cancel()
	if err := batchOf(soon, checkcore.MaxListIDs+1); status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("a large batch: %v", err)
	}
	if err := batchOf(background(t), checkcore.MaxListIDs); err != nil {
		t.Errorf("a small batch: %v", err)
	}
	long := &consentv1.CheckQuestion{Subject: strings.Repeat("a", 200)}
	if _, err := r.permissions.BatchCheck(background(t), &consentv1.BatchCheckRequest{
		Permissions: []string{"crm_storage"},
		Questions:   slices.Repeat([]*consentv1.CheckQuestion{long}, checkcore.MaxPermissions),
	}); err != nil {
		t.Errorf("a small batch with long ids: %v", err)
	}
	ids := slices.Repeat([]string{anna}, checkcore.MaxListIDs)
	for _, list := range []*consentv1.SubjectList{packed(ids...), {Ids: ids}} {
		if _, err := filterChunks(background(t), r.permissions, list); err != nil {
			t.Errorf("a small segment: %v", err)
		}
	}
	soon, cancel = context.WithTimeout(background(t), 50*time.Millisecond)
	defer cancel()
	_, err := filterChunks(soon, r.permissions, packed(ids...), packed(anna))
	if status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("a large segment with small chunks: %v", err)
	}
	check := &consentv1.CheckRequest{Subject: anna, Permissions: []string{"crm_storage"}}
	if _, err := r.permissions.Check(background(t), check); err != nil {
		t.Errorf("a check: %v", err)
	}
	r.write(t,
		slices.Repeat(withdrawal(consentv1.WaitFor_WAIT_FOR_UNSPECIFIED).GetEvents(), 900)...)
}

func takeAllSlots(t *testing.T, p *pacer.Pacer) (release func()) {
	t.Helper()
	jobs := make([]pacer.Loop, runtime.GOMAXPROCS(0))
	for i := range jobs {
		var err error
		if jobs[i], err = p.Begin(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	return func() {
		for i := range jobs {
			jobs[i].End()
		}
	}
}

// checkOften makes enough checks for the pacer to throttle imports.
func checkOften(t *testing.T, r *rig) {
	t.Helper()
	for range 20 {
		r.check(t, anna, "crm_storage")
	}
}

// TestChecksThrottleOnlyImports checks on two processors, where imports always compete with checks.
func TestChecksThrottleOnlyImports(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	r := newRig(t)
	p := r.server.shared.pacer

	// The pacer forgets a check 100 ms after it has reserved a slot for checks. A slow machine
	// needs longer to begin an import. While all slots are taken, that time doesn't begin.
	defer takeAllSlots(t, p)()
	checkOften(t, r)

	const rowCount = 200
	start := importStart(&consentv1.Import{})
	rows := importRows(1, rowCount, subjectGrant)
	if _, err := importAll(t, r, start, rows); err != nil {
		t.Fatal(err)
	}
	var sizes []int
	r.memory.locked(func() { sizes = slices.Clone(r.memory.writes) })
	if len(sizes) < 2 || slices.Max(sizes) > p.WriteSize(rowCount) {
		t.Errorf("an import beside checks wrote %d events at a time", sizes)
	}

	// Another import is writing. An import waits for it, and an opt-out doesn't.
	endWrite, err := p.BeginWrite(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer endWrite()

	soon, cancel := context.WithTimeout(background(t), 200*time.Millisecond)
	defer cancel()
	if err := importOneRow(soon, r); status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("an import beside another import: %v", err)
	}
	r.write(t, withdrawal(consentv1.WaitFor_WAIT_FOR_UNSPECIFIED).GetEvents()...)
}

// TestDistantImportsOverlap imports while the write of another import waits for a distant leader.
func TestDistantImportsOverlap(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	r := newRig(t)
	p := r.server.shared.pacer
	p.NoteRoundTrip(150 * time.Millisecond)

	// While all slots are taken, the pacer doesn't forget the checks.
	defer takeAllSlots(t, p)()
	checkOften(t, r)

	session := importSession{sharedState: r.server.shared}
	endWrite, err := session.beginWrite(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	defer endWrite()

	ctx, cancel := context.WithTimeout(background(t), 20*time.Second)
	defer cancel()
	if err := importOneRow(ctx, r); !errors.Is(err, io.EOF) {
		t.Fatalf("an import during a write: %v", err)
	}

	// So does an undo.
	undo := &consentv1.UndoImportRequest{Number: memoryImport}
	if _, err := r.records.UndoImport(ctx, undo); err != nil {
		t.Fatalf("an undo during a write: %v", err)
	}

	// A preview waits for no network, so it keeps its turn until it ends.
	session.validateOnly = true
	endPreview, err := session.beginWrite(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	defer endPreview()

	soon, cancel := context.WithTimeout(background(t), 100*time.Millisecond)
	defer cancel()
	if err := importOneRow(soon, r); status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("an import during a preview: %v", err)
	}
}

// TestDistantImportsHaveARateLimit checks that the events of a write delay the next write.
func TestDistantImportsHaveARateLimit(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		p := r.server.shared.pacer
		p.NoteRoundTrip(150 * time.Millisecond)
		defer takeAllSlots(t, p)()
		checkOften(t, r)

		session := importSession{sharedState: r.server.shared}
		session.write = func(context.Context, consent.Write) (consent.WriteResult, error) {
			return consent.WriteResult{}, nil
		}
		for range 2 {
			write := consent.Write{Events: make([]consent.SubjectEvent, 320)}
			if _, err := session.writeWithRetry(t.Context(), write); err != nil {
				t.Fatal(err)
			}
		}
		if rested := p.Rested(); rested != 50*time.Millisecond {
			t.Errorf("rested for %v after 320 events, want 50 ms", rested)
		}
	})
}

// importOneRow imports one row, and returns the error that ends the stream.
func importOneRow(ctx context.Context, r *rig) error {
	stream, err := r.records.ImportEvents(ctx)
	if err != nil {
		return err
	}

	// Recv returns the cause of a failure to send.
	_ = stream.Send(importStart(&consentv1.Import{}))
	_ = stream.Send(importRows(1, 1, subjectGrant))
	_ = stream.CloseSend()
	for {
		if _, err := stream.Recv(); err != nil {
			return err
		}
	}
}
