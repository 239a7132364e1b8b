package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

// fakeConsentd allows a permission unless one of the IDs or the consent string opts out of it.
type fakeConsentd struct {
	refusals map[string]string // subject → permission
	vendors  map[uint32]uses   // allowed uses per vendor; nil allows everything
	results  []client.Result   // if set, returned for every check
	err      error
	asked    int
}

func (f *fakeConsentd) CheckAll(
	_ context.Context, q client.Question, permissions ...string,
) ([]client.Result, error) {
	f.asked++
	if f.err != nil || f.results != nil {
		return f.results, f.err
	}
	if len(*q.AlsoKnownAs) > 7 {
		return nil, errors.New("too many further ids")
	}
	results := make([]client.Result, len(permissions))
	for i, permission := range permissions {
		r := &results[i]
		r.Reason = consent.ReasonConsent
		for _, id := range append([]string{q.Subject}, *q.AlsoKnownAs...) {
			if f.refusals[id] == permission {
				r.Reason = consent.ReasonWithdrawn
			}
		}
		if q.Signals.TCString == refused {
			r.Reason = consent.ReasonSignalObjected
		}
		var allowed client.Vendors
		for _, id := range q.Signals.Vendors {
			if r.Reason == consent.ReasonConsent && (f.vendors == nil || f.vendors[id]&usesOf[i] != 0) {
				allowed = append(allowed, id)
			}
		}
		r.Allowed, r.AllowedVendors = len(allowed) == len(q.Signals.Vendors), &allowed
	}
	return results, nil
}

// withIDs returns a bid request with n user IDs, one of which is a cookie ID.
func withIDs(n int) string {
	var eids []string
	for i := range n - 1 {
		eids = append(eids, fmt.Sprintf(`{"id":"%d","atype":1}`, i))
	}
	return `{` + imp + `,"test":1,"user":{"id":"cookie","keywords":"travel","consent":"` + agreed +
		`","eids":[{"source":"s","uids":[` + strings.Join(eids, ",") + `]}]},
		"device":{"ip":"192.0.2.77","geo":{"lat":1.5}}}`
}

func allowed(obligations consent.Obligations) client.Result {
	return client.Result{Answer: client.Answer{
		Decision: consent.Decision{
			Allowed: true, Reason: consent.ReasonConsent, Obligations: obligations,
		},
		AllowedVendors: &client.Vendors{onlyBidder.Vendor},
	}}
}

func TestAnswerKeepsWhatIsAllowed(t *testing.T) {
	all := []string{"location", "IP address", "ids", "profile"}
	for _, test := range []struct {
		name                         string
		consentd                     fakeConsentd
		body                         string
		personalization, measurement string // expected reasons
		kept                         []string
		asked                        int
	}{
		{"allowed", fakeConsentd{}, withIDs(8), "CONSENT", "CONSENT", all, 1},
		{
			"no profiles", fakeConsentd{refusals: map[string]string{"cookie": "ad_personalization"}},
			withIDs(1), "WITHDRAWN", "CONSENT", []string{"IP address"}, 1,
		},
		{
			"opt-out under the last of many ids",
			fakeConsentd{refusals: map[string]string{"s:18": "ad_measurement"}}, withIDs(20),
			"CONSENT", "WITHDRAWN", []string{"location", "ids", "profile"}, 3,
		},
		{
			"opt-out under the first of many ids",
			fakeConsentd{refusals: map[string]string{"s:1": "ad_measurement"}}, withIDs(20),
			"CONSENT", "WITHDRAWN", []string{"location", "ids", "profile"}, 3,
		},
		{
			"too many ids", fakeConsentd{}, withIDs(maxIDs + 1),
			reasonTooManyIDs, reasonTooManyIDs, nil, 0,
		},
		{
			"no id", fakeConsentd{}, `{` + imp + `,"test":1,"device":{"ip":"192.0.2.77"}}`,
			reasonNoID, reasonNoID, nil, 0,
		},
		{
			"a child", fakeConsentd{},
			strings.Replace(withIDs(1), `"test"`, `"regs":{"coppa":1},"test"`, 1),
			reasonChild, reasonChild, nil, 0,
		},
		{
			"a page for minors", fakeConsentd{},
			strings.Replace(withIDs(1), `"test"`, `"regs":{"ext":{"s22580":1}},"test"`, 1),
			reasonChild, reasonChild, nil, 0,
		},
		{
			"perhaps 17 years old", fakeConsentd{},
			strings.Replace(withIDs(1), `"id":"cookie"`, `"id":"cookie","yob":2008`, 1),
			reasonChild, reasonChild, nil, 0,
		},
		{
			"refused in an extension", fakeConsentd{},
			strings.Replace(withIDs(1), `"id":"cookie"`,
				`"id":"cookie","ext":{"consent":"`+refused+`"}`, 1),
			"SIGNAL_OBJECTED", "SIGNAL_OBJECTED", nil, 2,
		},
		{
			"an error", fakeConsentd{err: consent.ErrStale}, withIDs(1),
			reasonNoAnswer, reasonNoAnswer, nil, 1,
		},
		{
			"an unknown permission",
			fakeConsentd{results: []client.Result{allowed(0), {Err: client.ErrUnknownPermission}}},
			withIDs(1), "CONSENT", reasonNoAnswer, []string{"location", "ids", "profile"}, 1,
		},
		{
			"an obligation",
			fakeConsentd{results: []client.Result{allowed(consent.LogUse), allowed(0)}},
			withIDs(1), "CONSENT", "CONSENT", []string{"IP address"}, 1,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			got := send(t, newServer(&test.consentd, onlyBidder), "/openrtb2/auction", test.body)
			want := Explanation{
				test.personalization, test.measurement, map[string][]string{onlyBidder.Name: test.kept},
			}
			diff := cmp.Diff(want, got, cmpopts.SortSlices(strings.Compare), cmpopts.EquateEmpty())
			if diff != "" || test.consentd.asked != test.asked {
				t.Errorf("got %d checks, want %d; explanation mismatch (-want +got):\n%s",
					test.consentd.asked, test.asked, diff)
			}
		})
	}
}

