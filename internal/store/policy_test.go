package store

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/lib/codec"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/google/go-cmp/cmp"
)

// shopPolicy returns the example shop policy, with a trailing comment that makes each version a
// distinct document. It strips the keys that UnversionedRules doesn't support, such as letter
// texts.
func shopPolicy(tb testing.TB, number int) []byte {
	tb.Helper()
	document, err := os.ReadFile("../../examples/shop/policy.yaml")
	if err != nil {
		tb.Fatal(err)
	}
	laterKeys := regexp.MustCompile(`(?m)^ *(title|recipients|storage_period|origin|gpc): .*\n`)
	document = laterKeys.ReplaceAll(document, nil)
	return append(document, fmt.Sprintf("# version %d\n", number)...)
}

func (f *feeder) putPolicy(document []byte, etag string) Result {
	f.tb.Helper()
	return f.apply(Command{Policy: &PolicyCommand{
		Tenant: testTenant, RequestID: f.id(), Document: document, ETag: etag,
	}})[0]
}

// mustPutPolicy stores a policy document and returns its version. It fails the test if the policy
// is rejected.
func (f *feeder) mustPutPolicy(document []byte, etag string) *backend.PolicyVersion {
	f.tb.Helper()
	r := f.putPolicy(document, etag)
	if r.Err != nil {
		f.tb.Fatal(r.Err)
	}
	return r.Policy
}

func TestPolicyVersions(t *testing.T) {
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	s := openStore(t, o)
	f := newFeeder(t, s)
	f.write(nthKey(1), granted(0, "newsletter/email"))
	var want []backend.PolicyVersion
	for number := 1; number <= 3; number++ {
		r := f.putPolicy(shopPolicy(t, number), "")
		if r.Err != nil || !r.PolicyChanged || r.Policy.Version != int64(number) ||
			r.Policy.Revision != r.Revision || r.Policy.PutAt != r.Stamp {
			t.Fatalf("putPolicy(version %d) = %+v, want a new version with the entry's revision "+
				"and time", number, r)
		}
		want = append([]backend.PolicyVersion{*r.Policy}, want...)
	}
	checkKept := func() {
		t.Helper()
		tenant := s.Head().Tenants[testTenant]
		p := tenant.Policy.Permission("newsletter/email")
		if tenant.Policy.Version != 3 || p.ID == 0 ||
			p.ID != tenant.Names.ID(event.PermissionName, "newsletter/email") {
			t.Errorf("Head() has policy version %d and ID %d for newsletter/email, want version 3 "+
				"and the interned ID", tenant.Policy.Version, p.ID)
		}
		for _, v := range want {
			got, err := s.Policy(testTenant, v.Version)
			if diff := cmp.Diff(v, got); diff != "" || err != nil {
				t.Errorf("Policy(%d): error %v, mismatch (-want +got):\n%s", v.Version, err, diff)
			}
		}
		newest, err := s.Policy(testTenant, 0)
		if diff := cmp.Diff(want[0], newest); diff != "" || err != nil {
			t.Errorf("Policy(latest): error %v, mismatch (-want +got):\n%s", err, diff)
		}
	}
	checkKept()
	closeStore(t, s)
	s = openStore(t, o)
	checkKept()
}

func TestPolicyVersionsByPages(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	for number := 1; number <= 3; number++ {
		f.mustPutPolicy(shopPolicy(t, number), "")
	}
	tests := []struct {
		before int64
		limit  int
		want   []int64
	}{{0, 10, []int64{3, 2, 1}}, {0, 2, []int64{3, 2}}, {2, 2, []int64{1}}, {1, 2, nil}}
	for _, tt := range tests {
		versions, err := f.store.PolicyVersions(testTenant, tt.before, tt.limit)
		var got []int64
		for _, v := range versions {
			if got = append(got, v.Version); v.Document != nil || v.ETag == "" {
				t.Errorf("version %d has a %d-byte document and etag %q, want no document and a "+
					"non-empty etag", v.Version, len(v.Document), v.ETag)
			}
		}
		if diff := cmp.Diff(tt.want, got); diff != "" || err != nil {
			t.Errorf("PolicyVersions(before %d, limit %d): error %v, mismatch (-want +got):\n%s",
				tt.before, tt.limit, err, diff)
		}
	}
}

