package console

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testrapid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func TestPolicyPage(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	b := open(t, c)
	b.get("/policy", http.StatusOK).mustHave(t, "Policy version 1,", "consent", "The first policy")
	changed := strings.Replace(testPolicy, "email: {}", "email: {double_opt_in: true}", 1)
	changed = strings.Replace(changed, "post: {}", "phone: {}", 1)
	putPolicy(t, c, changed)
	b.get("/policy", http.StatusOK).mustHave(t, "Policy version 2,",
		"New: Newsletter by phone",
		"Newsletter by e-mail</strong><br>Double opt-in: until now no, now yes",
		"Removed, so denied: Newsletter")
	putPolicy(t, c, strings.Replace(changed, "{en: Newsletter,", "{en: News,", 1))
	if news := b.get("/policy", http.StatusOK).text; strings.Count(news, ">version 2<") != 2 {
		t.Errorf("page after a title-only change doesn't show \"version 2\" for both "+
			"permissions:\n%s", news)
	}
	b.get("/policy/1", http.StatusOK).mustHave(t, "Earlier policy, version 1,",
		"Back to what applies now")
	b.get("/policy/4", http.StatusNotFound)
	if got := b.get("/policy/1/yaml", http.StatusOK).text; got != testPolicy {
		t.Errorf("GET /policy/1/yaml = %q, want %q", got, testPolicy)
	}
}

// TestPolicyWithoutVersions checks that the policy page explains how to apply the first policy.
func TestPolicyWithoutVersions(t *testing.T) {
	t.Parallel()
	b := newConsole(t, Options{Client: newClient(t), Tenant: "brand", CommandFlags: "--addr n1:7433"})
	b.openLink()
	b.get("/policy", http.StatusOK).mustHave(t, "There is no policy yet",
		"consentd policy apply policy.yaml --addr n1:7433</pre>")
}

// TestDenialWithoutPolicy records an objection for a tenant that has no policy yet.
func TestDenialWithoutPolicy(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	b := newConsole(t, Options{Client: c, Tenant: "brand"})
	b.openLink()
	page := b.post("/people", http.StatusNotFound, url.Values{"subject": {anna}})
	path := page.path + "/record/object"
	page.mustHave(t, `href="`+path+`"`)
	b.get(path, http.StatusOK)
	fields := b.post(path, http.StatusOK, url.Values{"kind": {"marketing"}}).fields()
	fields.Set("unknown", "yes")
	b.post(path, http.StatusOK, fields).mustHave(t, "The objection is recorded")
	held, err := consentv1.NewRecordServiceClient(c.Conn()).ListEvents(t.Context(),
		&consentv1.ListEventsRequest{Tenant: "brand", Subject: anna})
	if err != nil || len(held.GetEvents()) != 1 {
		t.Errorf("ListEvents() = %v, %v, want one objection", held, err)
	}
}

// TestManyPolicies checks the policy page with 120 versions, each of which changes only one of two
// permissions.
func TestManyPolicies(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	const versions = 120
	for version := 2; version <= versions; version++ {
		putPolicy(t, c, strings.Replace(testPolicy, "email: {}",
			fmt.Sprintf("email: {expires_after: %dd}", version), 1))
	}
	b := open(t, c)
	page := b.get("/policy", http.StatusOK)
	page.mustHave(t, "Policy version 120,", `<span class="hint">version 120</span>`,
		`<span class="hint">version 1</span>`, "Show older versions: 110")
	if n := strings.Count(page.text, "/yaml"); n != shownVersions {
		t.Errorf("GET /policy lists %d versions, want %d", n, shownVersions)
	}
	if n := strings.Count(b.get("/policy?all", http.StatusOK).text, "/yaml"); n != versions {
		t.Errorf("GET /policy?all lists %d versions, want %d", n, versions)
	}
}

func putPolicy(t *testing.T, c *client.Client, document string) {
	t.Helper()
	_, err := consentv1.NewPolicyServiceClient(c.Conn()).PutPolicy(t.Context(),
		&consentv1.PutPolicyRequest{Document: document})
	if err != nil {
		t.Fatal(err)
	}
}

