package subjectid

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
)

func TestRestore(t *testing.T) {
	const rounded = "(rounded)"
	for id, want := range map[string]string{
		"1002\n": "1002", "1002\r\n": "1002", " 1002": "1002", "a b\t": "a b", "\ufeff7": "7",
		"u-1\u00a0": "u-1", "16.0": "16", "16.000000": "16", " 16.0\n": "16", "-5.0": "-5",
		"1000.0": "1000", "0.0": "0", "1.2345678E7": "12345678", "1.0E7": "10000000",
		"1.002e+03": "1002", "1.002000000000000000e+03": "1002", "-1.5E9": "-1500000000",
		"9007199254740991.0": "9007199254740991",

		"9.06123E+17": rounded, "9,06123E+17": rounded, "1e+05": rounded, "-1e+16": rounded,
		"1.23457e+06": rounded, "9007199254740992.0": rounded, "9.06123E17": rounded,
		"9.06123e17\n": rounded,

		"16": "", "1600": "", "16.5": "", "16.": "", "007.0": "", "v1.0": "", "1.2.0": "", "7e12": "",
		"10.0.0.0": "", "1.25E1": "", "+491713920000": "", "jürgen": "", "é": "", " ": "", "\n\n": "",
	} {
		got, isChanged := Restore(id)
		switch {
		case IsRounded(id):
			got = rounded
		case !isChanged:
			got = ""
		}
		if got != want {
			t.Errorf("Restore(%q) = %q, want %q", id, got, want)
		}
	}
}

// TestFloatIsRightOrRounded formats integer ids as floats, as some programs do. Each id must either
// be restored exactly or be reported as rounded.
func TestFloatIsRightOrRounded(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		id := rapid.Int64().Draw(t, "id")
		format := rapid.SampledFrom([]string{"%.1f", "%f", "%g", "%.6g", "%.5E", "%.18e", "%v"})
		written := fmt.Sprintf(format.Draw(t, "format"), float64(id))

		got, _ := Restore(written)
		if !IsRounded(written) && got != strconv.FormatInt(id, 10) && id != 0 {
			t.Fatalf("Restore(%q) = %s, want %d", written, got, id)
		}
	})
}

// FuzzRestore checks that the mayBeMangled fast path has no false negatives, and that Restore is
// idempotent.
func FuzzRestore(f *testing.F) {
	for _, id := range []string{"16.0", " 1\n", "-1e+16", "9,06123E+17", "1.0E7", "a", "\xff0"} {
		f.Add(id)
	}
	f.Fuzz(func(t *testing.T, id string) {
		trimmed := strings.TrimFunc(id, isInvisible)
		whole, _ := readFloat(trimmed)
		if (whole != "" || trimmed != id && trimmed != "") && !mayBeMangled(id) {
			t.Errorf("mayBeMangled(%q) = false, want true", id)
		}
		restored, _ := Restore(id)
		if again, isChanged := Restore(restored); isChanged {
			t.Errorf("Restore(Restore(%q)) = %q, want %q unchanged", id, again, restored)
		}
	})
}
