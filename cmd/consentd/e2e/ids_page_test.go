package e2e

import (
	"fmt"
	"strings"
	"testing"
)

// logIn takes the API's address, the customer id, the banner's time, and the page's code. It prints
// the customer's reason without and with the cookie.
const logIn = `
from datetime import datetime, timezone
from types import SimpleNamespace

from consentd import Consentd

consentd = Consentd("http://%s", token_file="app.token", timeout=30, write_timeout=30)
customer_id = %q
cookie = "cookie-of-" + customer_id
banner = SimpleNamespace(
    choices={"recommendations/web": True}, submitted_at=datetime.fromtimestamp(%d, timezone.utc),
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
		program := fmt.Sprintf(logIn, site.api, customer, site.daysAgo(20).Unix(), twoLogins)
		got := site.python(t, program)
		if want := strings.Repeat(reason+"\n", 2); got != want {
			t.Errorf("reasons of %q after a login = %q, want %q", customer, got, want)
		}
	}
}
