package main

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testnet"
)

// fakeConsentd returns the same results for every check.
type fakeConsentd struct {
	results []client.Result
	err     error
	asked   []client.Question
	forms   []client.Form
}

func (f *fakeConsentd) CheckAll(
	_ context.Context, q client.Question, _ ...string,
) ([]client.Result, error) {
	f.asked = append(f.asked, q)
	return f.results, f.err
}

func (f *fakeConsentd) RecordForm(_ context.Context, form client.Form) error {
	f.forms = append(f.forms, form)
	return f.err
}

func decided(allowed bool, reason consent.Reason, obligations consent.Obligations) client.Result {
	return client.Result{Answer: client.Answer{Decision: consent.Decision{
		Allowed: allowed, Reason: reason, Obligations: obligations,
	}}}
}

// request sends an HTTP request to the shop as the given visitor, with answer as a form field.
func request(
	c consentd, method, path, visitor, answer string, change ...func(*http.Request),
) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, path, strings.NewReader("answer="+answer))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if visitor != "" {
		r.AddCookie(&http.Cookie{Name: "visitor", Value: visitor})
	}
	for _, f := range change {
		f(r)
	}
	w := httptest.NewRecorder()
	newHandler(c).ServeHTTP(w, r)
	return w
}

func getPage(t *testing.T, c consentd, path, visitor string) (p page) {
	t.Helper()
	w := request(c, http.MethodGet, path, visitor, "")
	if err := json.Unmarshal(w.Body.Bytes(), &p); err != nil || w.Code != http.StatusOK {
		t.Fatalf("GET %s = %d %s (decode error %v), want 200 with valid JSON",
			path, w.Code, w.Body, err)
	}
	return p
}

func TestPageUsesOnlyWhatIsAllowed(t *testing.T) {
	yes, no := decided(true, consent.ReasonConsent, 0), decided(false, consent.ReasonRefused, 0)
	failed := client.Result{Err: client.ErrUnknownPermission}
	for _, test := range []struct {
		name          string
		visitor       string
		consentd      fakeConsentd
		title, adKind string
		reasons       []string
		asked         int
	}{
		{
			"both allowed", "anna", fakeConsentd{results: []client.Result{yes, yes}},
			"recommended for you", "personalized", []string{"CONSENT", "CONSENT"}, 1,
		},
		{
			"no personalized ads", "anna", fakeConsentd{results: []client.Result{yes, no}},
			"recommended for you", "contextual", []string{"CONSENT", "REFUSED"}, 1,
		},
		{
			"no recommendations", "anna", fakeConsentd{results: []client.Result{no, yes}},
			"bestsellers", "personalized", []string{"REFUSED", "CONSENT"}, 1,
		},
		{
			"an obligation that the shop doesn't meet", "anna",
			fakeConsentd{results: []client.Result{
				decided(true, consent.ReasonConsent, consent.LogUse), yes,
			}},
			"bestsellers", "personalized", []string{"CONSENT", "CONSENT"}, 1,
		},
		{
			"an unknown permission", "anna", fakeConsentd{results: []client.Result{failed, yes}},
			"bestsellers", "personalized", []string{noAnswer, "CONSENT"}, 1,
		},
		{
			"an error beside answers", "anna",
			fakeConsentd{results: []client.Result{yes, yes}, err: consent.ErrStale},
			"bestsellers", "contextual", []string{noAnswer, noAnswer}, 1,
		},
		{
			"no visitor id", "", fakeConsentd{results: []client.Result{yes, yes}},
			"bestsellers", "contextual", nil, 0,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			got := getPage(t, &test.consentd, "/", test.visitor)
			if got.Title != test.title || got.Ad.Kind != test.adKind ||
				!cmp.Equal(got.Reasons, test.reasons) || len(test.consentd.asked) != test.asked {
				t.Errorf("getPage() = %+v after %d checks, want title %q, a %s ad, reasons %q and "+
					"%d checks",
					got, len(test.consentd.asked), test.title, test.adKind, test.reasons,
					test.asked)
			}
			// Personalized content must differ from the default content, and other content must
			// equal it.
			if personal := test.title != "bestsellers"; personal == cmp.Equal(got.Products,
				everybody.products) {
				t.Errorf("products on page %q = %q, want personalized=%t",
					got.Title, got.Products, personal)
			}
			if personal := test.adKind == "personalized"; personal == (got.Ad.Text == everybody.ad) {
				t.Errorf("text of the %s ad = %q, want personalized=%t",
					got.Ad.Kind, got.Ad.Text, personal)
			}
		})
	}
}

