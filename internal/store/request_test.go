package store

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/google/go-cmp/cmp"
)

// TestRetriesGetTheFirstResult retries a request in the same entry, in a later entry, after a
// restart, and after a restore.
func TestRetriesGetTheFirstResult(t *testing.T) {
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	s := openStore(t, o)
	f := newFeeder(t, s)
	c := f.command(nthKey(1), granted(firstStamp, "newsletter/email"),
		eventAt(event.Used, firstStamp+1, "newsletter/email"))
	results := f.apply(c, c)
	want := results[0]
	checkRetry := func(when string, got Result) {
		t.Helper()
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("retry %s: result mismatch (-first +retry):\n%s", when, diff)
		}
		if n := len(history(t, f.store, nthKey(1))); n != 2 {
			t.Errorf("%s: the history has %d events, want 2", when, n)
		}
	}
	checkRetry("in the same entry", results[1])
	checkRetry("in a later entry", f.apply(c)[0])
	closeStore(t, s)
	f.store = openStore(t, o)
	checkRetry("after a restart", f.apply(c)[0])
	other := openStore(t, Options{})
	restore(t, other, f.store)
	f.store = other
	checkRetry("after a restore", f.apply(c)[0])
}

func TestReusedRequestIDs(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	c := f.command(nthKey(1), granted(firstStamp, "newsletter/email"))
	other := Command{Write: &WriteCommand{
		Tenant: "other", RequestID: c.Write.RequestID, Events: c.Write.Events,
	}}
	policy := Command{Policy: &PolicyCommand{
		Tenant: testTenant, RequestID: c.Write.RequestID, Document: []byte("x"),
	}}
	results := f.apply(c, other, policy)
	results = append(results, f.apply(other, policy)...)
	for _, r := range results[1:] {
		if !errors.Is(r.Err, consent.ErrRequestReused) {
			t.Errorf("apply(reused request id) = %v, want ErrRequestReused", r.Err)
		}
	}
	if f.store.Head().Tenants["other"] != nil {
		t.Error("write with a reused request id created a tenant, want no effect")
	}
}

func TestRequestIDsByTheirTime(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name string
		id   func(stamp consent.Time) backend.RequestID
		want error
	}{
		{"none", func(consent.Time) backend.RequestID { return backend.RequestID{} }, ErrRequestID},
		{"of another version", func(s consent.Time) backend.RequestID {
			id := requestID(s, 1)
			id[6] = 0x40
			return id
		}, ErrRequestID},
		{"of another variant", func(s consent.Time) backend.RequestID {
			id := requestID(s, 1)
			id[8] = 0
			return id
		}, ErrRequestID},
		{"as far ahead as may be", func(s consent.Time) backend.RequestID {
			return requestID(s+requestWindow, 1)
		}, nil},
		{"too far ahead", func(s consent.Time) backend.RequestID {
			return requestID(s+requestWindow+1, 1)
		}, consent.ErrRequestFuture},
		{"as old as may be", func(s consent.Time) backend.RequestID {
			return requestID(s-requestWindow, 1)
		}, nil},
		{"too old", func(s consent.Time) backend.RequestID {
			return requestID(s-requestWindow-second, 1)
		}, consent.ErrRequestExpired},
		{"of 1970", func(consent.Time) backend.RequestID {
			return requestID(1, 1)
		}, consent.ErrRequestExpired},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{}))
			c := f.command(nthKey(1), granted(0, "newsletter/email"))
			c.Write.RequestID = tt.id(f.stamp + second)
			if got := f.apply(c)[0].Err; !errors.Is(got, tt.want) {
				t.Errorf("apply() error = %v, want %v", got, tt.want)
			}
		})
	}
}

// TestNothingIsExecutedTwice retries a write every second until long after its request id has
// expired.
func TestNothingIsExecutedTwice(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	c := f.command(nthKey(1), eventAt(event.Used, 0, "newsletter/email"))
	expired := 0
	for range 2 * requestWindow / second {
		switch err := f.apply(c)[0].Err; {
		case errors.Is(err, consent.ErrRequestExpired):
			expired++
		case err != nil || expired > 0:
			t.Fatalf("retry after %d expired retries = %v, want nil until expiry and then "+
				"ErrRequestExpired", expired, err)
		}
	}
	if n := len(history(t, f.store, nthKey(1))); n != 1 || expired == 0 {
		t.Errorf("got %d events and %d expired retries, want 1 event and at least 1 expired retry",
			n, expired)
	}
}

// TestExpiredRequestsLeaveTheLedger counts the requests left after an hour.
func TestExpiredRequestsLeaveTheLedger(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	for range 60 {
		f.stamp += minute
		f.write(nthKey(1), eventAt(event.Used, 0, "newsletter/email"))
	}
	st := f.store.state.Load()
	left := 0
	err := scanPrefix(st.ledger.db, []byte{prefixRequest}, func(_, _ []byte) error {
		left++
		return nil
	})
	if most := int(requestWindow/minute) + 2; err != nil || left > most ||
		st.requests.count > most {
		t.Errorf("got %d requests in the ledger and %d in memory, want at most %d (scan error: %v)",
			left, st.requests.count, most, err)
	}
}

func TestEvictOldest(t *testing.T) {
	t.Parallel()
	r := newRequestSet()
	for i := range uint64(100) {
		r.add(requestID(firstStamp+consent.Time(i/10)*second, i))
	}
	horizon := r.evictOldest(35, 0)
	if r.count != 30 || horizon != uint64(firstStamp)/second+6 {
		t.Errorf("evictOldest(35) left %d requests and horizon %d, want 30 and %d",
			r.count, horizon, uint64(firstStamp)/second+6)
	}
	for i := range uint64(100) {
		id := requestID(firstStamp+consent.Time(i/10)*second, i)
		if got, want := r.has(id), requestSecond(id) > horizon; got != want {
			t.Errorf("has(request %d) = %v, want %v", i, got, want)
		}
	}
	if r.evictOldest(35, horizon) != horizon {
		t.Error("evictOldest() below capacity moved the horizon, want it unchanged")
	}
}

// TestRequestsExpireByTheClusterClock checks that request ids are validated against the entry's
// cluster clock, if present, instead of its Stamp.
func TestRequestsExpireByTheClusterClock(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	now := f.stamp
	f.stamp += 20 * hour
	f.apply()
	f.applyAt(now)
	for _, tt := range []struct {
		name string
		made consent.Time
		want error
	}{
		{"as far ahead as may be", now + requestWindow, nil},
		{"too far ahead", now + requestWindow + 1, consent.ErrRequestFuture},
		{"just made", now - second, nil},
		{"maybe forgotten", now - 10*second, consent.ErrRequestExpired},
	} {
		c := f.commandAt(tt.made, nthKey(1), eventAt(event.Used, 0, "newsletter/email"))
		first := f.applyAt(now, c)[0]
		if !errors.Is(first.Err, tt.want) || first.Err != nil && tt.want == nil {
			t.Errorf("%s: applyAt() error = %v, want %v", tt.name, first.Err, tt.want)
		}
		if again := f.applyAt(now+hour, c)[0]; first.Err == nil &&
			again.Revision != first.Revision {
			t.Errorf("%s: retry has revision %v, want the original %v",
				tt.name, again.Revision, first.Revision)
		}
	}
}
