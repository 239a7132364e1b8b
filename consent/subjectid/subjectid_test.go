package subjectid

import (
	"slices"
	"strings"
	"testing"
	"unicode"

	"github.com/consentd/consentd/internal/test/testads"
	"github.com/consentd/consentd/internal/test/testrapid"
	"golang.org/x/text/unicode/norm"
	"pgregory.net/rapid"
)

func TestNormalize(t *testing.T) {
	tests := []struct {
		name, id string
		keepCase bool
		want     string
		usable   bool
	}{
		{"in form", "anna@x.de", false, "anna@x.de", true},
		{"upper case", "Anna@X.de", false, "anna@x.de", true},
		{"spaces around", "\t Anna@X.de\n", false, "anna@x.de", true},
		{"umlauts", "JÜRGEN@MÜLLER.de", false, "jürgen@müller.de", true},
		{"an umlaut in two code points", "ju\u0308rgen@x.de", false, "jürgen@x.de", true},
		{"an international domain in ASCII", "Anna@xn--Mller-kva.de", false,
			"anna@müller.de", true},
		{"a capital of Unicode 16", "A\ua7cb@X.de", false, "a\ua7cb@x.de", true},
		{"a capital of Unicode 17", "\U00016ea0@X.de", false, "\U00016ea0@x.de", true},
		{"a composition of Unicode 16", "\U000105d2\u0307U\u0308@x.de", false,
			"\U000105d2\u0307ü@x.de", true},
		{"a mark of Unicode 16", "a\u0897\u0323@x.de", false, "a\u0897\u0323@x.de", true},
		{"no international domain", "anna@xn--.de", false, "anna@xn--.de", true},
		{"an id that is no address", "xn--mller-kva", false, "xn--mller-kva", true},
		{"an international domain, kept", "anna@xn--mller-kva.de", true,
			"anna@xn--mller-kva.de", true},
		{"no-break space around", "\u00a0anna@x.de\u00a0", false, "anna@x.de", true},
		{"kept", " Anna@X.de", true, " Anna@X.de", true},
		{"customer number", "K-00ABC", false, "K-00ABC", true},
		{"other id with spaces around", " K-1 ", false, " K-1 ", true},
		{"only a space", " ", false, " ", true},
		{"two ats", "A@b@C", false, "A@b@C", true},
		{"nothing before", "@Anna", false, "@Anna", true},
		{"nothing after", "Anna@", false, "Anna@", true},
		{"spaces only before", " @Anna ", false, " @Anna ", true},
		{"a name beside", "Anna <Anna@X.de>", false, "Anna <Anna@X.de>", true},
		{"empty", "", false, "", false},
		{"256 bytes", strings.Repeat("x", 256), false, strings.Repeat("x", 256), true},
		{"257 bytes", strings.Repeat("x", 257), false, "", false},
		{"not UTF-8", "a\xff", false, "", false},
		{"longer in lower case", strings.Repeat("Ⱥ", 126) + "@x", false, "", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, usable := Normalize(tt.id, tt.keepCase)
			if usable != tt.usable || usable && got != tt.want {
				t.Errorf("Normalize(%q) = %q, %t; want %q, %t", tt.id, got, usable, tt.want, tt.usable)
			}
		})
	}
}

func TestNormalizeAllocatesNothing(t *testing.T) {
	for _, id := range []string{"anna.mustermann@example.org", "K-00ABC", "jürgen@müller.de"} {
		if n := testing.AllocsPerRun(100, func() { Normalize(id, false) }); n != 0 {
			t.Errorf("Normalize(%q) made %v allocations, want 0", id, n)
		}
	}
}

