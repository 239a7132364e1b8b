package server

import (
	"context"
	"fmt"
	"strings"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// errorsOfEveryEntrance returns a function for each call with a subject and a permission.
// It returns the part of the reply that reports an unknown permission.
func errorsOfEveryEntrance(
	ctx context.Context, t *testing.T, r *rig,
) map[string]func(subject, name string) any {
	t.Helper()
	check := func(subject, name string) *consentv1.CheckRequest {
		return &consentv1.CheckRequest{Subject: subject, Permissions: []string{name}}
	}
	failure := func(_ any, err error) any { return err }

	return map[string]func(subject, name string) any{
		"Check": func(subject, name string) any {
			return r.check(t, subject, name).GetResults()[0].GetStatus()
		},
		"StreamCheck": func(subject, name string) any {
			stream := must[consentv1.PermissionService_StreamCheckClient](t)(r.permissions.StreamCheck(ctx))
			if err := stream.Send(ask(1, check(subject, name))); err != nil {
				t.Fatal(err)
			}
			reply := must[*consentv1.StreamCheckResponse](t)(stream.Recv())
			return reply.GetCheck().GetResults()[0].GetStatus()
		},
		"BatchCheck": func(subject, name string) any {
			reply := must[*consentv1.BatchCheckResponse](t)(r.permissions.BatchCheck(ctx,
				&consentv1.BatchCheckRequest{
					Permissions: []string{name},
					Questions:   []*consentv1.CheckQuestion{{Subject: subject}},
				}))
			return reply.GetItems()[0].GetResults()[0].GetStatus()
		},
		"Explain": func(subject, name string) any {
			reply := must[*consentv1.ExplainResponse](t)(r.permissions.Explain(ctx,
				&consentv1.ExplainRequest{Subject: subject, Permissions: []string{name}}))
			return reply.GetExplanations()[0].GetStatus()
		},
		"CheckSegment": func(subject, name string) any {
			return failure(segmentOnce(t, r, &consentv1.Segment{Permission: name}, packed(subject)))
		},
		"RecordUses": func(subject, name string) any {
			return failure(r.records.RecordUses(ctx, &consentv1.RecordUsesRequest{
				Permission: name, UsedAt: ago(0), Subjects: packed(subject),
			}))
		},
		"WriteEvents with a consent": func(subject, name string) any {
			return failure(r.records.WriteEvents(ctx, events(grant(subject, name))))
		},
		"RecordForm with a consent": func(subject, name string) any {
			return failure(r.records.RecordForm(ctx, formOf(subject, 0, name)))
		},
		"RecordForm with an opt-out": func(subject, name string) any {
			return failure(r.records.RecordForm(ctx, formOf(subject, 0, "-"+name)))
		},
	}
}

func TestSwappedArguments(t *testing.T) {
	r := newRig(t)
	for call, errorOf := range errorsOfEveryEntrance(background(t), t, r) {
		for _, swapped := range [][2]string{
			{"newsletter/email", "user-42"},
			{"newsletter/email", "users/42"},
			{"crm_storage", "4242"},
			{"Newsletter", "user-42"},
			{"newsleter/email", "user-42"},
			{"crm_storage", "user42@example.org"},
		} {
			subject, id := swapped[0], swapped[1]
			got := fmt.Sprint(errorOf(subject, id))
			if strings.Contains(got, id) || got == "<nil>" {
				t.Errorf("%s(%q, %q) = %s, want an error without the id", call, subject, id, got)
			}
		}

		if got := fmt.Sprint(errorOf("user-42", "raffle")); !strings.Contains(got, "raffle") {
			t.Errorf("%s(unknown permission) = %s, want an error with its name", call, got)
		}
	}
}
