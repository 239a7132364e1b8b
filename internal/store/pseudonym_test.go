package store

import (
	"strings"
	"testing"
)

func testPseudonymizer() Pseudonymizer {
	var key [16]byte
	for i := range key {
		key[i] = byte(i)
	}
	return NewPseudonymizer(key)
}

// TestPseudonymsNeverChange compares pseudonyms with constants. If they changed, a running cluster
// couldn't find its records any more.
func TestPseudonymsNeverChange(t *testing.T) {
	t.Parallel()
	p := testPseudonymizer()
	want := Key{0x294d631e4e2a8f54, 0x1bbd4330e858955f}
	if got := p.Of("default", "anna@example.com"); got != want {
		t.Errorf("Of = %#x, want %#x", got, want)
	}
	wantCheck := [16]byte{
		0x6d, 0x5f, 0x2b, 0xc7, 0xec, 0x50, 0x89, 0xf5,
		0x23, 0xf6, 0xad, 0x58, 0x8a, 0xdb, 0x4a, 0x59,
	}
	if got := p.CheckValue(); got != wantCheck {
		t.Errorf("CheckValue = %x, want %x", got, wantCheck)
	}
}

func TestPseudonymsDiffer(t *testing.T) {
	t.Parallel()
	p := testPseudonymizer()
	long := strings.Repeat("x", 2*usualIDBytes)
	seen := map[Key][2]string{}
	for _, pair := range [][2]string{
		{"", ""}, {"a", "bc"}, {"ab", "c"}, {"abc", ""}, {"", "abc"}, {"a", "bd"}, {"a", long},
		{"a", long + "x"},
	} {
		key := p.Of(pair[0], pair[1])
		if other, found := seen[key]; found {
			t.Errorf("%.10q and %.10q have the same pseudonym", pair, other)
		}
		seen[key] = pair
	}
	if NewPseudonymizer([16]byte{1}).Of("a", "bc") == p.Of("a", "bc") {
		t.Error("Of() returned the same pseudonym under two different keys")
	}
}

func TestPseudonymsAllocateNothing(t *testing.T) {
	p := testPseudonymizer()
	tenant, subject := "default", strings.Repeat("x", 256)
	if n := testing.AllocsPerRun(1000, func() { sink += p.Of(tenant, subject)[0] }); n != 0 {
		t.Errorf("Of() allocated %v times, want 0", n)
	}
}

func BenchmarkPseudonym(b *testing.B) {
	p := testPseudonymizer()
	b.ReportAllocs()
	for b.Loop() {
		sink += p.Of("default", "anna@example.com")[0]
	}
}

// TestAllOfMatchesOf checks that AllOf returns the same pseudonyms as Of, for short and long ids.
func TestAllOfMatchesOf(t *testing.T) {
	t.Parallel()
	p := NewPseudonymizer([16]byte{1, 2, 3})
	ids := []string{
		"anna@x.de", "", strings.Repeat("x", 600), "b", strings.Repeat("y", 256), "anna@x.de",
	}
	keys := make([]Key, len(ids))
	p.AllOf("shop", ids, keys)
	for i, id := range ids {
		if want := p.Of("shop", id); keys[i] != want {
			t.Errorf("AllOf()[%d] = %x, want %x", i, keys[i], want)
		}
	}
}
