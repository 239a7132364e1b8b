package server

import (
	"context"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const migrationText = "the replicas were upgraded"

// migratingState simulates a replica that can't serve checks while it migrates after an upgrade.
type migratingState struct{ State }

func (s migratingState) View(ctx context.Context, c consent.Consistency) (backend.View, error) {
	view, err := s.State.View(ctx, c)
	view.Bound = 0
	return view, err
}

func (migratingState) Migrating() error {
	return apierrors.WithText(consent.ErrStale, migrationText)
}

func whileMigrating(o *Options) { o.State = migratingState{o.State} }

func TestCheckNamesMigration(t *testing.T) {
	check := &consentv1.CheckRequest{Subject: anna, Permissions: []string{"crm_storage"}}
	_, err := newRig(t, whileMigrating).permissions.Check(background(t), check)
	if rpcerror.ReasonOf(err) != "STALE" || status.Convert(err).Message() != migrationText {
		t.Errorf("Check() during a migration = %v, want STALE with %q", err, migrationText)
	}

	// A partitioned server can't know whether the migration is still running.
	cutOff := func(o *Options) { o.Ready = func() error { return consent.ErrStale } }
	_, err = newRig(t, whileMigrating, cutOff).permissions.Check(background(t), check)
	if rpcerror.ReasonOf(err) != "STALE" || status.Convert(err).Message() == migrationText {
		t.Errorf("Check() on a partitioned server = %v, want STALE without the migration message",
			err)
	}
}

// TestPongDuringMigration checks that the freshness proof appears only in the migration field,
// which older near caches ignore.
func TestPongDuringMigration(t *testing.T) {
	w := newRig(t, whileMigrating).watchFrom(t, &consentv1.WatchStart{})
	w.reset(t, consentv1.WatchResetReason_WATCH_RESET_REASON_START)
	w.caughtUp(t)

	w.send(t, &consentv1.WatchRequest{
		Message: &consentv1.WatchRequest_Ping{Ping: &consentv1.WatchPing{Id: 1}},
	})
	pong := w.pong(t, 1)
	migration := pong.GetMigration()
	if pong.GetAge() != nil || migration.GetAge() == nil || migration.GetError() != migrationText {
		t.Errorf("pong = %v, want no top-level age, and a migration with an age and the error text",
			pong)
	}
}

// lossState is the state of a server that knows of lost writes.
type lossState struct {
	migratingState
	loss error
}

func (s lossState) LostWrites() error { return s.loss }

// TestLostWritesStopFallbacks checks the flag that keeps clients from asking other servers.
func TestLostWritesStopFallbacks(t *testing.T) {
	for _, tt := range []struct {
		name        string
		loss, ready error
		want        bool
	}{
		{"cluster's loss", consent.ErrLostWrites, nil, true},
		{"cache ahead", apierrors.ErrCacheAhead, nil, true},
		{"cache ahead and cut off", apierrors.ErrCacheAhead, consent.ErrStale, true},
		{"cluster may have recovered", consent.ErrLostWrites, consent.ErrStale, false},
	} {
		r := newRig(t, func(o *Options) {
			o.State = lossState{migratingState{o.State}, tt.loss}
			o.Ready = func() error { return tt.ready }
		})
		_, err := r.permissions.Check(background(t), &consentv1.CheckRequest{
			Subject: anna, Permissions: []string{"crm_storage"},
		})

		wantError(t, err, codes.Unavailable, "STALE")
		if got := rpcerror.Metadata(err, apierrors.OtherClusterKey) != ""; got != tt.want {
			t.Errorf("%s: Check() = %v with other_cluster = %t, want %t", tt.name, err, got,
				tt.want)
		}
	}
}