// TestAddressesStayApart checks that two addresses normalize to the same id only if they differ in
// case alone, and that surrounding text doesn't affect the extracted address.
func TestAddressesStayApart(t *testing.T) {
	address := rapid.StringMatching(`[a-cA-C0%+'=]{1,3}@[a-cA-C-]{1,2}\.[a-cA-C]{2}`)
	around := rapid.SampledFrom([]string{
		"Bo Li <%>", "<%>", "mailto:%", `"Li, Bo" <%>`, "% (Bo)", `"%"`, "% <%>",
		"'%'", "%.", "%?subject=x", "smtp:%", "\ufeff%",
	})
	testrapid.Check(t, func(t *rapid.T) {
		one, other := address.Draw(t, "one"), address.Draw(t, "other")
		form, _ := Normalize(one, false)
		otherForm, _ := Normalize(other, false)
		if (form == otherForm) != strings.EqualFold(one, other) {
			t.Fatalf("Normalize(%q) = %q, Normalize(%q) = %q, want equal results exactly if the "+
				"inputs are equal ignoring case", one, form, other, otherForm)
		}
		text := strings.ReplaceAll(around.Draw(t, "around"), "%", one)
		if found := AddressesIn(text, false); !slices.Equal(found, []string{form}) {
			t.Fatalf("AddressesIn(%q) = %q, want [%q]", text, found, form)
		}
		if found := AddressesIn(one+", "+other, false); !slices.Contains(found, form) ||
			!slices.Contains(found, otherForm) {
			t.Fatalf("AddressesIn(%q) = %q, want both addresses", one+", "+other, found)
		}
	})
}

// FuzzNormalize checks that Normalize is idempotent, since otherwise one subject would have two
// records. It also checks that AddressesIn and Checkable return normalized ids.
func FuzzNormalize(f *testing.F) {
	for _, seed := range []string{
		"Anna@X.de", " İ@x ", "ǅ@Ⱥ", "a@b@c", "\u2003a@b\u2003", "ẞ@ß", "Bo <Bo@X.de>", "a%40b",
		"'a@b.de'", "\ufeffa@b.de", "a%2540b", "a@b.de.", "a&#64;b.de",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, id string) {
		once, usable := Normalize(id, false)
		form, fault := Checkable(id, false)
		if form != "" && form != once || (form == "") != (fault != "") || !usable && fault == "" {
			t.Errorf("Normalize(%q) = %q, %t, Checkable() = %q, %q, want them to agree",
				id, once, usable, form, fault)
		}
		for _, normal := range append(AddressesIn(id, false), once) {
			if again, ok := Normalize(normal, false); usable && (!ok || again != normal) {
				t.Errorf("id %q: Normalize(%q) = %q, want it unchanged", id, normal, again)
			}
		}
		if _, again := Checkable(once, false); fault == "" && again != "" {
			t.Errorf("id %q is valid, but Checkable(%q) error = %q, want none", id, once, again) // caches request the normalized id
		}
	})
}

// TestPlainIDs checks each byte at each position in ids of several lengths.
func TestPlainIDs(t *testing.T) {
	for c := range 256 {
		for _, length := range []int{1, 7, 8, 9, 17} {
			for at := range length {
				id := []byte(strings.Repeat("x", length))
				id[at] = byte(c)
				want := strings.IndexByte("-./0123456789@_`abcdefghijklmnopqrstuvwxyz", byte(c)) >= 0
				if got := isPlain(string(id), 0); got != want {
					t.Fatalf("isPlain(%q) = %t, want %t", id, got, want)
				}
				if want && strings.ToLower(strings.TrimSpace(string(id))) != string(id) {
					t.Fatalf("plain id %q isn't lowercase and trimmed", id)
				}
			}
		}
	}
}

// TestPunycodeIsNotPlain puts a Punycode label at each position in ids of several lengths.
func TestPunycodeIsNotPlain(t *testing.T) {
	for length := len(punycodePrefix); length < 40; length++ {
		plain := strings.Repeat("a-", length)[:length]
		if !isPlain(plain, 0) {
			t.Fatalf("isPlain(%q) = false, want true", plain)
		}
		for at := range length - len(punycodePrefix) + 1 {
			id := plain[:at] + punycodePrefix + plain[at+len(punycodePrefix):]
			if isPlain(id, 0) {
				t.Fatalf("isPlain(%q) = true, want false", id)
			}
		}
	}
}

