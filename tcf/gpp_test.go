package tcf

import (
	"errors"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
)

// TestHeaders checks the section ids decoded from GPP headers.
func TestHeaders(t *testing.T) {
	for header, want := range map[string][]int{
		"DBAA": nil, "DBABM": {2}, "DBABMA": {2}, "DBACNY": {2, 6}, "DBACNYA": {2, 6},
		"DBABjw": {5, 6}, "DBABrw": {7, 8}, "DBABTA": {6}, "DBABLA": {7}, "DBACMMA": {2, 7},
		"DBACOPA": {2, 7, 8}, "DBABrGA": {7, 8, 9, 10, 11, 12}, "DBABBgA": {8},
	} {
		text := header + strings.Repeat("~x", len(want))
		g, err := ParseGPP(text)
		if err != nil {
			t.Errorf("ParseGPP(%q): %v", text, err)
			continue
		}
		for id := range 40 {
			part, found := g.Section(Section(id))
			listed := false
			for _, one := range want {
				listed = listed || one == id
			}
			if found != listed || found != (part == "x") {
				t.Errorf("header %s: Section(%d) = %q, %t, want found = %t",
					header, id, part, found, listed)
			}
		}
		for name, wrong := range map[string]string{
			"one more": text + "~x", "one less": strings.TrimSuffix(text, "~x"),
		} {
			if wrong == text {
				continue
			}
			if _, err := ParseGPP(wrong); !errors.Is(err, errHeader) {
				t.Errorf("ParseGPP(%s with %s section) = %v, want errHeader", header, name, err)
			}
		}
	}
}

func TestParseGPPRefuses(t *testing.T) {
	for text, want := range map[string]error{
		"": errEmpty, "DBGBM~x": ErrTruncated, "CBABMA~x": errGPPVersion, "DCABMA~x": errGPPVersion,
		"D": errGPPVersion, "DB": ErrTruncated, "DB+B~x": errCharacter,
		"DBA" + strings.Repeat("A", maxBytes): errTooLong,
	} {
		if _, err := ParseGPP(text); !errors.Is(err, want) {
			t.Errorf("ParseGPP(%.20q) = %v, want %v", text, err, want)
		}
	}
}

func TestEUSection(t *testing.T) {
	want := vectorNamed(t, "N1")
	g, err := ParseGPP("DBACMMA~" + want + "~CVQVAAAAAACA.YA")
	if err != nil {
		t.Fatal(err)
	}
	c, found, err := g.EU()
	if err != nil || !found || !c.VendorConsent(755) {
		t.Errorf("EU() = found %t, error %v, want a section with consent for vendor 755",
			found, err)
	}
	o, found, err := g.OptOuts(SectionUS)
	if err != nil || !found || !o.Sale || !o.Sharing || !o.TargetedAds || !o.GPC {
		t.Errorf("OptOuts(SectionUS) = %+v, %t, %v, want Sale, Sharing, TargetedAds and GPC set",
			o, found, err)
	}
}