func TestComparePolicies(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	b := open(t, c)
	b.get("/policy/compare", http.StatusNotFound) // only one version exists
	putPolicy(t, c, strings.Replace(testPolicy, "post: {}", "post: {expires_after: 2y}", 1))
	putPolicy(t, c, testPolicy+"# checked\n")
	b.get("/policy/compare", http.StatusOK).mustHave(t, "between version 2 and 3",
		"by post</strong><br>Days for which a consent lasts: until now 730, now not set",
		"<ins class=\"in\">+ # checked</ins>",
		"<del class=\"out\">-     channels: {email: {}, post: {expires_after: 2y}}</del>")
	b.get("/policy/compare?from=3&to=1", http.StatusOK).mustHave(t, "between version 1 and 3",
		"The settings are the same", "+ # checked")
	b.get("/policy/compare?from=2&to=2", http.StatusOK).mustHave(t, "Both have the same lines")
	for _, query := range []string{"from=0&to=2", "from=1&to=4", "to=x", "to=1"} {
		b.get("/policy/compare?"+query, http.StatusNotFound)
	}
}

// TestPolicyKeepsWhoBecameAllowed removes the double opt-in requirement. The stored count of newly
// allowed people must not change when the person opts out later.
func TestPolicyKeepsWhoBecameAllowed(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, grant(time.Hour, "newsletter/email"))
	putPolicy(t, c, strings.Replace(testPolicy, "bases:", "double_opt_in: true\n    bases:", 1))
	_, err := consentv1.NewPolicyServiceClient(c.Conn()).PutPolicy(t.Context(),
		&consentv1.PutPolicyRequest{Document: testPolicy, Reason: "<b>ticket 7"})
	if err != nil {
		t.Fatal(err)
	}
	write(t, c, &consentv1.Event{Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_SUPPRESSED})
	const why = "Why: <bdi>&lt;b&gt;ticket 7"
	b := open(t, c)
	b.get("/policy", http.StatusOK).mustHave(t, why, "became allowed something that day: 1")
	b.get("/policy/compare", http.StatusOK).mustHave(t, why, "Whom version 3 concerned",
		"Newsletter by e-mail: become allowed</dt><dd>1</dd>")
	if strings.Contains(b.get("/policy/compare?from=1&to=2", http.StatusOK).text, "become allowed") {
		t.Error("comparison with a stricter policy unexpectedly contains \"become allowed\"")
	}
	for _, query := range []string{"from=1&to=3", "from=3&to=3"} {
		if strings.Contains(b.get("/policy/compare?"+query, http.StatusOK).text, "become allowed") {
			t.Errorf("comparison %s unexpectedly shows the counts for the change from "+
				"version 2 to 3", query)
		}
	}
	b.get("/policy/compare?from=1&to=3", http.StatusOK).mustHave(t, "only for neighbouring versions")
}

// TestPreviewStoresNothing checks that previewing a stricter or an invalid policy doesn't create a
// new version.
func TestPreviewStoresNothing(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, grant(time.Hour, "newsletter/email"))
	b := open(t, c)
	b.get("/policy/try", http.StatusOK).mustHave(t, "bases: [consent]")
	stricter := strings.Replace(testPolicy, "email: {}", "email: {double_opt_in: true}", 1)
	b.post("/policy/try", http.StatusOK, url.Values{"document": {stricter}}).mustHave(t,
		"Double opt-in: until now no, now yes", "e-mail: no longer allowed</dt><dd>1</dd>")
	b.post("/policy/try", http.StatusBadRequest, url.Values{"document": {testPolicy + "oops: <b>"}}).
		mustHave(t, `id="document-wrong"`, "oops: &lt;b&gt;</textarea>")
	b.post("/policy/try", http.StatusBadRequest,
		url.Values{"document": {"purposes: {x: {bases: [consnet]}}"}}).
		mustHave(t, "line 1: purposes.x.bases[0]")
	b.get("/policy", http.StatusOK).mustHave(t, "Policy version 1,")
}

func TestPreviewUsesTitles(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	putPolicy(t, c, "purposes: {a: {title: Old surveys, bases: [vital_interest]}}")
	write(t, c, grant(time.Hour, "a"))
	const next = "purposes: {b: {title: {en: Polls, de: Umfragen}, bases: [vital_interest]}}"
	want := []string{
		"New: Polls", "Removed, so denied: Old surveys",
		"Polls: become allowed", "Old surveys: no longer allowed",
	}

	b := open(t, c)
	b.post("/policy/try", http.StatusOK, url.Values{"document": {next}}).mustHave(t, want...)
	putPolicy(t, c, next)
	b.get("/policy/compare", http.StatusOK).mustHave(t, want...)
}

