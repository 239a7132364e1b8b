package console

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/client"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// previewOfJuly returns the import preview of a list with two consents dated July. One belongs to
// Ilse, who opted out in May.
func previewOfJuly(t *testing.T, c *client.Client) reply {
	t.Helper()
	write(t, c, &consentv1.Event{
		Subject: "ilse@example.org", Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		Scope:      &consentv1.Scope{Permissions: []string{"newsletter/email"}},
		OccurredAt: timestamppb.New(time.Date(2026, time.May, 10, 9, 0, 0, 0, time.UTC)),
	})

	const proof = ";2026-07-01T10:00:00Z;2026-07-01T10:05:00Z;web_form;shop;forms/july;3\n"
	b := open(t, c)
	page := b.uploadAll([2]string{"July.csv",
		"Email;Subscribed at;Confirmed at;Method;Source;Proof;Notice version\n" +
			"ilse@example.org" + proof + "kim@example.org" + proof})
	return b.result(b.get(page.path+"/import", http.StatusOK))
}

func TestPreviewCountsOptOuts(t *testing.T) {
	t.Parallel()
	previewOfJuly(t, newClient(t)).mustHave(t, "become allowed</dt><dd>2</dd>",
		"of them had opted out</dt><dd>1</dd>", "The list overrides these opt-outs")
}

// TestPreviewAtAnOlderReplica checks that an opt-out count that an older replica doesn't report is
// shown as unknown, not as zero.
func TestPreviewAtAnOlderReplica(t *testing.T) {
	t.Parallel()
	older := func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
		invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
		err := invoke(ctx, method, request, reply, conn, o...)
		written, _ := reply.(*consentv1.WriteEventsResponse)
		for _, subject := range written.GetComparison().GetSubjects() {
			for _, answer := range subject.GetAnswers() {
				answer.HadOptedOut = nil
			}
		}
		return err
	}

	page := previewOfJuly(t, dial(t, newServer(t, nil),
		client.WithDialOptions(grpc.WithChainUnaryInterceptor(older))))
	page.mustHave(t, "become allowed</dt><dd>2</dd>", "of them had opted out</dt><dd>not known")
	if strings.Contains(page.text, "The list overrides") {
		t.Errorf("preview contains \"The list overrides\" although the opt-out count is "+
			"unknown:\n%s", page.text)
	}
}
