package idcell

import (
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// TestAddresses covers the cases that TestRandomAddresses doesn't generate.
func TestAddresses(t *testing.T) {
	const anna, bela = "anna.vogt@example.com", "bela@example.org"
	tests := []struct {
		want  []string
		cells []string
	}{
		{[]string{anna}, []string{
			"\u00a0" + anna + "\t", "<" + anna + ">", "MAILTO:" + anna + "?subject=Hello%20you",
			"<mailto:" + anna + ">",
			"smtp:" + anna, "E-Mail: " + anna, "E-Mail:" + anna,
			anna + ";", anna + ",", anna + " (private)", "[" + anna + "]", "'" + anna, "’" + anna,
			"\"" + anna + "\"", "„" + anna + "“", "«" + anna + "»", "=\"" + anna + "\"",
			"\ufeff" + anna, "anna.\u00advogt@exam\u200bple.com",
			"\u202a" + anna + "\u202c", anna + " <" + anna + ">", "'" + anna + "' <" + anna + ">",
			"Anna @ Vogt " + anna, "@anna " + anna, anna + "\n",
		}},
		{[]string{anna, bela}, []string{
			anna + "/" + bela, anna + "\r\n" + bela, anna + "|" + bela, anna + " & " + bela,
			anna + "&" + bela, "mailto:" + anna + ",mailto:" + bela, anna + " und " + bela,
		}},
		{[]string{"Anna@Example.com"},
			[]string{"Anna@Example.com", "Anna@Example.com, anna@example.com"}},
		{[]string{"o'neil+news_1@mail-2.example.co.uk"},
			[]string{"o'neil+news_1@mail-2.example.co.uk"}},
		{[]string{"a/b=c@example.com"}, []string{"a/b=c@example.com"}},
		{[]string{"jörn@bücher.example"}, []string{"Jörn <jörn@bücher.example>"}},
		{[]string{"info@xn--bcher-kva.example"}, []string{"info@xn--bcher-kva.example"}},
		{[]string{"root@localhost"}, []string{"root@localhost"}},
		{nil, []string{
			"", " ", "Anna", "@", "@anna", "anna@", "Anna @ Work", "17", "anna.example.com",
			"anna@@example.com", "anna@b@c", "anna@.com", "anna@x..com",
			"anna@exa$mple.com", "anna@example,org", "anna@example;com", "anna@example .org",
			anna + " bela@x..org", anna + bela, "'", "\u200b",
			"³ukasz@x.pl", "pawe³@x.pl", "£ukasz@x.pl", "\ufffdukasz@x.pl", "anna@x.p\ufffd",
		}},
	}
	for _, tt := range tests {
		for _, cell := range tt.cells {
			equal(t, cell, FindAddresses(cell), tt.want)
		}
	}
}

// TestRandomAddresses checks that FindAddresses returns exactly the addresses embedded in random
// text.
func TestRandomAddresses(t *testing.T) {
	address := rapid.StringMatching(`[a-zA-Z0-9äß_][a-z0-9._+-]{0,8}[a-z0-9]` +
		`@[a-z0-9]{1,8}(-[a-zü]{1,3})?(\.[a-z]{2,4}){1,2}`)
	around := rapid.SampledFrom([]string{"%", " % ", "Name <%>", `"Name, Other" <%>`, "mailto:%",
		"%.", "\u200b%", "'%'", "(%)"})
	testrapid.Check(t, func(t *rapid.T) {
		want := rapid.SliceOfNDistinct(address, 1, 4, strings.ToLower).Draw(t, "addresses")
		var parts []string
		for _, one := range want {
			parts = append(parts, strings.Replace(around.Draw(t, "around"), "%", one, 1))
		}
		cell := strings.Join(parts,
			rapid.SampledFrom([]string{",", "; ", " ", "\n", " / "}).Draw(t, "between"))
		equal(t, cell, FindAddresses(cell), want)
	})
}

func TestPlainAddressAllocs(t *testing.T) {
	n := testing.AllocsPerRun(100, func() { FindAddresses("anna.vogt+news@mail.example.com") })
	if n > 1 {
		t.Errorf("findAddresses() made %v allocations, want at most 1", n)
	}
}

// FuzzAddresses checks that every extracted address occurs in the cell and is valid by itself.
func FuzzAddresses(f *testing.F) {
	for _, seed := range []string{"Anna Vogt <anna@example.com>", "mailto:a@b.c?x", "a@b.c/d@e.f",
		"'a@b.c;", "j\u200b@\u00adx", "a@b@c"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, cell string) {
		for _, address := range FindAddresses(cell) {
			if again := FindAddresses(address); !slices.Equal(again, []string{address}) ||
				!isAddress(address) {
				t.Fatalf("cell %q: findAddresses(%q) = %q, want the same valid address",
					cell, address, again)
			}
			if !strings.Contains(strings.Map(textfile.CleanRune, cell), address) {
				t.Fatalf("findAddresses(%q) returned %q, want a substring of the cell",
					cell, address)
			}
		}
	})
}