// TestLegacyForms converts a canonical address to each of its legacy forms and back.
func TestLegacyForms(t *testing.T) {
	want := []string{"jürgen@xn--mller-kva.de", "ju\u0308rgen@mu\u0308ller.de",
		"ju\u0308rgen@xn--mller-kva.de"}
	forms := LegacyForms("jürgen@müller.de")
	slices.Sort(want)
	slices.Sort(forms)
	if !slices.Equal(forms, want) {
		t.Errorf("LegacyForms() = %q, want %q", forms, want)
	}
	for _, form := range forms {
		if got, _ := Normalize(form, false); got != "jürgen@müller.de" {
			t.Errorf("Normalize(%q) = %q, want jürgen@müller.de", form, got)
		}
	}
	for _, plain := range []string{"anna@x.de", "K-00ABC", "Müller"} {
		if forms := LegacyForms(plain); forms != nil {
			t.Errorf("LegacyForms(%q) = %q, want nil", plain, forms)
		}
	}
}

func TestAddressForms(t *testing.T) {
	const nfd = "u\u0308" // ü in two code points
	bucher := []string{"info@bücher.example", "info@b" + nfd + "cher.example",
		"info@xn--bcher-kva.example"}
	jurgen := []string{"jürgen@example.org", "j" + nfd + "rgen@example.org"}
	both := []string{"jürgen@bücher.example", "j" + nfd + "rgen@b" + nfd + "cher.example",
		"jürgen@xn--bcher-kva.example",
		"j" + nfd + "rgen@xn--bcher-kva.example"}
	tests := []struct {
		address string
		want    []string
	}{
		{"info@bücher.example", bucher},
		{"Info@B" + nfd + "cher.Example", bucher},
		{"info@xn--bcher-kva.example", bucher},
		{"INFO@XN--BCHER-KVA.EXAMPLE", bucher},
		{"info@mail.xn--bcher-kva.example", []string{"info@mail.bücher.example",
			"info@mail.b" + nfd + "cher.example", "info@mail.xn--bcher-kva.example"}},
		{"jürgen@example.org", jurgen},
		{"J" + nfd + "rgen@example.org", jurgen},
		{"JÜRGEN@example.org", jurgen},
		{"jürgen@bücher.example", both},
		{"j" + nfd + "rgen@xn--bcher-kva.example", both},
		{"İ\u00fc@example.org", []string{"iü@example.org", "i" + nfd + "@example.org"}},
		{"I\u0307ü@example.org", []string{"iü@example.org", "i" + nfd + "@example.org",
			"i\u0307ü@example.org"}},
		{"a@xn--fiqs8s", []string{"a@中国", "a@xn--fiqs8s"}},

		{"anna@example.org", nil},
		{"Anna@Example.org", nil},
		{"xn--bcher-kva@example.org", nil},
		{"K-00ü", nil},
		{"ü@", nil},
		{"a@ü@b", nil},
		{"a ü@b", nil},
		{"", nil},
		// A domain isn't decoded if it can't be encoded or doesn't survive a round trip.
		{"a@xn--example-.org", []string{"a@xn--example-.org"}},
		{"a@xn--99999999999.org", []string{"a@xn--99999999999.org"}},
		{"a@ü." + strings.Repeat("x", 252), nil},
	}
	for _, tt := range tests {
		if got := addressForms(tt.address); !slices.Equal(got, tt.want) {
			t.Errorf("addressForms(%q) = %q, want %q", tt.address, got, tt.want)
		}
	}
}

