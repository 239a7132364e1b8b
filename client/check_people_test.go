package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/checkcore"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// peopleOf returns an iterator over people, each given as a string "SUBJECT ALIAS ALIAS ...".
func peopleOf(people ...string) iter.Seq2[string, []string] {
	return func(yield func(string, []string) bool) {
		for _, ids := range people {
			subject, also, _ := strings.Cut(ids, " ")
			if !yield(subject, strings.Fields(also)) {
				return
			}
		}
	}
}

// TestCheckPeople checks that an opt-out under any of a person's ids applies, regardless of which
// input entry lists that id.
func TestCheckPeople(t *testing.T) {
	c := newFixture(t, 1).dial(t)
	if _, err := c.Write(t.Context(), withdrawal("cookie-9")); err != nil {
		t.Fatal(err)
	}
	others := make([]string, 2*checkcore.MaxAliases)
	for i := range others {
		others[i] = fmt.Sprintf("cookie-%d", 10+i)
	}
	many := anna + " " + strings.Join(others, " ")
	const yes, no = consent.ReasonConsent, consent.ReasonWithdrawn
	for _, tt := range []struct {
		name   string
		people []string
		want   []consent.Reason
	}{
		{"no aliases", []string{anna, nobody}, []consent.Reason{yes, consent.ReasonNoConsent}},
		{"opt-out under another id", []string{anna + " cookie-1 cookie-9"}, []consent.Reason{no}},
		{"more ids than fit in a check", []string{many}, []consent.Reason{yes}},
		{"opt-out among many ids", []string{many + " cookie-9"}, []consent.Reason{no}},
		{
			"in another entry", []string{anna + " cookie-1", nobody, "Anna@example.com cookie-9"},
			[]consent.Reason{no, consent.ReasonNoConsent, no},
		},
		{"an id that can't be used", []string{anna, nobody, anna + " undefined"},
			[]consent.Reason{0, consent.ReasonNoConsent, 0}},
		{"only such", []string{"", "null"}, []consent.Reason{0, 0}},
		{"none", nil, nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var got []consent.Reason
			for chunk, err := range c.CheckPeople(t.Context(), Segment{Permission: newsletter},
				peopleOf(tt.people...)) {
				if err != nil {
					t.Fatal(err)
				}
				for i := range chunk.Subjects {
					got = append(got, chunk.Reason(i))
				}
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("results mismatch (-want +got):\n%s", diff)
			}
		})
	}
}

// TestPeopleWithCase checks that with keep_case, addresses that differ only in case are separate
// subjects. A consent applies only to its own subject, but an opt-out applies to both.
func TestPeopleWithCase(t *testing.T) {
	r := newFixture(t, 1)
	if _, _, err := r.node.PutPolicy(t.Context(), backend.PolicyPut{
		Tenant: "cased", RequestID: backend.RequestID(uuid.NewV7()),
		Document: []byte("keep_case: true\npurposes:\n  storage: {bases: [consent]}\n"),
	}); err != nil {
		t.Fatal(err)
	}
	c := r.dial(t, WithTenant("cased"))
	_, err := c.Write(t.Context(), &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
		Subject: "Anna@example.com", Kind: consentv1.EventKind_EVENT_KIND_GRANTED,
		OccurredAt: timestamppb.New(time.Now().Add(-time.Hour)),
		Scope:      &consentv1.Scope{Permissions: []string{"storage"}},
		Evidence: &consentv1.Evidence{
			NoticeVersion: 1, Method: consentv1.Method_METHOD_WEB_FORM, Source: "account",
			Reference: "forms/1",
		},
	}}})
	if err != nil {
		t.Fatal(err)
	}
	allowed := func() (all []bool) {
		for chunk, err := range c.CheckPeople(t.Context(), Segment{Permission: "storage"},
			peopleOf("Anna@example.com", "anna@example.com")) {
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, chunk.Allowed(0), chunk.Allowed(1))
		}
		return all
	}
	if diff := cmp.Diff([]bool{true, false}, allowed()); diff != "" {
		t.Errorf("CheckPeople() after a consent mismatch (-want +got):\n%s", diff)
	}
	_, err = c.Write(t.Context(), &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
		Subject: "anna@example.com", Kind: consentv1.EventKind_EVENT_KIND_OBJECTED,
	}}})
	if diff := cmp.Diff([]bool{false, false}, allowed()); err != nil || diff != "" {
		t.Errorf("Write(objection) = %v, want nil; CheckPeople() diff (-want +got):\n%s", err, diff)
	}
}

// busyServer allows every check, but returns ErrOverloaded for batches above a size limit.
type busyServer struct {
	consentv1.UnimplementedPermissionServiceServer
	most int

	mu      sync.Mutex
	batches []int // sizes of the accepted batches
}

