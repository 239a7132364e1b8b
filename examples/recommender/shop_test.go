package main

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
)

// fakeConsentd gives the same answer to every question.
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

// request sends a request of a visitor to the shop. It has a body if there is an answer.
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
		t.Fatalf("%d %s: %v", w.Code, w.Body, err)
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
			"nobody to ask about", "", fakeConsentd{results: []client.Result{yes, yes}},
			"bestsellers", "contextual", nil, 0,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			got := getPage(t, &test.consentd, "/", test.visitor)
			if got.Title != test.title || got.Ad.Kind != test.adKind ||
				!cmp.Equal(got.Reasons, test.reasons) || len(test.consentd.asked) != test.asked {
				t.Errorf("%+v after %d questions", got, len(test.consentd.asked))
			}
			// The words are those of the profile, or of everybody.
			if personal := test.title != "bestsellers"; personal == cmp.Equal(got.Products,
				everybody.products) {
				t.Errorf("the products of %q are %q", got.Title, got.Products)
			}
			if personal := test.adKind == "personalized"; personal == (got.Ad.Text == everybody.ad) {
				t.Errorf("the %s ad is %q", got.Ad.Kind, got.Ad.Text)
			}
		})
	}
}

func TestBestsellersNeedNoCheck(t *testing.T) {
	c := new(fakeConsentd)
	if got := getPage(t, c, "/bestsellers", "anna"); got.Title != "bestsellers" ||
		got.Ad.Kind != "contextual" || len(c.asked) > 0 {
		t.Errorf("%+v after %d questions", got, len(c.asked))
	}
}

// TestShopSellsWithoutConsentd uses a client whose server isn't there.
func TestShopSellsWithoutConsentd(t *testing.T) {
	c, err := client.Dial(t.Context(), "unix://"+filepath.Join(t.TempDir(), "none"),
		client.WithTimeout(checkTimeout), client.WithoutWaiting())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if got := getPage(t, c, "/", "anna"); got.Title != "bestsellers" ||
		got.Ad.Kind != "contextual" || !cmp.Equal(got.Reasons, []string{noAnswer, noAnswer}) {
		t.Errorf("%+v", got)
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
				t.Errorf("%d %s, want %d; forms (-want +got):\n%s", w.Code, w.Body, test.status, diff)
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
		t.Errorf("references %q and %q", first, second)
	}
}