// TestCanonicalAddressOfEveryLetter checks, for every uppercase and lowercase Unicode letter, that
// an address has the same canonical form in NFC and NFD. Letters are tested in batches, or
// individually if one of them prevents decoding the domain.
func TestCanonicalAddressOfEveryLetter(t *testing.T) {
	var letters []rune
	for r := rune(0x80); r <= unicode.MaxRune; r++ {
		if unicode.IsLetter(r) && !isNewer(r) {
			letters = append(letters, r)
		}
	}
	for some := range slices.Chunk(letters, 16) {
		if _, _, encoded := canonicalParts(addressWith(some)); encoded != "" {
			checkCanonicalAddress(t, addressWith(some))
			continue
		}
		for i := range some {
			checkCanonicalAddress(t, addressWith(some[i:i+1]))
		}
	}
}

// addressWith returns an address with the letters in both the local part and the domain, each
// preceded by an ASCII letter.
func addressWith(letters []rune) string {
	var name, host strings.Builder
	for _, r := range letters {
		name.WriteString("a" + string(r))
		host.WriteString("b" + string(r))
	}
	return name.String() + "@" + host.String() + ".example"
}

func checkCanonicalAddress(t *testing.T, address string) {
	t.Helper()
	name, host, _ := canonicalParts(address)
	want := name + "@" + host
	for _, other := range []string{want, norm.NFD.String(address), norm.NFC.String(address),
		norm.NFD.String(want)} {
		if other == address {
			continue
		}
		if name, host, _ := canonicalParts(other); name+"@"+host != want {
			t.Errorf("address %+q: canonicalParts(%+q) = %s@%s, want %+q",
				address, other, name, host, want)
		}
	}
}

// TestFormsOfFormsAreTheSame checks that addressForms returns the same set for every form of an
// address. Otherwise a record stored under one form couldn't be found by another.
func TestFormsOfFormsAreTheSame(t *testing.T) {
	part := rapid.StringMatching(`[a-zäöüßéñçøåłα-ω\x{0308}\x{0301}а-я中国-]{1,8}`)
	testrapid.Check(t, func(t *rapid.T) {
		address := "a" + part.Draw(t, "name") + "@b" + part.Draw(t, "domain") + ".example"
		forms := addressForms(address)
		for _, form := range forms {
			again := addressForms(form)
			if !slices.Equal(sorted(again), sorted(forms)) && again[0] != forms[0] {
				t.Fatalf("address %+q: addressForms(%+q) = %+q, want %+q",
					address, form, again, forms)
			}
		}
	})
}

func sorted(forms []string) []string { return slices.Sorted(slices.Values(forms)) }

func TestPlainAddressesHaveNoForms(t *testing.T) {
	for _, address := range []string{"anna.mustermann@mail.example.org", "Anna@Example.org",
		"K-00ABC"} {
		if n := testing.AllocsPerRun(100, func() { addressForms(address) }); n != 0 {
			t.Errorf("addressForms(%q) made %v allocations, want 0", address, n)
		}
	}
}

// FuzzAddressForms checks that every form of an address, including the canonical form, maps to the
// same canonical form.
func FuzzAddressForms(f *testing.F) {
	for _, seed := range []string{"info@bücher.example", "İ@XN--BCHER-KVA", "a@xn--a-.b",
		"ẞ@\u212b.x", "a@xn--0ca\u0308"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, address string) {
		forms := addressForms(address)
		for _, form := range forms {
			if len(form) > MaxBytes || !isAddress(form) {
				t.Fatalf("addressForms(%+q) contains %+q, want only valid addresses within "+
					"MaxBytes", address, form)
			}
			if again := addressForms(form); len(again) > 0 && again[0] != forms[0] {
				t.Fatalf("address %+q: addressForms(%+q)[0] = %+q, want %+q",
					address, form, again[0], forms[0])
			}
		}
	})
}