func TestPreviewCountsPeopleWithOptOut(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	consentTo(t, c, anna, "ben@example.org")
	write(t, c, &consentv1.Event{
		Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		Scope: &consentv1.Scope{Permissions: []string{"newsletter/email"}},
	})
	b := open(t, c)

	added := testPolicy + "  statistics: {bases: [legitimate_interest], direct_marketing: false, " +
		"assessment: lia/1, notice_at_collection: true}\n"
	b.post("/policy/try", http.StatusOK, url.Values{"document": {added}}).
		mustHave(t, "become allowed</dt><dd>2<", "with an opt-out on record: 1<")
}

func TestPreviewShowsRefusal(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, grant(time.Hour, "newsletter/email"))
	document := url.Values{"document": {"keep_case: true\n" + testPolicy}}
	open(t, c).post("/policy/try", http.StatusOK, document).mustHave(t, "would be refused",
		"the records of 1 person", "<code>consentd policy apply policy.yaml --allow-opted-out")
}

// TestChangesBeyondRecordsAreShown previews and applies changes that no stored record shows.
func TestChangesBeyondRecordsAreShown(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	putPolicy(t, c, "purposes: {ads: {bases: [consent], gpc: objection}}")
	const looser = "keep_case: true\ncontroller: <b>\npurposes: {ads: {bases: [vital_interest]}}"
	want := []string{
		"<code>gpc</code>", "<code>keep_case</code>", "&lt;b&gt;", "may no longer be found",
		"Now allowed for everybody without a record: Ads",
	}

	b := open(t, c)
	b.post("/policy/try", http.StatusOK, url.Values{"document": {looser}}).mustHave(t, want...)
	putPolicy(t, c, looser)
	b.get("/policy/compare", http.StatusOK).mustHave(t, want...)
}

// TestTextsOfNoticeDecideNothing checks that changing only the location of a notice text doesn't
// mark any permission as changed.
func TestTextsOfNoticeDecideNothing(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	for _, where := range []string{"folder 7", "folder 8"} {
		putPolicy(t, c, testPolicy+"notice: {current: 1, min_material: 0, texts: {1: "+where+"}}\n")
	}
	page := open(t, c).get("/policy", http.StatusOK)
	page.mustHave(t, "Where the texts of the privacy notice are kept has changed")
	if strings.Contains(page.text, `<span class="hint">version 3</span>`) {
		t.Error("page marks a permission as changed in version 3, want none")
	}
}

// TestDiff checks that diff finds a longest common subsequence, using a brute-force search as the
// reference.
func TestDiff(t *testing.T) {
	t.Parallel()
	testrapid.Check(t, func(t *rapid.T) {
		text := rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b", "c"}), 0, 8)
		a, b := text.Draw(t, "a"), text.Draw(t, "b")
		var earlier, later []string
		common := 0
		for _, line := range diff(a, b) {
			if line.Sign != "+" {
				earlier = append(earlier, line.Text)
			}
			if line.Sign != "-" {
				later = append(later, line.Text)
			}
			if line.Sign == " " {
				common++
			}
		}
		if !slices.Equal(earlier, a) || !slices.Equal(later, b) {
			t.Fatalf("inputs reconstructed from diff() = %q, %q, want %q, %q", earlier, later, a, b)
		}
		if want := mostCommon(a, b); common != want {
			t.Fatalf("diff() found %d common lines, want %d", common, want)
		}
	})
}

// mostCommon returns the length of the longest common subsequence of a and b, by brute force.
func mostCommon(a, b []string) (most int) {
	for chosen := range 1 << len(a) {
		n, rest := 0, b
		for i, line := range a {
			if chosen&(1<<i) == 0 {
				continue
			}
			found := slices.Index(rest, line)
			if found < 0 {
				n = 0
				break
			}
			n, rest = n+1, rest[found+1:]
		}
		most = max(most, n)
	}
	return most
}
