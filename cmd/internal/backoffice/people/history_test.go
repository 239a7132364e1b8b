package people

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/go-cmp/cmp"
)

// TestExplainListsOtherIDs checks which events the server shares, now and for a past time.
func TestExplainListsOtherIDs(t *testing.T) {
	const withdrawn = consentv1.EventKind_EVENT_KIND_WITHDRAWN
	tenant := newFixture(t).tenant(t, rulingPolicy)
	tenant.write(t, append(linkedConsent(),
		eventOn(anna, withdrawn, 2, news),
		eventOn("1001", withdrawn, 3, news),
		eventOn("1001", consentv1.EventKind_EVENT_KIND_UNDELIVERABLE, 4),
		eventOn("1001", consentv1.EventKind_EVENT_KIND_RESTRICTED, 5),
		eventOn("1001", consentv1.EventKind_EVENT_KIND_UNRESTRICTED, 6),
		eventOn("1001", consentv1.EventKind_EVENT_KIND_USED, 7, news),
		eventOn("1001", withdrawn, 8, news),
		eventOn("cookie", consentv1.EventKind_EVENT_KIND_ERASED, 9),
	)...)

	mistake, err := tenant.Client.Write(t.Context(), &consentv1.WriteEventsRequest{
		Events: []*consentv1.Event{eventOn("1001", withdrawn, 4)},
	})
	if err != nil {
		t.Fatal(err)
	}
	tenant.write(t, &consentv1.Event{
		Subject: "1001", Kind: consentv1.EventKind_EVENT_KIND_RETRACTED,
		Retraction: &consentv1.Retraction{
			Revision: mistake.GetRevision(), Position: new(uint32(0)), Reason: "typo", Author: "desk",
		},
	})

	const early = "WITHDRAWN 3, RESTRICTED 5, UNRESTRICTED 6"
	for _, tt := range []struct {
		request *consentv1.ExplainRequest
		want    []string
	}{
		{&consentv1.ExplainRequest{}, []string{early + ", WITHDRAWN 8; false"}},
		{&consentv1.ExplainRequest{At: onDay(7), OrNewestPolicy: true}, []string{early + "; false"}},
		{
			&consentv1.ExplainRequest{AlsoKnownAs: []string{"1001", "cookie"}, OmitSteps: true},
			[]string{early + ", WITHDRAWN 8; false", "ERASED 9; true"},
		},
	} {
		tt.request.Subject, tt.request.WithOtherIds = anna, true
		reply, err := tenant.Client.Explain(t.Context(), tt.request)
		if err != nil || !reply.GetWithOtherIds() {
			t.Fatalf("Explain(%v) = %v, %v, want with_other_ids", tt.request, reply, err)
		}

		var got []string
		for _, id := range reply.GetOtherIds() {
			got = append(got, fmt.Sprint(dated(id.GetEvents()), "; ", id.GetErased()))
		}
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("Explain(%v) has other ids (-want +got):\n%s", tt.request, diff)
		}
	}

	for _, request := range []*consentv1.ExplainRequest{
		{Subject: anna, WithOtherIds: true, Suppose: []*consentv1.Event{proven(1, news)}},
		{Subject: anna, Also: []*consentv1.ExplainRequest{{Subject: anna, WithOtherIds: true}}},
	} {
		_, err := tenant.Client.Explain(t.Context(), request)
		if !errors.Is(err, client.ErrInvalid) || !strings.Contains(err.Error(), "other_ids") {
			t.Errorf("Explain(%v) = %v, want an error that names with_other_ids", request, err)
		}
	}
}

// TestSummarizedOthers checks the events that replace the server's list for a very long history.
func TestSummarizedOthers(t *testing.T) {
	const withdrawn = consentv1.EventKind_EVENT_KIND_WITHDRAWN
	tenant := newFixture(t).tenant(t, rulingPolicy)
	tenant.write(t, append(linkedConsent(), eventOn("1001", withdrawn, 3, news),
		eventOn("1001", withdrawn, 8, news), eventOn("cookie", withdrawn, 5))...)

	var days []int
	for _, e := range tenant.read(t, anna, "cookie").summarizedOthers(0) {
		days = append(days, e.moment().at.Day()-1)
	}
	if want := []int{5, 8}; !slices.Equal(days, want) {
		t.Errorf("summarizedOthers() has events of the days %v, want %v", days, want)
	}
}

// resentOptOuts writes a consent, and then one opt-out and one message for each day.
func (tenant testTenant) resentOptOuts(t fataler, days int) {
	events := []*consentv1.Event{proven(-days-1, news)}
	for day := -days; day < 0; day++ {
		message := eventOn(anna, consentv1.EventKind_EVENT_KIND_USED, day, news)
		message.OccurredAt.Seconds += int64(time.Hour.Seconds())
		events = append(events,
			eventOn(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, day, news), message)
	}
	for part := range slices.Chunk(events, 50) {
		tenant.write(t, part...)
	}
}

func TestManyOptOuts(t *testing.T) {
	const days = 3 * maxBlocksPerUse
	tenant := newFixture(t).tenant(t, rulingPolicy)
	tenant.resentOptOuts(t, days)

	file, _ := tenant.rulingPages(t, "en")
	if got := strings.Count(file, "<li>Opted out"); got != days {
		t.Errorf("the file names %d opt-outs, want %d", got, days)
	}
	mustHave(t, letterOf(t, tenant.read(t, anna)),
		fmt.Sprintf("stood against it: %d.", days-maxBlocksPerUse))
}

// BenchmarkMarkUses reads a person with an opt-out before each message.
func BenchmarkMarkUses(b *testing.B) {
	f := newFixture(b)
	for _, days := range []int{100, 1000} {
		tenant := f.tenant(b, rulingPolicy)
		tenant.resentOptOuts(b, days)
		b.Run(fmt.Sprint("days=", days), func(b *testing.B) {
			for b.Loop() {
				tenant.read(b, anna)
			}
		})
	}
}
