package console

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// singleOptIn is a Mailchimp export whose only row doesn't prove its confirmation.
const singleOptIn = "email,status,optin_time,confirm_time\n" +
	anna + ",subscribed,2026-04-03 10:00:00,2026-04-05 18:30:00\n"

// openWithDoubleOptIn returns a console whose policy requires a confirmation.
func openWithDoubleOptIn(t *testing.T) *browser {
	t.Helper()
	c := newClient(t)
	putPolicy(t, c, strings.Replace(testPolicy, "email: {}", "email: {double_opt_in: true}", 1))
	return open(t, c)
}

func TestResultFollowsAnHonestNo(t *testing.T) {
	t.Parallel()
	const asksFirst = "Answer these questions first"
	for name, list := range map[string]string{
		"unconfirmed": singleOptIn,
		"all waiting": "E-Mail;Status\n" + anna + ";angemeldet\n",
	} {
		t.Run(name, func(t *testing.T) {
			b := openWithDoubleOptIn(t)
			page := b.uploadAll([2]string{"list.csv", list})
			page.mustHave(t, asksFirst)

			page = b.result(b.post(page.path, http.StatusOK, url.Values{"confirmed": {"no"}}))
			page.mustHave(t, "<h1>Nobody on this list may be written to", `id="more"`)
			page.mustNotSay(t, asksFirst)
		})
	}
}

// An answer about the id column is no answer to the questions that follow it.
func TestQuestionsFollowTheColumn(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	page := b.uploadAll([2]string{"list.csv",
		"Private,Office,Subscribed at\n" + anna + ",anna@office.example,2024-05-25\n"})

	page = b.result(b.post(page.path, http.StatusOK, url.Values{"column": {"Private"}}))
	page.mustHave(t, "Answer these questions first")
}

func TestPageSaysHowConfirmationsAreDated(t *testing.T) {
	t.Parallel()
	page := openWithDoubleOptIn(t).uploadAll([2]string{"list.csv", singleOptIn})
	page.mustHave(t, "confirmed at the time of its sign-up", "that also has a CONFIRM_IP")
	page.mustNotSay(t, "<dd>confirmation</dd>")
}

func TestImportNamesWhatIsMissing(t *testing.T) {
	t.Parallel()
	const allowNobody, waiting = "They allow nobody", "Rows that wait for an answer"
	c := newClient(t)
	b := open(t, c)
	result := b.uploadAll([2]string{"list.csv", twoStatuses + "carla@example.com,,subscribed,\n"})

	preview := b.preview(result, recordAll)
	preview.mustHave(t, allowNobody, waiting+"</a>: 1")
	preview.mustNotSay(t, "gave consent")
	outcome := b.record(preview)
	outcome.mustHave(t, allowNobody, "Rows that were ignored: 1")
	outcome.mustNotSay(t, "gave consent")
	if mayMail(t, c, "anna@example.com") {
		t.Error("mayMail(anna) after importing her unproven consent = true, want false")
	}

	preview = b.preview(b.checkAnnaAndOptOuts(1), recordAll)
	preview.mustNotSay(t, allowNobody, waiting)
	b.record(preview).mustNotSay(t, allowNobody)
}

func TestPreviewNamesTheZone(t *testing.T) {
	t.Parallel()
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	unlabeled := provenHeader + provenRow(anna, "2026-06-10 15:00:00", "2026-06-11 15:00:00")

	for _, tt := range []struct {
		name       string
		zone       *time.Location
		list, want string
	}{
		{"the console's zone", berlin, unlabeled, "<strong>Europe/Berlin</strong>"},
		{"a known tool", berlin, singleOptIn, "<strong>UTC</strong>"},
		{"no zone", nil, unlabeled, "The time zone isn&#39;t known"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := newConsole(t, Options{Client: newClient(t), Zone: tt.zone})
			b.openLink()
			result := b.uploadAll([2]string{"list.csv", tt.list})

			for _, part := range []string{recordAll, recordOptOuts} {
				preview := b.preview(result, part)
				preview.text = regexp.MustCompile(`(?s)<details.*?</details>`).
					ReplaceAllString(preview.text, "")
				preview.mustHave(t, tt.want)
			}
		})
	}
}

// A list's page knows only the reason of a denial, so its words must fit each cause of that reason.
func TestListReasonsFitEveryCause(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, &consentv1.Event{Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_SUPPRESSED})
	write(t, c, &consentv1.Event{
		Subject: "berta@example.org",
		Kind:    consentv1.EventKind_EVENT_KIND_UNDELIVERABLE,
		Scope:   &consentv1.Scope{Channels: []string{"email"}},
	})
	b := open(t, c)
	result := b.uploadAll([2]string{"list.csv", "E-Mail\n" + anna + "\nberta@example.org\n"})

	for _, page := range []reply{result, b.get(result.path+"/all", http.StatusOK)} {
		page.mustHave(t, "or was erased", "or it was given up")
		page.mustNotSay(t, "Wait until the cause is gone", "opt-out or bounce")
	}
}

func TestListWording(t *testing.T) {
	t.Parallel()
	annasRow := strings.Split(twoStatuses, "\n")[1]
	page := open(t, newClient(t)).uploadAll([2]string{"list.csv", twoStatuses + annasRow})
	page.mustHave(t, "read as: status<", "read as: confirmation<", "1 duplicate<")
}
