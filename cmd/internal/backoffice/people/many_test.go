package people

import (
	"context"
	"fmt"
	"strings"
	"testing"
)

// TestReadAllReadsAhead checks that read-ahead is bounded, so memory doesn't grow with the number
// of people.
func TestReadAllReadsAhead(t *testing.T) {
	tenant := newFixture(t).tenant(t, drawnPolicy(true, true, 30))
	tenant.Consistency = nil
	const people = 1000
	asked := make(chan struct{}, people)
	all := func(yield func(int, []string) bool) {
		for n := range people {
			asked <- struct{}{}
			if !yield(n, []string{fmt.Sprint("person-", n)}) {
				return
			}
		}
	}
	taken := 0
	for n, one := range ReadAll(t.Context(), tenant.Tenant, all) {
		if one.Err != nil {
			t.Fatal(one.Err)
		}
		if want := fmt.Sprintf(`{"subject":"person-%d",`, n); n != taken ||
			!strings.HasPrefix(string(one.Text), want) {
			t.Fatalf("ReadAll() yielded person %d, want the document of person %d; got %s",
				n, taken, one.Text)
		}
		taken++
		if ahead := len(asked) - taken; ahead > exportsAhead+1 {
			t.Fatalf("ReadAll() read %d people ahead, want at most %d", ahead, exportsAhead+1)
		}
	}
	if taken != people {
		t.Errorf("got %d documents, want %d", taken, people)
	}
}

// TestReadAllStops checks that ReadAll stops when the caller breaks out of the loop or cancels the
// context.
func TestReadAllStops(t *testing.T) {
	tenant := newFixture(t).tenant(t, drawnPolicy(true, true, 30))
	endless := func(yield func(int, []string) bool) {
		for n := 0; yield(n, []string{fmt.Sprint("person-", n)}); n++ {
		}
	}
	for range ReadAll(t.Context(), tenant.Tenant, endless) {
		break
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for _, one := range ReadAll(ctx, tenant.Tenant, endless) {
		cancel()
		if one.Err != nil {
			break
		}
	}
}
