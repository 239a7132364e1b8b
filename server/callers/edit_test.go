package callers

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
)

var testNow = time.Date(2026, 12, 20, 9, 0, 0, 0, time.UTC)

const (
	webToken = "cd_web"
	appToken = "cd_app"
	newToken = "cd_new"
)

// sample is a hand-written callers file. HASH(x) is a placeholder for the hash of token x.
const sample = `# Callers of the shop. Ask Dora before a change.

callers:
  # the web shop
  shop-web:  {token_sha256: [HASH(cd_web)], roles: [check]}   # since June

  crm:
    certificate: "spiffe://shop.example/crm"
    roles:
      - check   # for campaigns
      - record

  # the data protection officer
  # (Anna)
  dpo:
    roles: [read, erase]
    expires: 2027-06-30
    token_sha256:
      # her laptop
      - HASH(cd_app)
# the end
`

// expand replaces each HASH(token) placeholder with the token's hash.
func expand(text string) string {
	for _, token := range []string{webToken, appToken, newToken} {
		text = strings.ReplaceAll(text, "HASH("+token+")", HashToken(token))
	}
	return text
}

// TestEdits checks that an edit changes only the lines of the affected caller.
func TestEdits(t *testing.T) {
	tests := []struct {
		name     string
		edit     func(text []byte) ([]byte, error)
		old, new string // the expected replacement in sample
	}{
		{
			"add",
			func(text []byte) ([]byte, error) {
				return Add(text, Entry{
					Name: "app", Roles: []string{"check", "read"}, Tenants: []string{"shop", "7"},
					Expires: "2027-01-31", Token: newToken,
				}, testNow)
			},
			"# the end\n",
			`  app:
    roles: [check, read]
    tenants: [shop, "7"]
    expires: 2027-01-31
    token_sha256:
      - HASH(cd_new) # of 2026-12-20
# the end
`,
		},
		{
			"add a certificate",
			func(text []byte) ([]byte, error) {
				return Add(text, Entry{
					Name: "app", Roles: []string{"follow"}, Certificate: "app.example",
				}, testNow)
			},
			"# the end\n",
			"  app:\n    roles: [follow]\n    certificate: app.example\n# the end\n",
		},
		{
			"a token beside another in one line",
			func(text []byte) ([]byte, error) {
				return AddToken(text, "shop-web", newToken, testNow)
			},
			"shop-web:  {token_sha256: [HASH(cd_web)], roles: [check]}   # since June",
			"shop-web: {token_sha256: [HASH(cd_new), HASH(cd_web)], roles: [check]} # since June",
		},
		{
			"a token beside another in lines",
			func(text []byte) ([]byte, error) { return AddToken(text, "dpo", newToken, testNow) },
			"      # her laptop\n",
			"      - HASH(cd_new) # of 2026-12-20\n      # her laptop\n",
		},
		{
			"a token beside a certificate",
			func(text []byte) ([]byte, error) { return AddToken(text, "crm", newToken, testNow) },
			"      - check   # for campaigns\n      - record\n",
			"      - check # for campaigns\n      - record\n" +
				"    token_sha256:\n      - HASH(cd_new) # of 2026-12-20\n",
		},
		{
			"remove the first",
			func(text []byte) ([]byte, error) { return Remove(text, "shop-web", testNow) },
			"  # the web shop\n  shop-web:  {token_sha256: [HASH(cd_web)], roles: [check]}" +
				"   # since June\n",
			"",
		},
		{
			"remove the last",
			func(text []byte) ([]byte, error) { return Remove(text, "dpo", testNow) },
			sample[strings.Index(sample, "  # the data protection"):strings.Index(
				sample, "# the end",
			)],
			"",
		},
	}
	for _, tt := range tests {
		for _, windows := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/CRLF %t", tt.name, windows), func(t *testing.T) {
				if strings.Count(sample, tt.old) != 1 {
					t.Fatalf("invalid test case: sample must contain %q exactly once", tt.old)
				}
				text := expand(sample)
				want := expand(strings.Replace(sample, tt.old, tt.new, 1))
				if windows {
					text = "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n")
					want = "\ufeff" + strings.ReplaceAll(want, "\n", "\r\n")
				}
				got, err := tt.edit([]byte(text))
				if err != nil {
					t.Fatal(err)
				}
				if diff := cmp.Diff(want, string(got)); diff != "" {
					t.Errorf("edited callers file mismatch (-want +got):\n%s", diff)
				}
			})
		}
	}
}