func (s *busyServer) BatchCheck(
	_ context.Context, r *consentv1.BatchCheckRequest,
) (*consentv1.BatchCheckResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(r.GetQuestions()) > s.most {
		return nil, asError(consent.ErrOverloaded)
	}
	s.batches = append(s.batches, len(r.GetQuestions()))
	reply := &consentv1.BatchCheckResponse{Revision: consent.Revision{Epoch: 1, Index: 1}.String()}
	for _, q := range r.GetQuestions() {
		reply.Items = append(reply.Items, &consentv1.BatchCheckItem{
			Considered: &consentv1.Considered{AlsoKnownAs: uint32(len(q.GetAlsoKnownAs()))},
			Results: []*consentv1.CheckResult{{
				Permission: q.GetPermissions()[0],
				Result: &consentv1.CheckResult_Answer{Answer: &consentv1.Answer{
					Decision: consentv1.Decision_DECISION_ALLOW,
					Reason:   consentv1.Reason_REASON_CONSENT,
				}},
			}},
		})
	}
	return reply, nil
}

// TestCheckPeopleOnBusyServer checks that the client sends smaller batches to an overloaded server.
// After an error, all remaining people are denied.
func TestCheckPeopleOnBusyServer(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		people := peopleOf("1 a", "2 b", "3 c", "4 d", "5 e")
		ask := func(most int) (chunks [][]bool, s *busyServer, err error) {
			s = &busyServer{most: most}
			c := dial(t, oneAddress, fakeMemoryServer(t, func(r *grpc.Server) {
				consentv1.RegisterPermissionServiceServer(r, s)
			}))
			var chunk Chunk
			for chunk, err = range c.CheckPeople(contextFor(t, 20*time.Second),
				Segment{Permission: newsletter}, people) {
				var allowed []bool
				for i := range chunk.Subjects {
					allowed = append(allowed, chunk.Allowed(i))
				}
				chunks = append(chunks, allowed)
			}
			return chunks, s, err
		}
		chunks, s, err := ask(2)
		if err != nil || slices.Contains(slices.Concat(chunks...), false) {
			t.Errorf("CheckPeople() with a batch limit of 2 = %v, %v, want all allowed",
				chunks, err)
		}
		if diff := cmp.Diff([]int{2, 1, 2}, s.batches); diff != "" {
			t.Errorf("batch sizes mismatch (-want +got):\n%s", diff)
		}
		chunks, _, err = ask(0)
		if !errors.Is(err, consent.ErrOverloaded) || len(chunks) != 1 || len(chunks[0]) != 5 ||
			slices.Contains(chunks[0], true) {
			t.Errorf("CheckPeople() on an overloaded server = %v, %v, want 5 denials and "+
				"ErrOverloaded", chunks, err)
		}
	})
}

// TestCheckPeopleWithManyAliases gives "guest" as many aliases as a person may have, and one more.
// The last alias has opted out. Long aliases exceed the size of a request before that limit.
func TestCheckPeopleWithManyAliases(t *testing.T) {
	c := newFixture(t, 1).dial(t)
	_, err := c.Write(t.Context(), &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
		Subject: "z-cookie", Kind: consentv1.EventKind_EVENT_KIND_SUPPRESSED,
	}}})
	if err != nil {
		t.Fatal(err)
	}

	for name, tt := range map[string]struct {
		format  string
		aliases int
		want    consent.Reason
	}{
		"at the limit":    {"cookie-%d", checkcore.MaxPersonAliases, consent.ReasonSuppressed},
		"above the limit": {"cookie-%d", checkcore.MaxPersonAliases + 1, 0},
		"long aliases":    {"cookie-%0240d", 20_000, consent.ReasonSuppressed},
	} {
		guest := []byte("guest z-cookie")
		for i := range tt.aliases - 1 {
			guest = fmt.Appendf(guest, " "+tt.format, i+1)
		}

		var got []consent.Reason
		all := peopleOf("anna a", string(guest), "ben b", "guest")
		for chunk, err := range c.CheckPeople(t.Context(), Segment{Permission: newsletter}, all) {
			if err != nil {
				t.Fatalf("%s: CheckPeople() = %v", name, err)
			}
			for i := range chunk.Asked() {
				got = append(got, chunk.Reason(i))
				if tooMany := chunk.HasTooManyAliases(i); tooMany != (chunk.Reason(i) == 0) {
					t.Errorf("%s: HasTooManyAliases(%d) = %t, want %t", name, i, tooMany, !tooMany)
				}
			}
		}

		want := []consent.Reason{consent.ReasonNoConsent, tt.want, consent.ReasonNoConsent, tt.want}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s: reasons mismatch (-want +got):\n%s", name, diff)
		}
	}
}
