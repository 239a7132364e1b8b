package server

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/internal/gateway"
)

// TestForwardAuth sends forward-auth requests with visitors' headers, as a reverse proxy does.
func TestForwardAuth(t *testing.T) {
	r := newHTTPRig(t)
	const ben = "ben@example.org"
	r.write(t, grant(anna, "recommendations/web"), grant(ben, "recommendations/web"))
	r.write(t, eventOf(ben, consentv1.EventKind_EVENT_KIND_WITHDRAWN, "recommendations/web"))
	const web = "?permission=recommendations/web"
	const both = "?permission=recommendations/web&permission=crm_storage"
	for _, tt := range []struct{ name, query, headers, allowed, reason string }{
		{"allowed", web, "Consent-Subject: " + anna, "recommendations/web", "CONSENT"},
		{"withdrawn", web, "Consent-Subject: " + ben, "", "WITHDRAWN"},
		{"by cookie", web + "&cookie=id", "Cookie: a=b; id=" + anna,
			"recommendations/web", "CONSENT"},
		{"cookie before the header", web + "&cookie=id", "Consent-Subject: " + anna,
			"", "SUBJECT_MISSING"},
		{"several", both, "Consent-Subject: " + anna, "recommendations/web", "CONSENT,NO_CONTRACT"},
		{"objection", web, "Consent-Subject: " + anna + "\nSec-GPC: 1", "", "SIGNAL_OBJECTED"},
		{"no objection", web, "Consent-Subject: " + anna + "\nSec-GPC: 0",
			"recommendations/web", "CONSENT"},
		{
			"from another site", web, "Consent-Subject: " + anna +
				"\nOrigin: https://news.example\nSec-Fetch-Site: cross-site",
			"recommendations/web", "CONSENT",
		},
		{"rebound name", web, "Consent-Subject: " + anna + "\nHost: evil.example",
			"", "FOREIGN_SITE"},
		{"nobody", web, "", "", "SUBJECT_MISSING"},
		{"empty header", web, "Consent-Subject: ", "", "SUBJECT_MISSING"},
		{"empty cookie", web + "&cookie=id", "Cookie: id=; id=", "", "SUBJECT_MISSING"},
		{"header twice", web, "Consent-Subject: " + anna + "\nConsent-Subject: " + anna,
			"", "SUBJECT_REPEATED"},
		{"headers in one", web, "Consent-Subject: " + anna + ", " + ben, "", "SUBJECT_REPEATED"},
		{"cookie twice", web + "&cookie=id", "Cookie: id=" + anna + "; id=" + ben,
			"", "SUBJECT_REPEATED"},
		{"cookie lines", web + "&cookie=id", "Cookie: id=" + anna + "\nCookie: id=\"\\",
			"", "SUBJECT_REPEATED"},
		{"percent", web + "&cookie=id", "Cookie: id=anna%40example.org", "", "SUBJECT_ENCODED"},
		{"quotes", web + "&cookie=id", `Cookie: id="` + anna + `"`, "", "SUBJECT_ENCODED"},
		{"MIME", web, "Consent-Subject: =?UTF-8?Q?anna?=", "", "SUBJECT_ENCODED"},
		{"long", web, "Consent-Subject: " + strings.Repeat("a", 40<<10), "", "SUBJECT_INVALID"},
		{"unset variable", web, "Consent-Subject: undefined", "", "SUBJECT_INVALID"},
		{"no UTF-8", web, "Consent-Subject: \xff", "", "SUBJECT_INVALID"},
		{"misspelt", "?permission=newsleter", "Consent-Subject: " + anna, "", "UNKNOWN_PERMISSION"},
		{"unknown tenant", web + "&tenant=b", "Consent-Subject: " + anna, "", "UNKNOWN_TENANT"},
		{"bad timeout", web, "Consent-Subject: " + anna + "\nGrpc-Timeout: a",
			"", "INVALID_ARGUMENT"},
		{
			"path of the visitor", web + "&path=/a?permission=crm_storage&enforce=a&%zz",
			"Consent-Subject: " + anna, "recommendations/web", "CONSENT",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for enforce, denied := range map[string]int{
				"": http.StatusOK, "enforce=true&": http.StatusForbidden,
			} {
				for _, method := range []string{"GET", "HEAD", "POST", "OPTIONS"} {
					request := r.request(t, method,
						gateway.ForwardAuthPath+"?"+enforce+tt.query[1:], "")
					request.Header = headersOf(tt.headers)
					request.Host = request.Header.Get("Host")
					reply, body := r.do(t, request)
					want := denied
					if tt.reason == "CONSENT" { // all permissions are allowed
						want = http.StatusOK
					}
					got := reply.Header
					if reply.StatusCode != want || got.Get(gateway.AllowedHeader) != tt.allowed ||
						got.Get(gateway.ReasonHeader) != tt.reason || body != "" {
						t.Errorf("%s: status, allowed, reason = %s, %q, %q, want %d, %q, %q and "+
							"no body",
							method, reply.Status, got.Get(gateway.AllowedHeader),
							got.Get(gateway.ReasonHeader), want, tt.allowed, tt.reason)
					}
				}
			}
		})
	}
	wantLog(t, r.rig) // no subject id may be logged
}

