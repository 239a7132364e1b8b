package readview

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/policy"
)

// fakeState returns a fixed view and records the consistency of each View call.
type fakeState struct {
	view      backend.View
	requested []consent.Consistency
}

func (s *fakeState) View(_ context.Context, c consent.Consistency) (backend.View, error) {
	s.requested = append(s.requested, c)
	return s.view, nil
}

func (*fakeState) EverywhereWithin() time.Duration { return time.Minute }

// newLoader returns a loader for a fresh state at index 5 of epoch 1, with the tenant shop.
func newLoader() (*Loader, *fakeState) {
	now := time.Now()
	state := &fakeState{view: backend.View{
		Head:      headAt(1, 5, &policy.Tenant{Name: "shop"}),
		FreshAsOf: now, Bound: time.Second,
	}}
	clock := func() time.Time { return now }
	return NewLoader(Options{State: state, Bounds: state, Now: clock}), state
}

func headAt(epoch, index uint64, t *policy.Tenant) *backend.Head {
	return &backend.Head{
		Revision: consent.Revision{Epoch: epoch, Index: index},
		Tenants:  map[string]*policy.Tenant{t.Name: t},
	}
}

func TestLocalViewNeverWaits(t *testing.T) {
	atLeast := func(epoch, index uint64) consent.Consistency {
		return consent.Consistency{AtLeast: consent.Revision{Epoch: epoch, Index: index}}
	}
	for name, tt := range map[string]struct {
		required consent.Consistency
		want     error
	}{
		"no requirement":     {consent.Consistency{}, nil},
		"a reached revision": {atLeast(1, 5), nil},
		"a later revision":   {atLeast(1, 6), ErrWouldBlock},
		"another epoch":      {atLeast(2, 1), ErrWouldBlock},
		"full consistency":   {consent.Consistency{Full: true}, ErrWouldBlock},
	} {
		l, state := newLoader()
		if _, err := l.LocalView(t.Context(), tt.required); !errors.Is(err, tt.want) {
			t.Errorf("LocalView(%s) = %v, want %v", name, err, tt.want)
		}
		for _, requested := range state.requested {
			if requested != (consent.Consistency{}) {
				t.Errorf("LocalView(%s) called View(%+v), want the non-blocking zero Consistency",
					name, requested)
			}
		}
	}
}

// TestUnknownTenantRequiresFreshView checks that only a fresh view returns ErrUnknownTenant,
// because a stale view may have missed the tenant's creation.
func TestUnknownTenantRequiresFreshView(t *testing.T) {
	l, state := newLoader()
	want := func(tenant string, want error) {
		t.Helper()
		if _, _, err := l.Tenant(t.Context(), tenant, nil, Blocking); !errors.Is(err, want) {
			t.Errorf("Tenant(%q) = %v, want %v", tenant, err, want)
		}
	}
	want("shop", nil)
	want("other", consent.ErrUnknownTenant)

	state.view.FreshAsOf = state.view.FreshAsOf.Add(-time.Hour)
	want("other", consent.ErrStale)

	state.view.Head = nil
	want("shop", consent.ErrNotReady)
}

func TestRefreshKeepsTenantAndEpoch(t *testing.T) {
	l, state := newLoader()
	old := state.view
	shop := old.Tenants["shop"]

	for name, tt := range map[string]struct {
		head *backend.Head
		want uint64
	}{
		"further writes": {headAt(1, 9, shop), 9},
		"another policy": {headAt(1, 9, &policy.Tenant{Name: "shop"}), 5},
		"a restore":      {headAt(2, 9, shop), 5},
	} {
		state.view.Head = tt.head
		if got := l.Refresh(t.Context(), old, shop).Revision.Index; got != tt.want {
			t.Errorf("Refresh() index after %s = %d, want %d", name, got, tt.want)
		}
	}
}

func TestReadsContinueAfterLostWrites(t *testing.T) {
	l, state := newLoader()
	if got := l.DespiteLoss(state.view).Bound; got != time.Second {
		t.Errorf("DespiteLoss().Bound without lost writes = %s, want the view's bound of 1s", got)
	}

	state.view.Bound = 0
	if got := l.DespiteLoss(state.view).Bound; got != time.Minute {
		t.Errorf("DespiteLoss().Bound after lost writes = %s, want the cluster's bound of 1m", got)
	}
}

func TestTokensFollowTheRevision(t *testing.T) {
	l, _ := newLoader()
	for _, index := range []uint64{1, 1, 2, 1} {
		revision := consent.Revision{Epoch: 1, Index: index}
		if got := l.Token(revision); got != revision.String() {
			t.Errorf("Token() = %s, want %s", got, revision)
		}
	}
}