// TestRotation checks that both the old and the new token are valid until the old one is revoked.
func TestRotation(t *testing.T) {
	for _, name := range []string{"shop-web", "dpo"} {
		text, err := AddToken([]byte(expand(sample)), name, newToken, testNow)
		if err != nil {
			t.Fatal(err)
		}
		old := map[string]string{"shop-web": webToken, "dpo": appToken}[name]
		list := parse(t, string(text))
		if list.ByToken(old) == nil || list.ByToken(old) != list.ByToken(newToken) {
			t.Errorf("ByToken() after AddToken(%s) doesn't return the same caller for the old and "+
				"new token", name)
		}
		if text, err = RevokeOldTokens(text, name, testNow); err != nil {
			t.Fatal(err)
		}
		list = parse(t, string(text))
		if list.ByToken(old) != nil || list.ByToken(newToken) == nil {
			t.Errorf("RevokeOldTokens(%s): want only the new token to be valid, got:\n%s",
				name, text)
		}
	}
}

// TestEditOtherLayouts checks that files with other YAML layouts are either edited correctly or
// rejected with errLayout.
func TestEditOtherLayouts(t *testing.T) {
	entry := func(roles string) string { return "{roles: " + roles + ", certificate: a.example}" }
	add := func(text string) ([]byte, error) {
		return Add([]byte(text), Entry{Name: "new", Roles: []string{"check"}, Token: newToken},
			testNow)
	}
	for name, text := range map[string]string{
		"no text": "", "a comment": "# mine\n", "null": "callers:\n", "nobody": "callers: {}\n",
		"no callers and a comment": "# mine\ncallers: {}\n", "no newline": "callers: {}",
		"JSON": `{"callers": {"a": {"roles": ["check"], ` +
			`"certificate": "a.example"}}}`,
		"in braces":            "callers: {a: " + entry("[check]") + "}\n",
		"no newline at an end": "callers:\n    a: " + entry("check"),
		"a document's start":   "---\ncallers:\n  a: " + entry("check") + "\n",
	} {
		t.Run(name, func(t *testing.T) {
			got, err := add(text)
			if err != nil {
				t.Fatal(err)
			}
			list := parse(t, string(got))
			if list.ByToken(newToken) == nil ||
				strings.Contains(text, "a.example") != (list.ByName("a") != nil) ||
				strings.Contains(text, "# mine") != strings.Contains(string(got), "# mine") {
				t.Errorf("Add() = %q, want the new caller added and existing content preserved",
					got)
			}
		})
	}
	shared := "callers:\n  a: {roles: &r [check], certificate: a}\n" +
		"  b: {roles: *r, certificate: b}\n"
	for name, edit := range map[string]func() ([]byte, error){
		"a shared list": func() ([]byte, error) {
			return AddToken([]byte(shared), "b", newToken, testNow)
		},
		"shared entry": func() ([]byte, error) { return Remove([]byte(shared), "a", testNow) },
		"braces": func() ([]byte, error) {
			return Remove([]byte("callers: {a: "+entry("check")+"}"), "a", testNow)
		},
	} {
		if text, err := edit(); !errors.Is(err, errLayout) {
			t.Errorf("%s: edit error = %v, want errLayout; output:\n%s", name, err, text)
		}
	}
}

func TestRefusedEdits(t *testing.T) {
	add := func(text string, e Entry) error {
		_, err := Add([]byte(expand(text)), e, testNow)
		return err
	}
	check := []string{"check"}
	for name, tt := range map[string]struct {
		err  error
		want string
	}{
		"a misspelt role": {
			add(sample, Entry{Name: "app", Roles: []string{"chekc"}, Token: newToken}),
			`app: unknown role "chekc" (did you mean check?)`,
		},
		"no name": {add("", Entry{Roles: check, Token: newToken}), "invalid caller name"},
		"a taken name": {
			add(sample, Entry{Name: "crm", Roles: check, Token: newToken}), "caller rotate crm",
		},
		"a taken certificate": {
			add(sample, Entry{Name: "app", Roles: check, Certificate: "spiffe://shop.example/crm"}),
			"is already used by caller crm",
		},
		"a broken file": {
			add("callers:\n  crm: {role: check}\n",
				Entry{Name: "a", Roles: check, Token: newToken}),
			`line 2: crm: unknown key "role"`,
		},
		"another encoding": {
			add("\xff\xfec\x00", Entry{Name: "a", Roles: check, Token: newToken}), "UTF-8",
		},
		"an unknown caller": {
			func() error { _, err := Remove([]byte(expand(sample)), "dp", testNow); return err }(),
			`unknown caller "dp" (did you mean dpo?): choose crm, dpo, shop-web`,
		},
	} {
		if tt.err == nil || !strings.Contains(tt.err.Error(), tt.want) {
			t.Errorf("%s: edit error = %v, want it to contain %q", name, tt.err, tt.want)
		}
	}
}

