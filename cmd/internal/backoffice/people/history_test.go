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

// TestOwnersOfReassignedNumber checks that no document attributes one owner's events to the other.
// Anna has the number until day 30, and Carl from day 40.
func TestOwnersOfReassignedNumber(t *testing.T) {
	const (
		number, carl, calls = "+491713920700", "carl@example.com", "newsletter/phone"

		used      = consentv1.EventKind_EVENT_KIND_USED
		withdrawn = consentv1.EventKind_EVENT_KIND_WITHDRAWN
	)
	withProof := func(e *consentv1.Event, id, reference string) *consentv1.Event {
		e.Subject, e.Evidence = id, proven(0).GetEvidence()
		e.Evidence.Reference = reference
		return e
	}
	link := func(id string, day int) *consentv1.Event {
		e := eventOn(id, consentv1.EventKind_EVENT_KIND_LINKED, day)
		e.Linked = []string{number}
		return e
	}
	unlink := eventOn(number, consentv1.EventKind_EVENT_KIND_UNLINKED, 30)
	unlink.OccurredAt.Seconds++

	tenant := newFixture(t).tenant(t, rulingPolicy)
	for _, e := range []*consentv1.Event{
		link(anna, 0),
		withProof(proven(1, news), carl, "carl/1"),
		withProof(eventOn("", consentv1.EventKind_EVENT_KIND_OBJECTED, 10), number, "anna/1"),
		withProof(eventOn("", withdrawn, 11), anna, "anna/2"),
		eventOn(number, used, 20, calls), eventOn(carl, used, 20, news),
		eventOn(number, consentv1.EventKind_EVENT_KIND_INVALIDATED, 30), unlink,
		link(carl, 40),
		eventOn(number, used, 45, calls),
		withProof(eventOn("", withdrawn, 50), carl, "carl/2"),
		withProof(proven(55, calls), number, "carl/3"),
		eventOn(carl, used, 60, news),
	} {
		tenant.write(t, e)
	}

	for _, tt := range []struct {
		id, permission string
		day            int
		want           []string
		stranger       string
	}{
		{carl, news, 20, []string{"allowed? Yes."}, "anna/"},
		{carl, news, 60, []string{"allowed? No.", "carl/2"}, "anna/"},
		{number, calls, 20, []string{"allowed? No.", "anna/1", "anna/2"}, "carl/"},
		{number, calls, 45, []string{"allowed? No.", "were canceled"}, "anna/"},
	} {
		report, err := tenant.DecisionReport(t.Context(), tt.id, tt.permission, onDay(tt.day).AsTime())
		if err != nil {
			t.Fatal(err)
		}
		var file strings.Builder
		if err := report.HTML(&file, "en", time.UTC); err != nil {
			t.Fatal(err)
		}

		mustHave(t, file.String(), tt.want...)
		if strings.Contains(file.String(), tt.stranger) {
			t.Errorf("the file on %s, day %d, has a proof of the other owner:\n%s",
				tt.id, tt.day, between(file.String(), "<main>", "</main>"))
		}
	}

	for _, id := range []string{carl, number} {
		if letter := letterOf(t, tenant.read(t, id)); strings.Contains(letter, "anna/") {
			t.Errorf("the letter for %s has Anna's proof:\n%s",
				id, between(letter, "<main>", "</main>"))
		}
	}
}