func TestPutPolicyByETag(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	refused := func(etag string) {
		t.Helper()
		if r := f.putPolicy(shopPolicy(t, 9), etag); !errors.Is(r.Err, consent.ErrETag) ||
			r.Policy != nil {
			t.Errorf("putPolicy(etag %q) = %+v, want ErrETag", etag, r)
		}
	}
	refused("1-0000000000000000")
	first := f.mustPutPolicy(shopPolicy(t, 1), backend.ETagNone)
	refused(backend.ETagNone)
	second := f.mustPutPolicy(shopPolicy(t, 2), first.ETag)
	refused(first.ETag)
	f.mustPutPolicy(shopPolicy(t, 1), second.ETag)
	refused(first.ETag) // reverting to an old document creates a new version
}

func TestPutPolicyAgainChangesNothing(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	first := f.putPolicy(shopPolicy(t, 1), "")
	again := f.putPolicy(shopPolicy(t, 1), first.Policy.ETag)
	if diff := cmp.Diff(first.Policy, again.Policy); diff != "" || again.PolicyChanged ||
		again.Revision == first.Revision {
		t.Errorf("putPolicy(same document) = changed %v, revision %v, want false and a new "+
			"revision; policy (-want +got):\n%s", again.PolicyChanged, again.Revision, diff)
	}
}

func TestRetriedPoliciesGetTheFirstResult(t *testing.T) {
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	s := openStore(t, o)
	f := newFeeder(t, s)
	c := Command{Policy: &PolicyCommand{
		Tenant: testTenant, RequestID: f.id(), Document: shopPolicy(t, 1), ETag: backend.ETagNone,
	}}
	results := f.apply(c, c)
	f.mustPutPolicy(shopPolicy(t, 2), "")
	results = append(results, f.apply(c)...)
	closeStore(t, s)
	f.store = openStore(t, o)
	results = append(results, f.apply(c)...)
	for i, r := range results {
		if diff := cmp.Diff(results[0], r); diff != "" || r.Err != nil || !r.PolicyChanged {
			t.Errorf("retry %d = %+v, want the first, successful result (-first +retry):\n%s",
				i, r, diff)
		}
	}
}

func TestRefusedPolicies(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	var faults *policy.Error
	if r := f.putPolicy([]byte("no policy"), ""); !errors.As(r.Err, &faults) {
		t.Errorf("putPolicy(invalid document) = %v, want a policy.Error", r.Err)
	}
	if _, err := f.store.Policy(testTenant, 0); !errors.Is(err, consent.ErrUnknownTenant) {
		t.Errorf("Policy(unknown tenant) = %v, want ErrUnknownTenant", err)
	}
	if _, err := f.store.PolicyVersions(
		testTenant, 0, 1,
	); !errors.Is(err, consent.ErrUnknownTenant) {
		t.Errorf("PolicyVersions(unknown tenant) = %v, want ErrUnknownTenant", err)
	}
	f.write(nthKey(1), granted(0, "newsletter/email"))
	for _, number := range []int64{0, 1, -1} {
		if _, err := f.store.Policy(
			testTenant, number,
		); !errors.Is(err, consent.ErrUnknownVersion) {
			t.Errorf("Policy(%d) for a tenant without a policy = %v, want ErrUnknownVersion",
				number, err)
		}
	}
}

// TestDamagedPoliciesAreRefused corrupts a policy in the ledger. Open must fail instead of treating
// the policy as missing.
func TestDamagedPoliciesAreRefused(t *testing.T) {
	t.Parallel()
	with := func(document string) []byte {
		return appendPolicy(nil, &backend.PolicyVersion{Document: []byte(document)})
	}
	const otherNames = "purposes: {unheard: {channels: {email: {bases: [consent]}}}}"
	for _, tt := range []struct {
		name  string
		value []byte
		want  error
	}{
		{"a document that can't be parsed", with("no policy"), ErrFormat},
		{"a document with names that have no numbers", with(otherNames), errNamesWithoutNumbers},
		{"a truncated value", []byte{valueFormat}, codec.ErrTruncated},
	} {
		t.Run(tt.name, func(t *testing.T) {
			o := Options{FS: vfs.NewMem(), Dir: "dir", Logger: discardLogger}
			s := openStore(t, o)
			f := newFeeder(t, s)
			f.mustPutPolicy(shopPolicy(t, 1), "")
			if err := s.state.Load().ledger.db.Set(policyKey(1, 1), tt.value, nil); err != nil {
				t.Fatal(err)
			}
			closeStore(t, s)
			if _, err := Open(o); !errors.Is(err, errLedger) || !errors.Is(err, tt.want) {
				t.Errorf("Open = %v, want errLedger and %v", err, tt.want)
			}
		})
	}
}