func TestBestsellersNeedNoCheck(t *testing.T) {
	c := new(fakeConsentd)
	if got := getPage(t, c, "/bestsellers", "anna"); got.Title != "bestsellers" ||
		got.Ad.Kind != "contextual" || len(c.asked) > 0 {
		t.Errorf("getPage(/bestsellers) = %+v after %d checks, want a generic page and no checks",
			got, len(c.asked))
	}
}

// TestShopSellsWithoutConsentd checks that the shop serves a generic page if consentd is
// unreachable.
func TestShopSellsWithoutConsentd(t *testing.T) {
	c, err := client.Dial(t.Context(), "unix://"+testnet.SocketPath(t),
		client.WithTimeout(checkTimeout), client.WithoutWaiting())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if got := getPage(t, c, "/", "anna"); got.Title != "bestsellers" ||
		got.Ad.Kind != "contextual" || !cmp.Equal(got.Reasons, []string{noAnswer, noAnswer}) {
		t.Errorf("getPage() with consentd down = %+v, want bestsellers, a contextual ad and "+
			"reasons %s", got, noAnswer)
	}
}

func TestAnswersAreRecorded(t *testing.T) {
	form := func(yes bool) []client.Form {
		return []client.Form{{
			Subject: "anna", Choices: map[string]bool{permissions[0]: yes, permissions[1]: yes},
			Method: "web_form", Source: "privacy page", NoticeVersion: noticeVersion,
			SubmittedAt: time.Now(),
		}}
	}
	fromOtherSite := func(r *http.Request) { r.Header.Set("Sec-Fetch-Site", "cross-site") }
	for _, test := range []struct {
		name, visitor, answer string
		err                   error
		change                []func(*http.Request)
		status                int
		want                  []client.Form
	}{
		{name: "yes", visitor: "anna", answer: "yes", status: http.StatusNoContent, want: form(true)},
		{name: "no", visitor: "anna", answer: "no", status: http.StatusNoContent, want: form(false)},
		{
			name: "no, and the visitor is told that it isn't saved", visitor: "anna", answer: "no",
			err: consent.ErrOutcomeUnknown, status: http.StatusServiceUnavailable, want: form(false),
		},
		{name: "neither", visitor: "anna", answer: "maybe", status: http.StatusBadRequest},
		{name: "nobody", answer: "no", status: http.StatusUnauthorized},
		{
			name: "another site", visitor: "anna", answer: "yes",
			change: []func(*http.Request){fromOtherSite}, status: http.StatusForbidden,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := &fakeConsentd{err: test.err}
			w := request(c, http.MethodPost, "/privacy", test.visitor, test.answer, test.change...)

			diff := cmp.Diff(test.want, c.forms, cmpopts.EquateApproxTime(time.Hour),
				cmpopts.IgnoreFields(client.Form{}, "Reference"))
			if w.Code != test.status || diff != "" {
				t.Errorf("POST /privacy = %d %s, want %d and matching forms (-want +got):\n%s",
					w.Code, w.Body, test.status, diff)
			}
		})
	}
}

func TestEachFormHasItsOwnProof(t *testing.T) {
	c := new(fakeConsentd)
	for range 2 {
		request(c, http.MethodPost, "/privacy", "anna", "yes")
	}
	if first, second := c.forms[0].Reference, c.forms[1].Reference; first == second || first == "" {
		t.Errorf("proof references = %q and %q, want distinct non-empty values", first, second)
	}
}