func TestPlaceholder(t *testing.T) {
	for _, tt := range []struct {
		want string
		ids  []string
	}{
		{"undefined", []string{
			"undefined", " undefined ", "customer-undefined", "user:undefined", "K42undefined",
			"undefined undefined", "undefined@undefined", "<undefined>", "undefined@example.com",
			"undefined.undefined@example.com", "%22undefined%22",
		}},
		{"null", []string{
			"null", "(null)", "<null>", `"null"`, "null\n", "user:null", "shop/null", "id=null",
			"anna@null", "customer-null", "crm_user_null", "K.(null)",
		}},
		{"None", []string{"None", "customer-None", "user/None", "id: None"}},
		{"nil", []string{"nil", "<nil>", "%!s(<nil>)", "customer-<nil>", "user:nil"}},
		{"NaN", []string{"NaN", "customer-NaN", "user:NaN"}},
		{"false", []string{"false", "user-false", "id=false"}},
		{"true", []string{"true", "user_true"}},
		{"anonymous", []string{"anonymous", "user:anonymous", "[Function (anonymous)]"}},
		{"anonymousUser", []string{"anonymousUser"}},
		{"0", []string{"0", " 0", "0 ", `"0"`}},
		{"-0", []string{"-0", " -0\n"}},
		{"N/A", []string{"N/A", "customer-N/A", "user:N/A"}},
		{"#N/A", []string{"#N/A", "customer-#N/A"}},
		{`\N`, []string{`\N`, ` \N`, `user:\N`, `customer-\N`}},
		{`\\N`, []string{`\\N`}},
		{"Infinity", []string{"Infinity"}},
		{"-Infinity", []string{"-Infinity"}},
		{"<no value>", []string{"<no value>", "customer-<no value>"}},
		{"%EMAIL%", []string{"%EMAIL%", "customer-%EMAIL%"}},
		{"%ID%", []string{"%ID%"}},
		{"$USER_ID", []string{"$USER_ID", "customer-$USER_ID"}},
		{"{}", []string{"{}"}},
		{"[]", []string{"[]"}},
		{`""`, []string{`""`}},
		{"-1", []string{"-1", "(-1)"}},
		{"0.0", []string{"0.0"}},
		{"00000000", []string{"00000000"}},
		{"00:00:00:00:00:00", []string{"00:00:00:00:00:00"}},
		{zeros, []string{zeros, "device:" + zeros, "{" + zeros + "}"}},
		{"[object Object]", []string{
			"[object Object]", "customer-[object Object]", "[object Object]@example.com",
		}},
		{"[object Promise]", []string{"[object Promise]", "user-[object Promise]"}},
		{"{{user.id}}", []string{"{{user.id}}", "customer-{{user.id}}", "{{user.id}}@example.com"}},
		{"${id}", []string{"${id}", "customer-${id}"}},
		{"#{id}", []string{"#{id}"}},
		{"{id}", []string{"{id}", "user-{id}"}},
		{"{user.id}", []string{"{user.id}"}},
		{"<customer_id>", []string{"<customer_id>"}},
		{"<%= id %>", []string{"<%= id %>"}},
		{"{% id %}", []string{"{% id %}"}},
		{"*|EMAIL|*", []string{"*|EMAIL|*"}},
		{"%%ADVERTISING_IDENTIFIER_PLAIN%%", []string{"%%ADVERTISING_IDENTIFIER_PLAIN%%"}},
		{"[AAID]", []string{"[AAID]"}},
		{"__DEVICE_ID__", []string{"__DEVICE_ID__", "device-__DEVICE_ID__"}},
		{"YOUR_ID", []string{"YOUR_ID", "customer-YOUR_ID"}},
		{"%s", []string{"%s", "user-%s"}},
		{"", []string{
			"", " ", ")", "1", "10", "100", "1000", "K-00ABC", "K0", "K-0", "user-1", "user-10",
			"shop-1", "customer-100", "customer-0000000000", "customer-0000000100", "a[0]", "a[1]",
			"10.0.0.0", "2001:db8::0", "42:0", "anna@example.com", "+49 30 100-0", "cus_NffrFeUfNV",
			"a0000000-0000-0000-0000-000000000000", "{6F9619FF-8B86-D011-B42D-00CF4FC964FF}",
			"__anna__", "[anna]", "<anna>", "{anna}", "100%", "50%20", "Anna_B", "ANNA__B",
			"%EF%BB%BFanna", "a$BC", "$2a$10$AB", "K--0", "customer-0", "a[]",
		}},
		{"[object Promise]", []string{"[object%20Promise]", "%5Bobject%20Promise%5D",
			"customer-%255Bobject%2520Promise%255D"}},
		{"[object+Promise]", []string{"[object+Promise]"}},
		{"{{email}}", []string{"%7B%7Bemail%7D%7D"}},
		{"Promise { <pending> }", []string{"Promise { <pending> }", "user-Promise { <pending> }"}},
		{"Array", []string{"Array", "customer-Array", "user:Array"}},
		{"() =>", []string{"() => 'customer-7'", "async () => id"}},
		{"user =>", []string{"user => user.id"}},
		{"function (", []string{"function () { return id }"}},
		{"function getId(", []string{"function getId() { return 'customer-7' }"}},
		{"[Function: getId]", []string{"[Function: getId]", "customer-[Function: getId]"}},
		{"[AsyncFunction: id]", []string{"[AsyncFunction: id]"}},
		{"<function id at 0x7f1c>", []string{"<function id at 0x7f1c>"}},
		{"##EMAIL##", []string{"##EMAIL##"}},
		{"{$email}", []string{"{$email}"}},
		{"{{ email }}", []string{"{{ email }}"}},
		{"${email}", []string{"${email}"}},
		{"{!Contact.Email}", []string{"{!Contact.Email}"}},
		{"[% email %]", []string{"[% email %]"}},
		{"%recipient.email%", []string{"%recipient.email%"}},
		{"customer-", []string{"customer-", " customer- "}},
		{"user:", []string{"user:"}},
		{"mailto:", []string{"mailto:"}},
		{"User_", []string{"User_"}},
		{"d41d8cd98f00b204e9800998ecf8427e", []string{"d41d8cd98f00b204e9800998ecf8427e"}},
		{"DA39A3EE5E6B4B0D3255BFEF95601890AFD80709", []string{
			"DA39A3EE5E6B4B0D3255BFEF95601890AFD80709"}},
		{"e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855", []string{
			"e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"}},
		{"", []string{ // unusual but valid ids
			"5d41402abc4b2a76b9719d911017c592", "D41D8CD98F00B204E9800998ECF8427F",
			"urn:uuid:f81d4fae-7dec-11d0-a765-00a0c91e6bf6", "urn:customer:7", "Zm9vYmFyCg==",
			"x9Q-user-", "a-_b-", "Murray", "customer-Murray", "array", "jennifer-Array", "anna_",
			"#!$%&'*+-/=?^_`{}|~@example.org", "user%example.com@example.org", "a=b@example.com",
			"cn=Anna,ou=people,dc=example", "auth0|5f7c8ec7c33c6c004bbafe82", "Anna (Berlin)",
			"+49 (30) 1234", "functional", "function-7", "c#7", "#7", "a>b", "undefinedx@example.com",
			"fred@example.com", "/S/1:2/", "projects/7/users/", "Promise", "Promise Okafor",
		}},
		{"", []string{ // real names that resemble placeholders
			"Null@example.com", "anna.null@example.com", "none@example.com", "jennifer-null",
			"jennifer.null", "Jennifer Null", "a_none", "joan nil", "Nan Smith", "rachel.true",
			"0@example.com", "anonymous@example.com",
		}},
		{"", []string{ // words that merely end in a placeholder
			"brennan", "brennan@keenan", "Vanil", "customernone", "nonnull", "predefined",
			"xundefined", "Jürgennan", "construe", "unanonymous",
			"plan/a", `CORP\N`, "charity", "user-infinity",
		}},
	} {
		for _, id := range tt.ids {
			if got := Placeholder(id); got != tt.want {
				t.Errorf("Placeholder(%q) = %q, want %q", id, got, tt.want)
			}
		}
	}
}

