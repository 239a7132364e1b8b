package convert

import (
	"encoding/base64"
	"encoding/binary"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// Pages identifies a paginated list. It is the first byte of the list's page tokens, so that the
// tokens of different lists can't be mixed up.
type Pages byte

// The paginated lists of the API.
const (
	HistoryPages Pages = 1
	PolicyPages  Pages = 2
	ImportPages  Pages = 3
)

// MaxPageSize is the maximum number of results per page.
const MaxPageSize = 1000

const defaultPageSize = 100

// PageSize returns the effective page size. As AIP-158 specifies, larger values are clamped to the
// maximum.
func PageSize(requested int32) (int, error) {
	switch {
	case requested == 0:
		return defaultPageSize, nil
	case requested < 0:
		return 0, rpcerror.Invalid("page_size", "invalid value %d: use 1 to %d, or 0 for %d",
			requested, MaxPageSize, defaultPageSize)
	}
	return min(int(requested), MaxPageSize), nil
}

// HistoryPosition identifies the last event on a history page.
type HistoryPosition struct {
	OccurredAt consent.Time
	Index      uint64
	Ordinal    uint32
}

// Token encodes a page's last element as a page token. last must be a fixed-size value.
func (p Pages) Token(last any) string {
	raw, _ := binary.Append([]byte{byte(p)}, binary.BigEndian, last) // fixed-size values can't fail
	return base64.RawURLEncoding.EncodeToString(raw)
}

// Parse decodes the last element of the previous page. An empty token means the first page, and
// changes nothing.
func (p Pages) Parse(token string, last any) error {
	if token == "" {
		return nil
	}

	size := 1 + binary.Size(last)
	raw, err := base64.RawURLEncoding.Strict().DecodeString(token)
	// Check the encoded length too, because the base64 decoder ignores newlines.
	hasSize := len(raw) == size && len(token) == base64.RawURLEncoding.EncodedLen(size)
	if err != nil || !hasSize || raw[0] != byte(p) {
		return rpcerror.Invalid("page_token",
			"invalid page token: copy next_page_token unchanged from the previous response")
	}

	_, err = binary.Decode(raw[1:], binary.BigEndian, last)
	return err
}
