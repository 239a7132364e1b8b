package callers

import (
	"encoding/binary"
	"errors"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"
)

func parse(t *testing.T, text string) *List {
	t.Helper()
	list, err := Parse([]byte(text), testNow)
	if err != nil {
		t.Fatalf("Parse(): %v; input:\n%s", err, text)
	}
	return list
}

// TestParse parses the sample with different line endings and with a byte order mark.
func TestParse(t *testing.T) {
	for name, text := range map[string]string{
		"as written":      sample,
		"CRLF":            strings.ReplaceAll(sample, "\n", "\r\n"),
		"byte-order mark": "\ufeff" + sample,
		"no last newline": strings.TrimSuffix(sample, "# the end\n"),
	} {
		t.Run(name, func(t *testing.T) {
			list := parse(t, expand(text))
			var got []string
			for _, c := range list.All() {
				got = append(got, c.Name+": "+c.Roles.String())
			}
			want := []string{"crm: check, record", "dpo: read, erase", "shop-web: check"}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("parsed callers mismatch (-want +got):\n%s", diff)
			}
			dpo := list.ByToken(appToken)
			if dpo != list.ByName("dpo") || dpo.tokenCount() != 1 || list.HasExpired(dpo) ||
				!dpo.Expires.Equal(time.Date(2027, 6, 30, 0, 0, 0, 0, time.UTC)) {
				t.Errorf("ByToken(appToken) = %+v, want caller dpo with one token, expiring on "+
					"2027-06-30", dpo)
			}
			if list.ByToken("cd_other") != nil || list.ByToken("") != nil {
				t.Error("ByToken(unknown or empty token) returned a caller, want nil")
			}
			crm := list.ByCertificate([]string{"other.example", "spiffe://shop.example/crm"})
			if crm == nil || crm != list.ByName("crm") {
				t.Errorf("ByCertificate() = %+v, want caller crm", crm)
			}
		})
	}
}

// TestParseUTF16 parses the sample encoded as UTF-16, as PowerShell saves it.
func TestParseUTF16(t *testing.T) {
	text := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(expand(sample))) {
		text = binary.LittleEndian.AppendUint16(text, unit)
	}
	if list := parse(t, string(text)); len(list.All()) != 3 {
		t.Errorf("got %d callers, want 3", len(list.All()))
	}
}

func TestTenants(t *testing.T) {
	list := parse(t, "callers:\n  a: {roles: check, certificate: a, tenants: [shop, blog]}\n"+
		"  b: {roles: check, certificate: b}\n")
	for _, tt := range []struct {
		caller, tenant string
		want           bool
	}{{"a", "shop", true}, {"a", "default", false}, {"a", "", false}, {"b", "any", true}} {
		if got := list.ByName(tt.caller).MayName(tt.tenant); got != tt.want {
			t.Errorf("caller %s: MayName(%q) = %t, want %t", tt.caller, tt.tenant, got, tt.want)
		}
	}
}