const zeros = "00000000-0000-0000-0000-000000000000"

func TestAddressesIn(t *testing.T) {
	for id, want := range map[string][]string{
		"Bo Li <bo@example.com>":            {"bo@example.com"},
		"bo@example.com <Bo@Example.com>":   {"bo@example.com"},
		"<bo@example.com>":                  {"bo@example.com"},
		`"Li, Bo" <bo+shop@example.com>`:    {"bo+shop@example.com"},
		`"bo@example.com"`:                  {"bo@example.com"},
		"mailto:bo@example.com":             {"bo@example.com"},
		"MAILTO:Bo@Example.com?subject=Hi":  {"bo@example.com"},
		"bo%40example.com":                  {"bo@example.com"},
		"Bo%20Li%20%3Cbo%40example.com%3E":  {"bo@example.com"},
		"bo%40example.com%":                 {"bo@example.com%"},
		"okta%7Cbo%40example.com":           {"okta|bo@example.com"},
		"bo@example.com (Bo Li)":            {"bo@example.com"},
		"Bo Li bo@example.com":              {"bo@example.com"},
		"jürgen <jürgen@müller.de>":         {"jürgen@müller.de"},
		"bo@example.com, anna@example.com":  {"bo@example.com", "anna@example.com"},
		"bo@example.com;anna@example.com":   {"bo@example.com", "anna@example.com"},
		"'bo@example.com'":                  {"bo@example.com"},
		"'o'bo@example.com'":                {"o'bo@example.com"},
		"'Bo@example.com' <bo@example.com>": {"bo@example.com"},
		"\ufeffbo@example.com":              {"bo@example.com"},
		"\u200b Bo@example.com\u200d\n":     {"bo@example.com"},
		"bo%2540example.com":                {"bo@example.com"},
		"bo%252540example.com":              {"bo@example.com"},
		"smtp:bo@example.com":               {"bo@example.com"},
		"SMTP:Bo@example.com":               {"bo@example.com"},
		"email:bo@example.com":              {"bo@example.com"},
		"bo@example.com?subject=x":          {"bo@example.com"},
		"bo@example.com.":                   {"bo@example.com"},
		"Bo@example.com. ":                  {"bo@example.com"},
		"bo&#64;example.com":                {"bo@example.com"},
		"bo&#x40;example.com":               {"bo@example.com"},
		"'bo@example.com":                   nil,
		"bo?x@example.com":                  nil,
		"bo.":                               nil,
		"50%25 off":                         nil,
		"Li & Bo":                           nil,
		"bo@example.com":                    nil,
		" Bo@Example.com\n":                 nil,
		"o'brien+x=y@example.com":           nil,
		"okta|bo@example.com":               nil,
		"user:bo@example.com":               nil,
		"@bo@mastodon.example":              nil,
		"bo%40relay@example.com":            nil,
		"Bo @ Example.com":                  nil,
		"50% off":                           nil,
		"K-00ABC":                           nil,
		"":                                  nil,
	} {
		if got := AddressesIn(id, false); !slices.Equal(got, want) {
			t.Errorf("AddressesIn(%q) = %q, want %q", id, got, want)
		}
	}
}