var onlyBidder = bidder{"one", 1}

func newServer(consentd checker, bidders ...bidder) *adserver {
	return &adserver{consentd, bidders, bid, sameDay}
}

// send posts a bid request in test mode and returns the response's ext field.
func send(t *testing.T, server *adserver, path, body string) Explanation {
	t.Helper()
	w := httptest.NewRecorder()
	newHandler(server).ServeHTTP(w, httptest.NewRequest(http.MethodPost, path,
		strings.NewReader(body)))
	var answer struct{ Ext Explanation }
	if err := json.Unmarshal(w.Body.Bytes(), &answer); err != nil || w.Code != http.StatusOK {
		t.Fatalf("POST %s = %d %s (decode error %v), want 200 with valid JSON",
			path, w.Code, w.Body, err)
	}
	return answer.Ext
}

func TestContextualPathKeepsNothing(t *testing.T) {
	consentd := new(fakeConsentd)
	got := send(t, newServer(consentd, onlyBidder), "/openrtb2/contextual", withIDs(3))
	if len(got.Kept[onlyBidder.Name]) > 0 || consentd.asked > 0 {
		t.Errorf("contextual auction = %+v after %d checks, want no personal data and no checks",
			got, consentd.asked)
	}
}

func TestMalformedRequestIsRefused(t *testing.T) {
	w := httptest.NewRecorder()
	newHandler(newServer(new(fakeConsentd), onlyBidder)).ServeHTTP(w, httptest.NewRequest(
		http.MethodPost, "/openrtb2/auction", strings.NewReader(`{"id":`),
	))
	if w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), "isn't OpenRTB") {
		t.Errorf("POST of malformed JSON = %d %s, want 400 and \"isn't OpenRTB\"", w.Code, w.Body)
	}
}

// TestNothingIsKeptWithoutConsentd checks that all personal data is stripped if consentd is
// unreachable.
func TestNothingIsKeptWithoutConsentd(t *testing.T) {
	c, err := client.Dial(t.Context(), "unix://"+filepath.Join(t.TempDir(), "none"),
		client.WithNearCache(16<<20), client.WithTimeout(50*time.Millisecond),
		client.WithoutWaiting())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	got := send(t, newServer(c, onlyBidder), "/openrtb2/auction", withIDs(3))
	if len(got.Kept[onlyBidder.Name]) > 0 || got.Personalization != reasonNoAnswer {
		t.Errorf("auction with consentd down = %+v, want no personal data and reason NO_ANSWER",
			got)
	}
}
