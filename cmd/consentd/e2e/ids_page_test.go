package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// logIn takes the API's address, the customer id, the banner's choice and time, and the page's
// code. It prints the customer's reason without and with the cookie.
const logIn = `
from datetime import datetime, timezone
from types import SimpleNamespace

from consentd import Consentd

consentd = Consentd("http://%s", token_file="app.token", timeout=30, write_timeout=30)
customer_id = %q
cookie = "cookie-of-" + customer_id
banner = SimpleNamespace(
    choices={"recommendations/web": %s}, submitted_at=datetime.fromtimestamp(%d, timezone.utc),
    reference="banners/" + cookie, notice_version=1)
consentd.record_form(cookie, **vars(banner), source="banner", method="banner")

%s
for aliases in [], [cookie]:
    print(consentd.check(customer_id, "recommendations/web", also_known_as=aliases).reason)
`

// TestIDsPageLogin carries a banner's yes of 20 days ago over a login, as docs/ids.md describes.
func TestIDsPageLogin(t *testing.T) {
	t.Parallel()
	site := newRecommenderSite(t, "Record forms")
	site.record(t, "withdraw withdrew-before 30", "withdraw withdrew-since 10", "erase erased 10")
	twoLogins := strings.Repeat(fragments(t, "docs/ids.md", "python")[0], 2)

	for customer, reason := range map[string]string{
		"new":             "CONSENT",
		"withdrew-before": "CONSENT",
		"withdrew-since":  "WITHDRAWN",
		"erased":          "ERASED",
	} {
		submittedAt := site.daysAgo(20).Unix()
		program := fmt.Sprintf(logIn, site.api, customer, "True", submittedAt, twoLogins)
		got := site.python(t, program)
		if want := strings.Repeat(reason+"\n", 2); got != want {
			t.Errorf("reasons of %q after a login = %q, want %q", customer, got, want)
		}
	}
}

// TestIDsPageLoginAfterRefusal runs the job of docs/ids.md for a refused banner, and an account
// with a consent. A banner of 11 minutes ago stands for the job's second run.
func TestIDsPageLoginAfterRefusal(t *testing.T) {
	t.Parallel()
	site := newRecommenderSite(t, "Record forms")
	withRetry := strings.Repeat(fragments(t, "docs/ids.md", "python")[0], 2)
	const secondRun = 11*time.Minute + time.Second

	for _, tt := range []struct {
		customer              string
		bannerAge, consentAge time.Duration
		want                  string // without and with the cookie
	}{
		{"newer-consent", 90 * time.Second, time.Second, "CONSENT CONSENT"},
		{"newer-consent-late-job", 8 * time.Minute, 4 * time.Minute, "CONSENT CONSENT"},
		{"newer-consent-second-run", secondRun, 7 * time.Minute, "CONSENT CONSENT"},
		{"older-consent", 90 * time.Second, time.Hour, "CONSENT REFUSED"},
		{"older-consent-second-run", secondRun, time.Hour, "REFUSED REFUSED"},
	} {
		now := time.Now()
		refusal := fmt.Sprintf(logIn, site.api, tt.customer, "False",
			now.Add(-tt.bannerAge).Unix(), withRetry)
		site.staff(t, "record", "grant", tt.customer, "recommendations/web",
			"--at", now.Add(-tt.consentAge).Format(time.RFC3339), "--notice-version", "1",
			"--method", "web_form", "--source", "settings", "--proof", "forms/"+tt.customer)

		if got := strings.Join(strings.Fields(site.python(t, refusal)), " "); got != tt.want {
			t.Errorf("reasons of %q after a login = %q, want %q", tt.customer, got, tt.want)
		}
	}
}