// TestForwardAuthTCString checks that the cookie euconsent-v2 can deny, but never allow.
func TestForwardAuthTCString(t *testing.T) {
	r := newHTTPRig(t)
	r.write(t, grant(anna, web), grant(anna, "newsletter/phone"))

	const cookie = "; euconsent-v2="
	fiveStrings := ""
	for i := range 5 {
		fiveStrings += cookie + agreed + strings.Repeat("A", i)
	}

	for _, tt := range []struct{ name, cookies, reasons string }{
		{"refusal", anna + cookie + refused, "SIGNAL_REFUSED,CONSENT"},
		{"consent", anna + cookie + agreed, "CONSENT,CONSENT"},
		{"consent without a record", "nobody" + cookie + agreed, "NO_CONSENT,NO_CONSENT"},
		{"refusal first", anna + cookie + refused + cookie + agreed, "SIGNAL_REFUSED,CONSENT"},
		{"refusal last", anna + cookie + agreed + cookie + refused, "SIGNAL_REFUSED,CONSENT"},
		{"second header", anna + "\nCookie: euconsent-v2=" + refused, "SIGNAL_REFUSED,CONSENT"},
		{"quoted", anna + cookie + `"` + refused + `"`, "SIGNAL_REFUSED,CONSENT"},
		{"empty", anna + cookie, "CONSENT,CONSENT"},
		{"unreadable", anna + cookie + "undefined", "SIGNAL_INVALID,CONSENT"},
		{"no UTF-8", anna + cookie + "\xff", "SIGNAL_INVALID,CONSENT"},
		{"very long", anna + cookie + strings.Repeat("A", 40<<10), "SIGNAL_INVALID,CONSENT"},
		{"many copies", anna + strings.Repeat(cookie+agreed, 50), "CONSENT,CONSENT"},
		{"too many strings", anna + fiveStrings, "SIGNAL_INVALID,CONSENT"},
		{"publisher's cookie", anna + "; eupubconsent-v2=" + refused, "SIGNAL_REFUSED,CONSENT"},
		{"another cookie", anna + "; old-euconsent-v2=" + refused, "CONSENT,CONSENT"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			request := r.request(t, http.MethodGet, gateway.ForwardAuthPath+
				"?enforce=true&cookie=id&permission="+web+"&permission=newsletter/phone", "")
			request.Header = headersOf("Cookie: id=" + tt.cookies)
			reply, _ := r.do(t, request)

			if got := reply.Header.Get(gateway.ReasonHeader); got != tt.reasons {
				t.Errorf("%s = %q, want %q", gateway.ReasonHeader, got, tt.reasons)
			}
			want := strings.HasPrefix(tt.reasons, "CONSENT,")
			isListed := strings.Contains(reply.Header.Get(gateway.AllowedHeader), web)
			if isListed != want || (reply.StatusCode == http.StatusOK) != want {
				t.Errorf("%s is listed = %t with status %s, want allowed = %t",
					web, isListed, reply.Status, want)
			}
		})
	}
}

// headersOf parses HTTP headers, one per line.
func headersOf(text string) http.Header {
	header := http.Header{}
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
		header.Add(name, value)
	}
	return header
}

// TestForwardAuthConfiguration checks that a misconfigured forward-auth URL returns 400, so the
// proxy blocks requests with or without enforce.
func TestForwardAuthConfiguration(t *testing.T) {
	r := newHTTPRig(t)
	for _, query := range []string{
		"", "permission=", "permission=a&enforce", "permission=a&enforce=yes",
		"permission=a&enforced=true",
		"permission=a&cookie=a&cookie=b", "permission=a&cookie=", "permission=a&subject=anna",
		"permission=%a",
		"permission=a" + strings.Repeat("&permission=a", 64), "path=/&permission=a",
	} {
		request := r.request(t, "GET", gateway.ForwardAuthPath+"?"+query, "")
		request.Header.Set(gateway.SubjectHeader, anna)
		reply, body := r.do(t, request)
		if reply.StatusCode != http.StatusBadRequest ||
			reply.Header[gateway.AllowedHeader] != nil ||
			strings.Contains(body, "anna") {
			t.Errorf("GET ?%s = %s %v %s, want 400 without Consent-Allowed or the subject id",
				query, reply.Status, reply.Header, body)
		}
	}
}

// TestForwardAuthIsAuthenticated checks that a proxy must authenticate like any other caller.
func TestForwardAuthIsAuthenticated(t *testing.T) {
	const token, other = "cd_of_the_proxy", "cd_of_the_crm"
	list := must[*callers.List](t)(callers.Parse(fmt.Appendf(nil, `callers:
  proxy: {token_sha256: [%x], roles: [check]}
  crm: {token_sha256: [%x], roles: [record]}
`, sha256.Sum256([]byte(token)), sha256.Sum256([]byte(other))), time.Now()))
	r := newHTTPRig(t, func(o *Options) { o.Callers = callers.Fixed(list) })
	for authorization, want := range map[string]string{
		"Bearer " + token: "NO_CONTRACT", "": "UNAUTHENTICATED", "Basic YTpi": "UNAUTHENTICATED",
		"Bearer " + other: "PERMISSION_DENIED",
	} {
		request := r.request(t, "GET", gateway.ForwardAuthPath+"?permission=crm_storage", "")
		request.Header = http.Header{gateway.SubjectHeader: {anna},
			"Authorization": {authorization}}
		if reply, _ := r.do(t, request); reply.Header.Get(gateway.ReasonHeader) != want ||
			reply.Header.Get(gateway.AllowedHeader) != "" || reply.StatusCode != http.StatusOK {
			t.Errorf("GET with Authorization %q = %s %v, want 200, nothing allowed and reason %s",
				authorization, reply.Status, reply.Header, want)
		}
	}
}
