package cluster

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestTenantPagesAddUp uses a tenant that exceeds the per-page event limit but not the per-page id
// limit. The totals of the paginated count and erasure must match an unpaginated count.
func TestTenantPagesAddUp(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	const subjects, rounds = 1000, 21
	for range rounds {
		w := withdrawal(t, "")
		event := w.Events[0]
		w.Events = nil
		for i := range subjects {
			event.Subject = fmt.Sprint("subject ", i)
			w.Events = append(w.Events, event)
		}
		mustWrite(t, n, w)
	}

	type sums struct{ pages, subjects, events, denials uint64 }
	addUp := func(request *consentv1.RemoveTenantRequest) (total sums) {
		t.Helper()
		request.Tenant = "shop"
		for more := true; more; more = request.GetPageToken() != "" {
			page, err := n.RemoveTenant(t.Context(), request)
			if err != nil {
				t.Fatal(err)
			}
			request.PageToken = page.GetNextPageToken()
			total.pages++
			total.subjects += page.GetSubjects()
			total.events += page.GetEvents()
			total.denials += page.GetDenials()
		}
		return total
	}

	const events = subjects * rounds
	want := sums{pages: 1, subjects: subjects, events: events, denials: events}
	if got := addUp(&consentv1.RemoveTenantRequest{ValidateOnly: true}); got != want {
		t.Errorf("unpaginated RemoveTenant(ValidateOnly) totals = %+v, want %+v", got, want)
	}
	want.pages = 2
	paged := &consentv1.RemoveTenantRequest{ValidateOnly: true, PageToken: firstCountedPage}
	if got := addUp(paged); got != want {
		t.Errorf("paginated RemoveTenant(ValidateOnly) totals = %+v, want %+v", got, want)
	}
	if got := addUp(&consentv1.RemoveTenantRequest{}); got != want {
		t.Errorf("RemoveTenant() totals = %+v, want %+v", got, want)
	}
}