// TestRefusedFiles checks that the error for an invalid file includes the line, the cause and the
// fix.
func TestRefusedFiles(t *testing.T) {
	hash := HashToken(webToken)
	tests := []struct{ name, text, want string }{
		{"nothing", "", "the file is empty"},
		{"a comment", "# soon\n", "the file is empty"},
		{"no key", "{}\n", `line 1: missing key callers`},
		{"another key", "caller: {}\n", `line 1: unknown key "caller"`},
		{"a list", "callers:\n  - a\n", "line 2: callers must be a mapping"},
		{"tabs", "callers:\n\ta: {roles: [check]}\n",
			"line 2: invalid YAML near this line: tab used"},
		{"another encoding", "callers: {} # M\xfcller\n", "line 1: the document isn't UTF-8"},
		{"an open brace", "callers:\n  a: {roles: [check]\n", "invalid YAML"},
		{
			"a misspelt role", "callers:\n  a:\n    certificate: a\n    roles: [check, reed]\n",
			`line 4: a: unknown role "reed" (did you mean read?): choose from check, record`,
		},
		{"no roles", "callers:\n  a: {certificate: a}\n", "line 2: a has no roles"},
		{"empty roles", "callers:\n  a: {certificate: a, roles: []}\n",
			"line 2: a: roles is empty"},
		{
			"a misspelt key", "callers:\n  a: {certificat: a, roles: check}\n",
			`line 2: a: unknown key "certificat" (did you mean certificate?)`,
		},
		{
			"a token in clear text", "callers:\n  a: {roles: check, token: cd_secret}\n",
			"line 2: a: plaintext tokens",
		},
		{
			"a token in place of its hash",
			"callers:\n  a: {roles: check, token_sha256: cd_secret}\n",
			"line 2: a: invalid token_sha256",
		},
		{
			"neither token nor certificate", "callers:\n  a: {roles: check}\n",
			"line 2: a has neither token_sha256 nor certificate",
		},
		{
			"a name twice", "callers:\n  a: {certificate: a, roles: check}\n" +
				"  a: {certificate: b, roles: operate}\n",
			`line 3: the key "a" is already on line 2`,
		},
		{
			"a token twice", "callers:\n  a: {roles: check, token_sha256: " + hash + "}\n" +
				"  b: {roles: check, token_sha256: " + strings.ToUpper(hash) + "}\n",
			"line 3: b: this token already belongs to a",
		},
		{
			"a certificate twice", "callers:\n  a: {roles: check, certificate: x}\n" +
				"  b: {roles: check, certificate: x}\n", "line 3: b: x already belongs to a",
		},
		{
			"no day", "callers:\n  a: {roles: check, certificate: a, expires: 30.06.2027}\n",
			"line 2: a: expires: invalid time",
		},
		{
			"an operator of one tenant",
			"callers:\n  a: {roles: operate, certificate: a, tenants: shop}\n",
			"line 2: a: role operate is cluster-wide",
		},
		{
			"a backup of a tenant",
			"callers:\n  a: {roles: back-up, certificate: a, tenants: shop}\n",
			"line 2: a: role back-up is cluster-wide",
		},
		{"a name with a space", "callers:\n  a b: {}\n",
			`line 2: invalid caller name "a b"`},
		{"two documents", "callers: {}\n---\ncallers: {}\n", "line 2: a second document"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			list, err := Parse([]byte(tt.text), testNow)
			var faults *FileError
			if !errors.As(err, &faults) || list != nil || !strings.Contains(err.Error(), tt.want) {
				t.Fatalf("Parse() = %v, want a *FileError containing %q", err, tt.want)
			}
			if strings.Contains(err.Error(), "cd_secret") {
				t.Errorf("Parse() = %v, want an error that doesn't leak the token", err)
			}
		})
	}
}

// TestAllFaultsAreReported checks that a single call to Parse reports all errors.
func TestAllFaultsAreReported(t *testing.T) {
	_, err := Parse([]byte("callers:\n  a: {roles: chck, certificate: a}\n  b: {roles: read}\n"),
		testNow)
	if err == nil || strings.Count(err.Error(), "\n") != 1 {
		t.Errorf("Parse() = %v, want two errors, one per line", err)
	}
}

// FuzzParse checks that Parse fails only with a *FileError, and that adding or removing a caller in
// a valid file preserves the other callers.
func FuzzParse(f *testing.F) {
	f.Add([]byte(expand(sample)))
	f.Add([]byte("callers: {}"))
	f.Add([]byte("callers: {a: {roles: [check], certificate: a}}"))
	f.Add([]byte("callers:\n  a: &x {roles: [check], certificate: a}\n  b: *x\n"))
	f.Add([]byte("callers:\r\n  a:\r\n    roles: check\r\n    certificate: |\r\n      a\r\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		list, err := Parse(text, testNow)
		var faults *FileError
		if err != nil {
			if !errors.As(err, &faults) || len(faults.Faults) == 0 || list != nil {
				t.Fatalf("Parse() error = %#v, want a non-empty *FileError and a nil list", err)
			}
			return
		}
		entry := Entry{Name: "fuzz-target", Roles: []string{"check"}, Token: newToken}
		edited, err := Add(text, entry, testNow)
		if err != nil {
			return
		}
		if got := parse(t, string(edited)); len(got.callers) != len(list.callers)+1 {
			t.Errorf("got %d callers after Add(), want %d", len(got.callers), len(list.callers)+1)
		}
		for _, c := range list.callers {
			if edited, err := Remove(text, c.Name, testNow); err == nil &&
				len(parse(t, string(edited)).callers) != len(list.callers)-1 {
				t.Errorf("Remove(%s) = %q, want exactly one caller fewer", c.Name, edited)
			}
		}
	})
}

func TestRoleNames(t *testing.T) {
	for _, name := range RoleNames() {
		if role := RoleOf(name); role == 0 || role.String() != name {
			t.Errorf("RoleOf(%q) = %s, want the role with that name", name, role)
		}
	}
	if RoleOf("") != 0 || RoleOf("Check") != 0 || Roles(0).String() != "none" {
		t.Error("want RoleOf() = 0 for invalid names, and Roles(0).String() = \"none\"")
	}
}