// TestAddressesAreNotPlaceholders checks that an address with a real top-level domain is never
// rejected as a placeholder.
func TestAddressesAreNotPlaceholders(t *testing.T) {
	part := rapid.OneOf(
		rapid.SampledFrom([]string{"null", "None", "nil", "NaN", "undefined", "user", "customer"}),
		rapid.StringMatching(`[A-Za-zäöü0-9]{1,8}`),
	)
	first := part.Filter(func(s string) bool { return s != "undefined" })
	top := rapid.SampledFrom([]string{"de", "com", "org", "net", "online", "il", "ne", "nl"})
	testrapid.Check(t, func(t *rapid.T) {
		name := append([]string{first.Draw(t, "first")}, rapid.SliceOfN(part, 0, 2).Draw(t, "name")...)
		host := append(rapid.SliceOfN(part, 1, 2).Draw(t, "host"), top.Draw(t, "top"))
		dot := rapid.SampledFrom([]string{".", "-", "_", "+"}).Draw(t, "dot")
		address := strings.Join(name, dot) + "@" + strings.Join(host, ".")
		if got := Placeholder(address); got != "" {
			t.Errorf("Placeholder(%q) = %q, want none", address, got)
		}
	})
}

func TestCheckable(t *testing.T) {
	for id, want := range map[string]string{
		"K-00ABC": "", "Anna@X.de": "", "jennifer-null": "", "user-0": "", "user-null": "unset variable",
		"user-[object Promise]": "unset variable", "Bo Li <bo@example.com>": "only the address",
		"bo%40example.com": "only the address", "bo@example.com.": "only the address",
		"Bo@Example.com.": "only the address", "'bo@example.com'": "only the address",
		"okta|bo@example.com": "", "customer-0": "", "10": "", "a[0]": "", "n/a": "unset variable",
		"-0": "unset variable", "{}": "unset variable", "infinity": "unset variable",
		"": "1 to 256 bytes", "a\xff": "1 to 256 bytes",
		strings.Repeat("x", 257): "1 to 256 bytes",
	} {
		form, fault := Checkable(id, false)
		normal, _ := Normalize(id, false)
		if (fault == "") != (want == "") || !strings.Contains(fault, want) ||
			fault == "" && form != normal || fault != "" && form != "" {
			t.Errorf("Checkable(%q) = %q, %q, want an error containing %q (none if empty)",
				id, form, fault, want)
		}
	}
	for _, id := range []string{
		"anna@example.de", "K-0000", "jürgen@müller.de", "anna+shop@example.de",
		"5d41402abc4b2a76b9719d911017c592", "D41D8CD98F00B204E9800998ECF8427F",
	} {
		if n := testing.AllocsPerRun(100, func() { Checkable(id, false) }); n != 0 {
			t.Errorf("Checkable(%q) made %v allocations, want 0", id, n)
		}
	}
}