// TestStates parses a section with all opt-outs set for each US state.
func TestStates(t *testing.T) {
	for id, text := range map[Section]string{
		7: "BVVVkkkkkpFY.YA", 8: "BVWSSSVY.YA", 9: "BVWSSVY", 10: "BVWSSVg.YA", 11: "BVVkklWA",
		12: "BVWSSZFg.YA", 13: "BVWSSZlY", 14: "BVWSSZFY.YA", 15: "BVWSSRpFYA.YA",
		16: "BVWSSVWA.YA", 17: "BVWSSSSVYA.YA", 18: "BVVkklWA.YA", 19: "BVWSSVWA.YA",
		20: "BVWSSZFY.YA", 21: "BVWSSRklWA.YA", 22: "BVWSSVWA.YA", 23: "BVWSSVWA.YA",
		24: "BVVU.YA", 25: "BVVV.kkk", 26: "BVVV.kkk", 27: "BVVV.kkk",
	} {
		o, err := ParseOptOuts(id, text)
		if err != nil {
			t.Errorf("ParseOptOuts(%d, %q): %v", id, text, err)
		}
		want := OptOuts{
			Sale: true, Sharing: id == 7 || id == 8, TargetedAds: id != 8,
			SensitiveData: id != 24, GPC: strings.HasSuffix(text, ".YA"),
			Doubtful: true, // a known child, or no consent to secondary uses
		}
		if o != want || !o.Any() {
			t.Errorf("ParseOptOuts(section %d) = %+v, want %+v", id, o, want)
		}
		core, _, _ := strings.Cut(text, ".")
		bits := len(core) * charBits
		if rest := bits - charBits - fieldBits*len(layoutOf(id, bits)); rest < 0 || rest >= 12 {
			t.Errorf("section %d has %d padding bits, want 0 to 11", id, rest)
		}
		if _, err := ParseOptOuts(id, core[:len(core)-3]); err == nil {
			t.Errorf("ParseOptOuts(truncated section %d) succeeded, want an error", id)
		}
	}
}

func TestOptOutsOf(t *testing.T) {
	for _, tt := range []struct {
		name string
		id   Section
		text string
		want OptOuts
		err  error
	}{
		{"the older national layout, not opted out", 7, "BVQqAAAACg", OptOuts{}, nil},
		{"nothing applies", 9, "BAAAAAA", OptOuts{}, nil},
		{"GPC alone", 10, "BAAAAAA.YA", OptOuts{GPC: true}, nil},
		{"GPC off", 10, "BAAAAAA.QA", OptOuts{}, nil},
		{"another part", 10, "BAAAAAA.gA", OptOuts{}, errSegment},
		{"an unknown state", 28, "BVWSSVY", OptOuts{}, errSection},
		{"nothing in Maryland", 24, "BRWg.QA", OptOuts{}, nil},
		{"nothing in Indiana", 25, "BRWg.AAA", OptOuts{}, nil},
		{"another agreement in Maryland", 24, "CRWg.QA", OptOuts{}, nil},
		{"no agreement in Kentucky", 26, "AhWg", OptOuts{}, nil},
		{"an opt-out behind a header in Indiana", 25, "ZBAA.AgBA", OptOuts{Sale: true}, nil},
		{"GPC behind a header in Maryland", 24, "YBABY.AhWg.YA", OptOuts{GPC: true}, nil},
		{"another state's header", 25, "YBAA.AhWg", OptOuts{}, errSection},
		{"a later version in the header", 24, "YCAA.AhWg", OptOuts{}, errSection},
		{"an unknown subsection in the header", 25, "ZBABM.AhWg.AAA", OptOuts{}, errSegment},
		{"a listed subsection is missing", 24, "YBABY.AhWg", OptOuts{}, ErrTruncated},
		{"a cut header", 24, "YBAB.AhWg.QA", OptOuts{}, ErrTruncated},
		{"only a header", 24, "YBAA", OptOuts{}, ErrTruncated},
		{"two headers", 24, "YBAA.YBAA.AhWg", OptOuts{}, errSection},
		{"a service provider in Kentucky", 26, "BZWg.AAA", OptOuts{Doubtful: true}, nil},
		{"sensitive data in Rhode Island", 27, "BRWg.AAE", OptOuts{SensitiveData: true}, nil},
		{"a cut part in Rhode Island", 27, "BRWg.AA", OptOuts{}, ErrTruncated},
		{"all sensitive data", 7, "CVVqVVVVVQBA.QA", OptOuts{SensitiveData: true}, nil},
		{"sensitive data in California", 8, "BVpVVUBA.QA", OptOuts{SensitiveData: true}, nil},
		{"unrelated uses in Texas", 16, "BVoAABQA.QA", OptOuts{Doubtful: true}, nil},
		{"unrelated uses in California", 8, "BVoAAAFA.QA", OptOuts{Doubtful: true}, nil},
		{"no opt-out of sharing, which nobody was told of", 7, "CFQqAAAAAABA.QA",
			OptOuts{Doubtful: true}, nil},
		{"a later version", 8, "CVWSSSVY.YA", OptOuts{}, errSection},
		{"a later national version", 7, "DVQVAAAAAACA.YA", OptOuts{}, errSection},
		{"told and opted out", 6, "1YYN", OptOuts{Sale: true}, nil},
		{"told", 6, "1YNN", OptOuts{}, nil},
		{"doesn't apply", 6, "1---", OptOuts{}, nil},
		{"no string", 6, "2YYN", OptOuts{}, errSection},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var o OptOuts
			var err error
			if tt.id == SectionUSPrivacy {
				o, err = ParseUSPrivacy(tt.text)
			} else {
				o, err = ParseOptOuts(tt.id, tt.text)
			}
			if o != tt.want || !errors.Is(err, tt.err) {
				t.Errorf("opt-outs parsed from %q = %+v, %v, want %+v, %v",
					tt.text, o, err, tt.want, tt.err)
			}
		})
	}
}

