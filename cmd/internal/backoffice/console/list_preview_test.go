package console

import (
	"net/http"
	"net/url"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

var inMay = time.Date(2026, time.May, 10, 9, 0, 0, 0, time.UTC)

func withdrawAt(t *testing.T, c *client.Client, id string, at time.Time) {
	t.Helper()
	write(t, c, &consentv1.Event{
		Subject:    id,
		Kind:       consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		Scope:      &consentv1.Scope{Permissions: []string{"newsletter/email"}},
		OccurredAt: timestamppb.New(at),
	})
}

// TestPreviewCountsOptOuts previews the import of a list with two consents dated July. One belongs
// to Ilse, who opted out in May.
func TestPreviewCountsOptOuts(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	withdrawAt(t, c, "ilse@example.org", inMay)

	const proof = ";2026-07-01T10:00:00Z;2026-07-01T10:05:00Z;web_form;shop;forms/july;3\n"
	b := open(t, c)
	page := b.uploadAll([2]string{"July.csv",
		"Email;Subscribed at;Confirmed at;Method;Source;Proof;Notice version\n" +
			"ilse@example.org" + proof + "kim@example.org" + proof})

	preview := b.result(b.get(page.path+"/import", http.StatusOK))
	preview.mustHave(t, "become allowed</dt><dd>2</dd>",
		"of them had opted out</dt><dd>1</dd>", "The list overrides these opt-outs")
}

const (
	saysOverrides = "The list overrides these opt-outs"
	saysOutdated  = "The preview that you confirmed was out of date"
)

// TestPreviewFollowsTheRecords records a withdrawal between a preview and its confirmation.
func TestPreviewFollowsTheRecords(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	b := open(t, c)
	result := b.checkAnnaAndOptOuts(0)
	first := b.preview(result, recordAll)
	first.mustNotSay(t, saysOverrides)

	withdrawAt(t, c, anna, inMay)
	b.preview(result, recordAll).mustHave(t, saysOverrides)

	second := b.record(first)
	second.mustHave(t, saysOutdated, saysOverrides)
	if mayMail(t, c, anna) {
		t.Fatal("mayMail(anna) after confirming an outdated preview = true, want false")
	}
	b.record(second).mustHave(t, saysImported)
}

// TestPreviewFollowsTheAnswers changes an answer in a second tab, and confirms the first tab's
// preview.
func TestPreviewFollowsTheAnswers(t *testing.T) {
	t.Parallel()
	for _, part := range []string{recordAll, recordOptOuts} {
		t.Run(part, func(t *testing.T) {
			c := newClient(t)
			b := open(t, c)
			result := b.uploadAll([2]string{"list.csv", "E-Mail\n" + anna + "\n"})
			answer := func(fields url.Values) {
				b.result(b.post(result.path, http.StatusOK, fields))
			}

			answer(url.Values{"all_rows": {"EVENT_KIND_WITHDRAWN"}})
			first := b.preview(result, part)
			answer(granted(""))

			b.record(first).mustHave(t, saysOutdated)
			b.get("/lists/imports", http.StatusOK).mustHave(t, "There are none.")
		})
	}
}

// TestPreviewWaitsForNavigation fetches a preview as the progress page's script does. The
// navigation that follows must not start another comparison.
func TestPreviewWaitsForNavigation(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	b := open(t, c)
	result := b.checkAnnaAndOptOuts(0)
	fetch := func(path string) reply {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, b.address+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Sec-Fetch-Dest", "empty")
		return b.do(r, http.StatusOK)
	}
	page := fetch(result.path + "/import")
	testwait.For(t, "the preview", func() bool {
		page = fetch(page.path)
		return page.path == result.path+"/import"
	})

	b.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	b.get(page.path, http.StatusOK)
	b.get(page.path, http.StatusSeeOther)
}

func TestPreviewOfOptOutsNamesLaterConsents(t *testing.T) {
	t.Parallel()
	const may, july = "2026-05-01T10:00:00Z", "2026-07-01T10:00:00Z"
	b := open(t, newClient(t))
	result := b.uploadAll([2]string{"list.csv", provenHeader +
		provenRow("back@example.org", july, may) +
		provenRow("gone@example.org", may, july) +
		provenRow("twice@example.org", july, "") + "twice@example.org;;;;;;;" + may + "\n"})

	const warning = "agreed again later in the list: "
	b.preview(result, recordOptOuts).mustHave(t, warning+"2.")
	b.preview(result, recordAll).mustNotSay(t, warning)
}

func TestPreviewNeedsNoPolicy(t *testing.T) {
	t.Parallel()
	b, link, c := openFaulty(t)
	withdrawAt(t, c, anna, inMay)
	result := b.checkAnnaAndOptOuts(0)

	link.lostMethod.Store(consentv1.PolicyService_GetPolicy_FullMethodName)
	b.preview(result, recordAll).mustHave(t, "become allowed</dt><dd>1<", saysOverrides)
}
