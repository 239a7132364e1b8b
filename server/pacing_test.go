package server

import (
	"context"
	"runtime"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/internal/answers"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestOnlyJobsWaitForSlots calls while all slots of the pacer are taken.
func TestOnlyJobsWaitForSlots(t *testing.T) {
	r := newRig(t)
	for range runtime.GOMAXPROCS(0) {
		job, err := r.server.core.pacer.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer job.End() //nolint:gocritic // all are held until the end
	}
	batchOf := func(ctx context.Context, questions int) error {
		_, err := r.permissions.BatchCheck(ctx, &consentv1.BatchCheckRequest{
			Permissions: []string{"crm_storage"},
			Questions:   slices.Repeat([]*consentv1.CheckQuestion{{Subject: anna}}, questions),
		})
		return err
	}

	soon, cancel := context.WithTimeout(background(t), 50*time.Millisecond)
	defer cancel()
	if err := batchOf(soon, answers.MaxPermissions+1); status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("a large batch: %v", err)
	}
	if err := batchOf(background(t), answers.MaxPermissions); err != nil {
		t.Errorf("a small batch: %v", err)
	}
	check := &consentv1.CheckRequest{Subject: anna, Permissions: []string{"crm_storage"}}
	if _, err := r.permissions.Check(background(t), check); err != nil {
		t.Errorf("a check: %v", err)
	}
	r.write(t, withdrawal(consentv1.WaitFor_WAIT_FOR_UNSPECIFIED).GetEvents()...)
}

// TestChecksThrottleOnlyImports checks on two processors, where imports always compete with checks.
func TestChecksThrottleOnlyImports(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	r := newRig(t)
	p := r.server.core.pacer

	// The pacer forgets a check soon, so a slow machine may need several attempts.
	check := &consentv1.CheckRequest{Subject: anna, Permissions: []string{"crm_storage"}}
	testwait.For(t, "an import beside checks to rest", func() bool {
		if _, err := r.permissions.Check(background(t), check); err != nil {
			t.Fatal(err)
		}
		rows := importRows(1, 1000, subjectGrant)
		if _, err := importAll(t, r, importStart(&consentv1.Import{}), rows); err != nil {
			t.Fatal(err)
		}
		return p.Rested() > 0
	})

	p.NoteCheck()
	endWrite, err := p.BeginWrite(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer endWrite()
	r.write(t, withdrawal(consentv1.WaitFor_WAIT_FOR_UNSPECIFIED).GetEvents()...)
}