// FuzzPlaceholder checks that the reported placeholder is a substring of the id, and that case and
// surrounding whitespace don't matter.
func FuzzPlaceholder(f *testing.F) {
	for _, seed := range []string{
		"customer-undefined", "%!s(<nil>)", "a@null", zeros, "ü (None) ", "user:0", "a-1",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, id string) {
		got := Placeholder(id)
		if escaped.MatchString(id) { // Placeholder returns the unescaped form
			return
		}
		if !strings.Contains(strings.ToLower(id), strings.ToLower(got)) {
			t.Fatalf("Placeholder(%q) = %q, want a substring of the id", id, got)
		}
		if template.MatchString(id) || template.MatchString(upper(id)) { // templates are case-sensitive
			return
		}
		for _, other := range []string{id + " ", " " + id, upper(id)} {
			if again := Placeholder(other); !strings.EqualFold(again, got) {
				t.Errorf("Placeholder(%q) = %q, Placeholder(%q) = %q, want them equal "+
					"ignoring case", id, got, other, again)
			}
		}
	})
}

// upper converts the ASCII letters in text to uppercase.
func upper(text string) string {
	return strings.Map(func(r rune) rune {
		if 'a' <= r && r <= 'z' {
			return r - ' '
		}
		return r
	}, text)
}

func BenchmarkCheckable(b *testing.B) {
	for _, format := range testads.IDFormats {
		ids := format.IDs(1024)
		b.Run(format.Name, func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				Checkable(ids[i%len(ids)], false)
			}
		})
	}
}