// TestSectionHeaderChangesNoOptOut parses random sections with and without their header.
func TestSectionHeaderChangesNoOptOut(t *testing.T) {
	headers := map[Section]string{24: "YB", 25: "ZB", 26: "aB", 27: "bB"}
	testrapid.Check(t, func(t *rapid.T) {
		id := Section(rapid.IntRange(24, 27).Draw(t, "section"))
		core := rapid.StringMatching(`[\w-][Q-Za-z][\w-]{2}`).Draw(t, "core")
		subsection := rapid.StringMatching(`(\.[\w-]{1,3})?`).Draw(t, "subsection")
		listed := "AA"
		if subsection != "" {
			listed = "ABY"
		}
		padding := rapid.SampledFrom([]string{"", "A", "AAA", "="}).Draw(t, "padding")

		want, wantErr := ParseOptOuts(id, core+subsection)
		text := headers[id] + listed + padding + "." + core + subsection
		if got, err := ParseOptOuts(id, text); got != want || !errors.Is(err, wantErr) {
			t.Fatalf("ParseOptOuts(%d, %q) = %+v, %v, want %+v, %v",
				id, text, got, err, want, wantErr)
		}
	})
}

// TestCanada parses a Canadian section whose purposes cycle through express consent, implied
// consent and objection.
func TestCanada(t *testing.T) {
	const head = "000001"
	express, implied := strings.Repeat("100", 8), strings.Repeat("010", 8)
	core := encode(head + strings.Repeat("0", expressAt-charBits) + express + implied +
		strings.Repeat("0", 2*(idBits+1)+countBits))
	g, err := ParseGPP("DBABjw~" + core + ".YAAA~1YNN")
	if err != nil {
		t.Fatal(err)
	}
	c, found, err := g.Canada()
	if err != nil || !found {
		t.Fatalf("Canada() = found %t, error %v, want true, nil", found, err)
	}
	for purpose := range 26 {
		in := purpose >= 1 && purpose <= 24
		if c.Express(purpose) != (in && purpose%3 == 1) || c.Implied(purpose) !=
			(in && purpose%3 == 2) {
			t.Errorf("purpose %d: Express() = %t, Implied() = %t, want %t, %t",
				purpose, c.Express(purpose), c.Implied(purpose), in && purpose%3 == 1,
				in && purpose%3 == 2)
		}
	}
	for text, want := range map[string]error{
		core[:20]: ErrTruncated, "C" + core[1:]: errSection, "B+": errCharacter,
	} {
		if g, err = ParseGPP("DBABjw~" + text + "~1YNN"); err != nil {
			t.Fatal(err)
		}
		if _, _, err := g.Canada(); !errors.Is(err, want) {
			t.Errorf("Canada() on section %.5q = %v, want %v", text, err, want)
		}
	}
}