// TestAddedCallersAreParsed checks that callers written by Add round-trip through Parse.
func TestAddedCallersAreParsed(t *testing.T) {
	names := rapid.StringMatching(`[A-Za-z0-9][A-Za-z0-9._@-]{0,9}`)
	roles := rapid.SliceOfNDistinct(rapid.SampledFrom(roleNames[:5]), 1, 5, rapid.ID)
	tenants := rapid.SliceOfN(rapid.StringMatching(`[ -~äß]{1,9}`), 0, 3)
	expiries := rapid.SampledFrom([]string{"", "2027-06-30", "2027-06-30T12:00:00Z"})
	testrapid.Check(t, func(t *rapid.T) {
		var text []byte
		added := map[string]Entry{}
		for range rapid.IntRange(1, 5).Draw(t, "callers") {
			e := Entry{
				Name:    names.Draw(t, "name"),
				Roles:   roles.Draw(t, "roles"),
				Tenants: tenants.Draw(t, "tenants"),
				Expires: expiries.Draw(t, "expires"),
				Token:   NewToken(),
			}
			if _, taken := added[e.Name]; taken {
				continue
			}
			added[e.Name] = e
			var err error
			if text, err = Add(text, e, testNow); err != nil {
				t.Fatal(err)
			}
		}
		list, err := Parse(text, testNow)
		if err != nil || len(list.All()) != len(added) {
			t.Fatalf("Parse() error = %v, want nil and %d callers; file:\n%s",
				err, len(added), text)
		}
		for _, e := range added {
			c := list.ByToken(e.Token)
			if c == nil || c.Name != e.Name || len(c.Roles.Names()) != len(e.Roles) ||
				strings.Join(c.Tenants, "\n") != strings.Join(e.Tenants, "\n") ||
				c.Expires.IsZero() != (e.Expires == "") {
				t.Errorf("ByToken() = %+v, want it to match %+v; file:\n%s", c, e, text)
			}
		}
	})
}

func TestEditFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "callers.yaml")
	write := func(text string) func([]byte) ([]byte, error) {
		return func([]byte) ([]byte, error) { return []byte(text), nil }
	}
	mode := func() fs.FileMode {
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		return info.Mode()
	}
	if err := EditFile(path, write("new")); err != nil || mode() != 0o640 {
		t.Errorf("EditFile(new file) = %v with mode %s, want nil and 0640", err, mode())
	}
	if err := os.Chmod(path, 0o604); err != nil {
		t.Fatal(err)
	}
	link := filepath.Join(dir, "link.yaml")
	if err := os.Symlink(path, link); err != nil {
		t.Fatal(err)
	}
	err := EditFile(link, func(text []byte) ([]byte, error) { return append(text, "er"...), nil })
	if err != nil || mode() != 0o604 {
		t.Errorf("EditFile(existing file) = %v with mode %s, want nil and 0604", err, mode())
	}
	failure := errors.New("refused")
	if err := EditFile(path, func([]byte) ([]byte, error) { return nil, failure }); !errors.Is(
		err, failure,
	) {
		t.Errorf("EditFile() = %v, want the callback's error", err)
	}
	if text, err := os.ReadFile(path); err != nil || string(text) != "newer" {
		t.Errorf("ReadFile() = %q, %v, want \"newer\"", text, err)
	}
	err = EditFile(path, func(text []byte) ([]byte, error) {
		if err := EditFile(path, write("")); err == nil ||
			!strings.Contains(err.Error(), "is locked") {
			t.Errorf("concurrent EditFile() = %v, want an \"is locked\" error", err)
		}
		return text, nil
	})
	if err != nil {
		t.Error(err)
	}
	left, err := filepath.Glob(filepath.Join(dir, "*"+lockSuffix))
	if err != nil || len(left) > 0 {
		t.Errorf("Glob(lock files) = %q, %v, want none", left, err)
	}
	if err := EditFile(dir, write("")); err == nil {
		t.Error("EditFile(directory) succeeded, want an error")
	}
}