// TestPolicyFormats checks that a policy value in every historical format decodes, and re-encodes
// to the same bytes.
func TestPolicyFormats(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]backend.PolicyVersion{
		"\x02\x07\x09doc":                {},
		"\x03\x04\x07\x09doc":            {Rules: version.StrictAttributeRules},
		"\x04\x05\x03dpo\x07\x09doc":     {Rules: version.SharedUnlinkRules, Caller: "dpo"},
		"\x05\x05\x00\x03why\x07\x09doc": {Rules: version.SharedUnlinkRules, Note: []byte("why")},
		"\x05\x05\x03dpo\x03why\x07\x09doc": {
			Rules: version.SharedUnlinkRules, Caller: "dpo", Note: []byte("why"),
		},
	} {
		want.PutAt, want.Revision.Index, want.Document = 7, 9, []byte("doc")
		want.ETag = etag(0, want.Document)
		got, err := decodePolicy(policyRef{}, []byte(value), 0)
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("decodePolicy(%q): error %v, mismatch (-want +got):\n%s", value, err, diff)
		}
		if again := appendPolicy([]byte("x"), &got); string(again) != "x"+value {
			t.Errorf("appendPolicy() = %q, want %q", again, "x"+value)
		}
	}
}

// TestRetryWithAnotherNote retries a policy update with a different note, as happens when the
// affected people are recounted. The first note must be kept, even after a restart.
func TestRetryWithAnotherNote(t *testing.T) {
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	s := openStore(t, o)
	f := newFeeder(t, s)
	put := &PolicyCommand{Tenant: testTenant, RequestID: f.id(), Document: shopPolicy(t, 1)}
	for _, note := range []string{"15 people", "12 people", ""} {
		put.Note = []byte(note)
		r := f.apply(Command{Policy: put, Rules: version.SharedUnlinkRules})[0]
		if r.Err != nil || !r.PolicyChanged {
			t.Errorf("apply(policy with note %q) = %+v, want PolicyChanged and no error", note, r)
		}
	}
	closeStore(t, s)
	if p, err := openStore(t, o).Policy(testTenant, 0); err != nil || string(p.Note) != "15 people" {
		t.Errorf("Policy().Note = %q, %v, want \"15 people\"", p.Note, err)
	}
}

// TestChannelKeepsItsKinds redeclares a channel with a different kind. An opt-out on that channel
// must still apply to the original kind, including after a restart and in point-in-time queries.
func TestChannelKeepsItsKinds(t *testing.T) {
	t.Parallel()
	const document = `
channels: {letters: %s}
purposes: {news: {direct_marketing: true, bases: [legitimate_interest], assessment: a, notice_at_collection: true, channels: {%s}}}`
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	s := openStore(t, o)
	f := newFeeder(t, s)
	f.mustPutPolicy(fmt.Appendf(nil, document, "post", "letters: "), "")
	last := f.mustPutPolicy(fmt.Appendf(nil, document, "web", "letters: , post: "), "")
	check := func(t *testing.T, tenant *policy.Tenant) {
		t.Helper()
		denied := tenant.Names.ID(event.PermissionName, "news/letters")
		p := tenant.Policy.Permission("news/post")
		if !slices.ContainsFunc(p.SameAddress,
			func(s policy.ScopeID) bool { return s.ID == denied }) {
			t.Errorf("SameAddress of news/post = %v, want it to include news/letters",
				p.SameAddress)
		}
	}
	check(t, s.Head().Tenants[testTenant])
	closeStore(t, s)
	s = openStore(t, o)
	check(t, s.Head().Tenants[testTenant])
	past, err := s.PastTenant(testTenant, last.PutAt)
	if err != nil {
		t.Fatal(err)
	}
	check(t, past)
}

// TestRenamingOutlivesRestart drops a standard channel from a purpose. A restarted replica must
// bind the policy exactly like a running replica, or their decisions could diverge.
func TestRenamingOutlivesRestart(t *testing.T) {
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	s := openStore(t, o)
	f := newFeeder(t, s)
	f.mustPutPolicy([]byte("purposes: {tips: {bases: [consent], channels: {email: }}}"), "")
	f.mustPutPolicy([]byte("purposes: {tips: {bases: [consent]}}"), "")
	running := s.Head().Tenants[testTenant].Policy.Permission("tips").Renamed
	closeStore(t, s)

	restarted := openStore(t, o).Head().Tenants[testTenant].Policy.Permission("tips").Renamed
	if len(running) == 0 || !slices.Equal(restarted, running) {
		t.Errorf("Renamed after a restart = %v, want %v (non-empty)", restarted, running)
	}
}
