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

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/lib/pacer"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestOnlyJobsWaitForSlots checks that only bulk jobs block while all pacer slots are in use.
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
		t.Errorf("BatchCheck(large batch) = %v, want DeadlineExceeded", err)
	}
	if err := batchOf(background(t), checkcore.MaxListIDs); err != nil {
		t.Errorf("BatchCheck(small batch) = %v, want nil", err)
	}
	long := &consentv1.CheckQuestion{Subject: strings.Repeat("a", 200)}
	if _, err := r.permissions.BatchCheck(background(t), &consentv1.BatchCheckRequest{
		Permissions: []string{"crm_storage"},
		Questions:   slices.Repeat([]*consentv1.CheckQuestion{long}, checkcore.MaxPermissions),
	}); err != nil {
		t.Errorf("BatchCheck(small batch with long ids) = %v, want nil", err)
	}
	ids := slices.Repeat([]string{anna}, checkcore.MaxListIDs)
	for _, list := range []*consentv1.SubjectList{packed(ids...), {Ids: ids}} {
		if _, err := filterChunks(background(t), r.permissions, list); err != nil {
			t.Errorf("CheckSegment(small segment) = %v, want nil", err)
		}
	}
	soon, cancel = context.WithTimeout(background(t), 50*time.Millisecond)
	defer cancel()
	_, err := filterChunks(soon, r.permissions, packed(ids...), packed(anna))
	if status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("CheckSegment(large segment in small chunks) = %v, want DeadlineExceeded", err)
	}
	check := &consentv1.CheckRequest{Subject: anna, Permissions: []string{"crm_storage"}}
	if _, err := r.permissions.Check(background(t), check); err != nil {
		t.Errorf("Check() with all slots in use = %v, want nil", err)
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

// TestChecksThrottleOnlyImports runs with GOMAXPROCS=2, where imports always compete with checks
// for CPU.
func TestChecksThrottleOnlyImports(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	r := newRig(t)
	p := r.server.shared.pacer

	// The pacer stops throttling 100 ms after it reserves a slot for checks, and a slow machine can
	// take longer than that to start the import. Holding all slots keeps that timer from starting.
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
		t.Errorf("import batch sizes during checks = %v, want several batches within the "+
			"pacer's limit", sizes)
	}

	// Simulate another import's write, which must block imports but not opt-outs.
	endWrite, err := p.BeginWrite(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer endWrite()

	soon, cancel := context.WithTimeout(background(t), 200*time.Millisecond)
	defer cancel()
	if err := importOneRow(soon, r); status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("ImportEvents() during another import's write = %v, want DeadlineExceeded", err)
	}
	r.write(t, withdrawal(consentv1.WaitFor_WAIT_FOR_UNSPECIFIED).GetEvents()...)
}

// TestDistantImportsOverlap checks that an import can proceed while another import's write is
// waiting for a high-latency leader.
func TestDistantImportsOverlap(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	r := newRig(t)
	p := r.server.shared.pacer
	p.NoteRoundTrip(150 * time.Millisecond)

	// Holding all slots keeps the pacer's record of recent checks from expiring.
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
		t.Fatalf("ImportEvents() during another write = %v, want io.EOF", err)
	}

	// An undo can also overlap with the write.
	undo := &consentv1.UndoImportRequest{Number: memoryImport}
	if _, err := r.records.UndoImport(ctx, undo); err != nil {
		t.Fatalf("UndoImport() during another write = %v, want nil", err)
	}

	// A preview doesn't wait on the network, so it blocks other imports until it finishes.
	session.validateOnly = true
	endPreview, err := session.beginWrite(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	defer endPreview()

	soon, cancel := context.WithTimeout(background(t), 100*time.Millisecond)
	defer cancel()
	if err := importOneRow(soon, r); status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("ImportEvents() during a preview = %v, want DeadlineExceeded", err)
	}
}

// TestDistantImportsHaveARateLimit checks that each write delays the next one according to its
// event count.
func TestDistantImportsHaveARateLimit(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		p := r.server.shared.pacer
		p.NoteRoundTrip(150 * time.Millisecond)
		defer takeAllSlots(t, p)()
		checkOften(t, r)

		session := importSession{sharedState: r.server.shared}
		session.write = func(context.Context, backend.Write) (backend.WriteResult, error) {
			return backend.WriteResult{}, nil
		}
		for range 2 {
			write := backend.Write{Events: make([]event.SubjectEvent, 320)}
			if _, err := session.writeWithRetry(t.Context(), write); err != nil {
				t.Fatal(err)
			}
		}
		if rested := p.Rested(); rested != 50*time.Millisecond {
			t.Errorf("Rested() after 320 events = %v, want 50ms", rested)
		}
	})
}

// importOneRow imports one row, and returns the error that ends the stream.
func importOneRow(ctx context.Context, r *rig) error {
	stream, err := r.records.ImportEvents(ctx)
	if err != nil {
		return err
	}

	// Send errors are reported by Recv.
	_ = stream.Send(importStart(&consentv1.Import{}))
	_ = stream.Send(importRows(1, 1, subjectGrant))
	_ = stream.CloseSend()
	for {
		if _, err := stream.Recv(); err != nil {
			return err
		}
	}
}
