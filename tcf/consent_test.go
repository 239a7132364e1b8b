package tcf

import (
	"bufio"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// content holds the decoded fields of a TC string. A bit field with no bits set is an empty list.
type content struct {
	Updated     time.Time  `json:"updated"`
	Created     *time.Time `json:"created"` // nil if equal to Updated
	CMP         [3]int     `json:"cmp"`
	Language    string     `json:"lang"`
	List        int        `json:"gvl"`
	Policy      int        `json:"policy"`
	Service     int        `json:"service"`
	Features    []int      `json:"features"`
	Consent     []int      `json:"consent"`
	Interest    []int      `json:"interest"`
	P1          int        `json:"p1treatment"`
	Country     string     `json:"cc"`
	Vendors     []int      `json:"vendors"`
	VendorsLI   []int      `json:"vendorsLI"`
	Disclosed   []int      `json:"disclosed"`
	Restricted  [][3]any   `json:"restrictions"`
	Publisher   *publisher `json:"publisher"`
	AllowedUsed []int      `json:"allowed(old)"` // ignored by the parser
}

type publisher struct {
	Consent        []int `json:"consent"`
	Interest       []int `json:"interest"`
	Custom         int   `json:"custom"`
	CustomConsent  []int `json:"customConsent"`
	CustomInterest []int `json:"customInterest"`
}

type vector struct {
	Name   string  `json:"name"`
	String string  `json:"string"`
	Want   content `json:"want"`
}

func vectors(tb testing.TB) (all []vector) {
	tb.Helper()
	file, err := os.Open("testdata/strings.ndjson")
	if err != nil {
		tb.Fatal(err)
	}
	defer file.Close()
	for lines := bufio.NewScanner(file); lines.Scan(); {
		var v vector
		if err := json.Unmarshal(lines.Bytes(), &v); err != nil {
			tb.Fatal(err)
		}
		all = append(all, v)
	}
	return all
}

func vectorNamed(tb testing.TB, name string) string {
	tb.Helper()
	for _, v := range vectors(tb) {
		if v.Name == name {
			return v.String
		}
	}
	tb.Fatalf("test vector %s not found", name)
	return ""
}

// listed returns the integers from -1 to last for which has returns true.
func listed(last int, has func(int) bool) (all []int) {
	for i := -1; i <= last; i++ {
		if has(i) {
			all = append(all, i)
		}
	}
	return all
}

func number(b bool) int {
	if b {
		return 1
	}
	return 0
}

func contentOf(c *Consent) content {
	got := content{
		Updated: c.Updated(), Language: c.letters(languageAt), List: c.ListVersion(),
		Policy: c.policyVersion(), Service: number(c.isServiceSpecific()),
		Features: listed(13, c.Feature), Consent: listed(25, c.PurposeConsent),
		Interest: listed(25, c.PurposeInterest), P1: number(c.OneTreatment()),
		Country: c.letters(countryAt), Vendors: listed(2100, c.VendorConsent),
		VendorsLI: listed(2100, c.VendorInterest), Disclosed: listed(2100, c.isDisclosed),
	}
	got.CMP[0], got.CMP[1], got.CMP[2] = c.CMP()
	if made := c.Created(); !made.Equal(got.Updated) {
		got.Created = &made
	}
	if c.HasPublisher() {
		got.Publisher = &publisher{
			listed(25, c.PublisherConsent), listed(25, c.PublisherInterest), c.CustomPurposes(),
			listed(64, c.CustomConsent), listed(64, c.CustomInterest),
		}
	}
	return got
}

func TestStrings(t *testing.T) {
	all := vectors(t)
	if len(all) != 17 {
		t.Fatalf("got %d test vectors, want 17", len(all))
	}
	for _, v := range all {
		t.Run(v.Name, func(t *testing.T) {
			c, err := Parse(v.String)
			if err != nil {
				t.Fatal(err)
			}
			want := v.Want
			want.Restricted, want.AllowedUsed = nil, nil
			if c.HasPublisher() && want.Publisher == nil {
				want.Publisher = &publisher{}
			}
			if diff := cmp.Diff(want, contentOf(&c)); diff != "" {
				t.Errorf("Parse() mismatch (-want +got):\n%s", diff)
			}
			checkRestrictions(t, &c, v.Want.Restricted)
		})
	}
}

// checkRestrictions checks the publisher restrictions for every purpose and vendor.
func checkRestrictions(t *testing.T, c *Consent, want [][3]any) {
	t.Helper()
	wanted := map[[2]int]Restriction{}
	for _, one := range want {
		purpose, kind := int(one[0].(float64)), Restriction(1)<<int(one[1].(float64))
		if one[2] == "1-40" {
			for id := 1; id <= 40; id++ {
				wanted[[2]int{purpose, id}] |= kind
			}
			continue
		}
		for _, id := range one[2].([]any) {
			wanted[[2]int{purpose, int(id.(float64))}] |= kind
		}
	}
	for purpose := 0; purpose <= 12; purpose++ {
		for vendor := range 800 {
			if got := c.Restriction(purpose, vendor); got != wanted[[2]int{purpose, vendor}] {
				t.Errorf("Restriction(%d, %d) = %b, want %b",
					purpose, vendor, got, wanted[[2]int{purpose, vendor}])
			}
		}
	}
}

func TestParseRefuses(t *testing.T) {
	n1 := vectorNamed(t, "N1")
	core, rest, _ := strings.Cut(n1, ".")
	disclosed, publisher, _ := strings.Cut(rest, ".")
	for name, tt := range map[string]struct {
		text string
		want error
	}{
		"nothing":                      {"", errEmpty},
		"a letter":                     {"z", errVersion},
		"a GPP string":                 {"DBABMA~" + n1, errVersion},
		"version 1":                    {"BOEFEAyOEFEAyAHABDENAI4AAAB9vABAASA", errVersion},
		"cut in the fixed part":        {core[:30], ErrTruncated},
		"cut in the second set":        {"COvcSpYOvcSpYC9AAAENAPCAAAAAAAAAAAAAAFAAAAA", ErrTruncated},
		"cut in the ranges":            {"COvcSpYOvcSpYC9AAAENAPCAAAAAAAAAAAAAAFQBgAAgABAACAAEAAQAAgAA", ErrTruncated},
		"plain base64":                 {strings.ReplaceAll(core, "-", "+") + "+", errCharacter},
		"a space":                      {core + " ", errCharacter},
		"the vendors twice":            {n1 + "." + disclosed, errSegment},
		"the publisher twice":          {n1 + "." + publisher, errSegment},
		"an empty segment":             {n1 + ".", errSegment},
		"two cores":                    {core + "." + core, errSegment},
		"a cut segment":                {core + "." + disclosed[:6], ErrTruncated},
		"a cut list of custom answers": {core + ".cYAACCAAAd", ErrTruncated},
		"too long":                     {n1 + strings.Repeat("A", maxBytes), errTooLong},
	} {
		t.Run(name, func(t *testing.T) {
			c, err := Parse(tt.text)
			if !errors.Is(err, tt.want) {
				t.Errorf("Parse() error = %v, want %v", err, tt.want)
			}
			if diff := cmp.Diff(content{
				Updated: time.UnixMilli(0).UTC(), Language: "AA", Country: "AA",
			}, contentOf(&c)); diff != "" {
				t.Errorf("Parse() returned a nonzero Consent on error (-want +got):\n%s", diff)
			}
		})
	}
}

// TestSegmentsInAnyOrder parses a string with reordered segments, base64 padding and an obsolete
// segment.
func TestSegmentsInAnyOrder(t *testing.T) {
	parts := strings.Split(vectorNamed(t, "N6"), ".")
	want, err := Parse(strings.Join(parts, "."))
	if err != nil {
		t.Fatal(err)
	}
	got, err := Parse(parts[0] + "==." + parts[2] + ".QAagAQAgAIAwgA." + parts[1] + "=")
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(contentOf(&want), contentOf(&got)); diff != "" {
		t.Errorf("Parse(reordered segments) mismatch (-want +got):\n%s", diff)
	}
}

// TestHugeRangesAreQuick parses a short string whose ranges list every vendor over a thousand
// times.
func TestHugeRangesAreQuick(t *testing.T) {
	var bits strings.Builder
	add := func(value, n int) {
		for i := n - 1; i >= 0; i-- {
			bits.WriteByte('0' + byte(value>>i&1))
		}
	}
	add(2, 6)
	for range (vendorConsentsAt - 6) / 3 {
		add(0, 3)
	}
	const ranges = 1400
	add(1<<16-1, 16)
	add(1, 1)
	add(ranges, 12)
	for range ranges {
		add(1, 1)
		add(1, 16)
		add(1<<16-1, 16)
	}
	add(0, 16+1+12)
	c, err := Parse(encode(bits.String()))
	if err != nil {
		t.Fatal(err)
	}
	if !c.VendorConsent(1) || !c.VendorConsent(1<<16-1) || c.VendorConsent(0) ||
		c.VendorInterest(1) {
		t.Error("vendor ranges decoded incorrectly, want consent for 1-65535 and no legitimate " +
			"interest")
	}
}

// encode converts a string of binary digits to a base64url segment.
func encode(bits string) string {
	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
	bits += strings.Repeat("0", (6-len(bits)%6)%6)
	var text strings.Builder
	for i := 0; i < len(bits); i += 6 {
		value := 0
		for _, bit := range bits[i : i+6] {
			value = value<<1 | int(bit-'0')
		}
		text.WriteByte(alphabet[value])
	}
	return text.String()
}

func TestParsingAllocatesNothing(t *testing.T) {
	text, vendor := vectorNamed(t, "N5"), googleAds
	gpp := "DBACMMA~" + text + "~CVQVAAAAAACA.YA"
	if n := testing.AllocsPerRun(100, func() {
		c, err := Parse(text)
		if err != nil || !c.VendorBasis(&vendor, 1).Allows() || c.Valid(june2026) != nil {
			t.Fatal(err)
		}
		g, err := ParseGPP(gpp)
		if err != nil {
			t.Fatal(err)
		}
		if o, _, err := g.OptOuts(SectionUS); err != nil || !o.Sale {
			t.Fatalf("OptOuts(SectionUS) = %+v, %v, want Sale = true", o, err)
		}
	}); n != 0 {
		t.Errorf("got %v allocations while parsing, want 0", n)
	}
}

func FuzzParse(f *testing.F) {
	for _, v := range vectors(f) {
		f.Add(v.String)
		f.Add("DBABMA~" + v.String)
	}
	f.Add("DBACNY~CPXxRfAPXxRfAAfKABENB-CgAAAAAAAAAAYgAAAAAAAA~1YNN")
	f.Add("DBABrGA~BVVVkkkkkpFY.YA~BVWSSSVY.YA~BVWSSVY~BVWSSVg.YA~BVVkklWA~BVWSSZFg.YA")
	f.Add("DBABEYA~YBABY.AhVQ.YA")
	f.Add("DBABkZg~YBAA.AhWg~ZBABY.AhVQ.kkk~aBAA.AhVQ~BVVV.kkk")
	f.Fuzz(func(t *testing.T, text string) {
		if c, err := Parse(text); err == nil {
			ask(&c)
		}
		g, err := ParseGPP(text)
		if err != nil {
			return
		}
		if c, _, err := g.EU(); err == nil {
			ask(&c)
		}
		if c, _, err := g.Canada(); err == nil {
			c.Express(24)
			c.Implied(24)
			c.Allows(755, 3)
		}
		for id := range lastStateSection + 2 {
			if o, found, err := g.OptOuts(id); err != nil && found && o.GPC {
				t.Errorf("OptOuts(%d) returned GPC = true with error %v, want GPC = false on error",
					id, err)
			}
		}
	})
}

// ask calls every accessor that reads at an offset derived from the input string.
func ask(c *Consent) {
	for _, id := range []int{-1, 0, 1, 24, 755, 1 << 16} {
		vendor := Vendor{ID: id, Consent: PurposesOf(1, 2), Interest: PurposesOf(7), Flexible: 1 << 2}
		c.VendorBasis(&vendor, 1)
		c.VendorBasis(&vendor, 2)
		c.VendorBasis(&vendor, 7)
		c.PublisherBasis(id)
		c.CustomConsent(id)
		c.CustomInterest(id)
		c.VendorInterest(id)
	}
}

// The methods below read fields that no decision needs, so that tests can compare whole strings.

// letters returns the two-letter language or country code at a bit offset.
func (c *Consent) letters(at int) string {
	first, second := c.number(at, letterBits), c.number(at+letterBits, letterBits)
	return string([]byte{byte('A' + first), byte('A' + second)})
}

// VendorInterest reports whether a vendor's legitimate interest was disclosed, and the person
// didn't object.
func (c *Consent) VendorInterest(id int) bool { return c.vendorInterests.has(id) }

// CustomConsent reports whether the person agreed to a purpose that the publisher defined.
func (c *Consent) CustomConsent(id int) bool {
	return c.publisher.listed(customPurposesAt+purposeBits, c.customPurposes, id)
}

// CustomInterest is like PublisherInterest, but for a publisher-defined purpose.
func (c *Consent) CustomInterest(id int) bool {
	return c.publisher.listed(customPurposesAt+purposeBits+c.customPurposes, c.customPurposes, id)
}

// EU parses the EU section, which is a TC string. found is false if the section is absent.
func (g *GPP) EU() (c Consent, found bool, err error) {
	text, found := g.Section(SectionEU)
	if !found {
		return c, false, nil
	}
	c, err = Parse(text)
	return c, true, err
}

// Canada returns the section for Canada, and whether there is one.
func (g *GPP) Canada() (c Canada, found bool, err error) {
	text, found := g.Section(SectionCanada)
	if !found {
		return c, false, nil
	}
	c, err = ParseCanada(text)
	return c, true, err
}
