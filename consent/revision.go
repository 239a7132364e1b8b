package consent

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
)

// ErrRevision is returned for a malformed revision token.
var ErrRevision = errors.New("not a valid revision: copy it unchanged from a response")

// Revision identifies a version of the replicated state by its Raft index and cluster epoch. The
// zero Revision precedes all others.
type Revision struct {
	Epoch uint64
	Index uint64
}

// A token encodes a format byte, the epoch and the index.
const (
	revisionFormat = 1
	revisionBytes  = 1 + 8 + 8
)

// String returns the revision as an opaque token of 23 characters, safe in URLs. It is empty for
// the zero Revision.
func (r Revision) String() string {
	if r == (Revision{}) {
		return ""
	}

	var raw [revisionBytes]byte
	raw[0] = revisionFormat
	binary.BigEndian.PutUint64(raw[1:], r.Epoch)
	binary.BigEndian.PutUint64(raw[9:], r.Index)
	return base64.RawURLEncoding.EncodeToString(raw[:])
}

// LogValue implements slog.LogValuer, so that JSON handlers log the token instead of two numbers.
func (r Revision) LogValue() slog.Value { return slog.StringValue(r.String()) }

// ParseRevision decodes a revision token. It returns the zero Revision for an empty token, and
// ErrRevision for a malformed one.
func ParseRevision(token string) (Revision, error) {
	if token == "" {
		return Revision{}, nil
	}

	// Decoding skips line breaks, so the length of the token is checked too.
	raw, err := base64.RawURLEncoding.Strict().DecodeString(token)
	hasLength := len(raw) == revisionBytes &&
		len(token) == base64.RawURLEncoding.EncodedLen(revisionBytes)
	if err != nil || !hasLength || raw[0] != revisionFormat {
		return Revision{}, fmt.Errorf("%q is %w", token, ErrRevision)
	}
	return Revision{binary.BigEndian.Uint64(raw[1:]), binary.BigEndian.Uint64(raw[9:])}, nil
}
