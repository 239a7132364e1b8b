package lists

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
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
			equal(t, cell, findAddresses(cell), tt.want)
		}
	}
}

// TestRemarkBesideAddress checks that text next to an address is read as a remark. A clear opt-out
// applies, and unrecognized text holds the row for review.
func TestRemarkBesideAddress(t *testing.T) {
	for want, cells := range map[string][]string{
		"confirmed": {"%", " % ", "Anna Vogt <%>", "\"Vogt, Anna\" <%>", "mailto:%", "% (private)",
			"'%'", "E-Mail: %", "%.", "%;"},
		"UNKNOWN_STATUS": {"% - in Ruhe lassen", "ALT: %", "ALT:%", "old: %",
			"my old e-mail: %", "#%", "-%", "~~%~~", "% xx", "(%)", "% ?"},
		"no": {"% (abgemeldet)", "abgemeldet: %", "% unsubscribed"},
	} {
		for _, cell := range cells {
			cell = strings.Replace(cell, "%", "anna@x.example", 1)
			row := readList(t, exportOptions, delimited([][]string{
				{"E-Mail", "Newsletter seit", "Bestätigt am"}, {cell, "2024-01-02", "2024-01-03"},
			}, ";", "\n"))[0]
			equal(t, cell, outcome(row)+" "+strings.TrimSpace(row.Subject), want+" anna@x.example")
		}
	}
}

// TestRandomAddresses checks that findAddresses returns exactly the addresses embedded in random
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
		equal(t, cell, findAddresses(cell), want)
	})
}

func TestPlainAddressAllocs(t *testing.T) {
	n := testing.AllocsPerRun(100, func() { findAddresses("anna.vogt+news@mail.example.com") })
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
		for _, address := range findAddresses(cell) {
			if again := findAddresses(address); !slices.Equal(again, []string{address}) ||
				!isAddress(address) {
				t.Fatalf("cell %q: findAddresses(%q) = %q, want the same valid address",
					cell, address, again)
			}
			if !strings.Contains(strings.Map(cleanRune, cell), address) {
				t.Fatalf("findAddresses(%q) returned %q, want a substring of the cell",
					cell, address)
			}
		}
	})
}
