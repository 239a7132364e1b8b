package codec

import (
	"bytes"
	"encoding/binary"
	"testing"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
)

func TestReader(t *testing.T) {
	text := binary.AppendUvarint([]byte{7}, 1<<40)
	text = binary.AppendVarint(text, -3)
	text = append(append(text, 2), "ab"...)
	r := Reader{Rest: text}
	if r.Byte() != 7 || r.Uvarint() != 1<<40 || r.Varint() != -3 || r.Text() != "ab" ||
		r.Err != nil {
		t.Errorf("Reader did not return the encoded values; %d bytes remain, Err = %v",
			len(r.Rest), r.Err)
	}
	if r.Byte() != 0 || r.Text() != "" || r.Err == nil {
		t.Error("reading past the end returned data or no error, want zero values and a " +
			"non-nil Err")
	}
}

// TestChecksum checks that Verify accepts a checksum only with the original data and number.
func TestChecksum(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		data := rapid.SliceOf(rapid.Byte()).Draw(t, "data")
		number := rapid.Uint64().Draw(t, "number")
		sealed := AppendChecksum(append([]byte(nil), data...), 0, number)
		if body, ok := Verify(number, sealed); !ok || !bytes.Equal(body, data) {
			t.Fatalf("Verify(intact data) = %q, %t, want %q, true", body, ok, data)
		}
		if _, ok := Verify(number^1, sealed); ok {
			t.Errorf("Verify(%d) accepted a checksum computed for %d", number^1, number)
		}
		sealed[rapid.IntRange(
			0, len(sealed)-1,
		).Draw(t, "at")] ^= 1 << rapid.IntRange(0, 7).Draw(t, "bit")
		if _, ok := Verify(number, sealed); ok {
			t.Error("Verify(data with a flipped bit) = true, want false")
		}
	})
}
