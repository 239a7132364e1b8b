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
		t.Errorf("read something else than was written, and %d bytes are left", len(r.Rest))
	}
	if r.Byte() != 0 || r.Text() != "" || r.Err == nil {
		t.Error("missing fields aren't zero, or Err is nil")
	}
}

// TestChecksum: a checksum holds for its own data and number only.
func TestChecksum(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		data := rapid.SliceOf(rapid.Byte()).Draw(t, "data")
		number := rapid.Uint64().Draw(t, "number")
		sealed := AppendChecksum(append([]byte(nil), data...), 0, number)
		if body, ok := Verify(number, sealed); !ok || !bytes.Equal(body, data) {
			t.Fatalf("intact data: %q, %t", body, ok)
		}
		if _, ok := Verify(number^1, sealed); ok {
			t.Errorf("Verify(%d) accepted a checksum computed for %d", number^1, number)
		}
		sealed[rapid.IntRange(
			0, len(sealed)-1,
		).Draw(t, "at")] ^= 1 << rapid.IntRange(0, 7).Draw(t, "bit")
		if _, ok := Verify(number, sealed); ok {
			t.Error("a flipped bit passes")
		}
	})
}
