package console

import (
	"net/http"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestPreviewCountsOptOuts previews the import of a list with two consents dated July. One belongs
// to Ilse, who opted out in May.
func TestPreviewCountsOptOuts(t *testing.T) {
	t.Parallel()
	c := newClient(t)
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

	preview := b.result(b.get(page.path+"/import", http.StatusOK))
	preview.mustHave(t, "become allowed</dt><dd>2</dd>",
		"of them had opted out</dt><dd>1</dd>", "The list overrides these opt-outs")
}
