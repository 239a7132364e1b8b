// Package testads generates realistic ids and ad requests for tests and benchmarks, from fixed
// seeds.
package testads

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"net/url"
	"strings"
)

// IDFormat generates valid ids in one format, such as UUIDs.
type IDFormat struct {
	Name string
	draw func(r *rand.Rand) string
}

// IDs generates n ids in this format.
func (f IDFormat) IDs(n int) []string {
	r := rand.New(rand.NewPCG(1, uint64(len(f.Name))))
	ids := make([]string, n)
	for i := range ids {
		ids[i] = f.draw(r)
	}
	return ids
}

// IDFormats lists generators for common id formats. Where possible, they produce the worst case for
// placeholder detection: ids that begin and end with a zero, or end in a null-like word such as
// "nan".
var IDFormats = []IDFormat{
	{"uuid", randomUUID},
	{"uuid-zeros", func(r *rand.Rand) string { return "0" + randomUUID(r)[1:35] + "0" }},
	{"uuid-braces",
		func(r *rand.Rand) string { return "{" + strings.ToUpper(randomUUID(r)) + "}" }},
	{"sha256", func(r *rand.Rand) string { return "0" + hexDigits(r, 62) + "0" }},
	{"md5-uppercase", func(r *rand.Rand) string { return strings.ToUpper(hexDigits(r, 32)) }},
	{"base64url", func(r *rand.Rand) string { return "a__" + token(r, base64.RawURLEncoding) }},
	{"base64-escaped", func(r *rand.Rand) string {
		return url.QueryEscape(token(r, base64.StdEncoding))
	}},
	{"padded", numbered("%09d0")},
	{"phone", numbered("+1415%06d0")},
	{"phone-spaced", numbered("(415) 5%06d0")},
	{"key", numbered("USER#%d")},
	{"name-like-null", numbered("anna%d.malone")},
	{"name-then-null", numbered("li%d_nan")},
	{"name-spaced", numbered("Jürgen Müller (%d)")},
	{"email", numbered("anna.schmidt%d@example.com")},
	{"email-tagged", numbered("anna+shop%d@example.one")},
	{"email-uppercase", numbered("Anna.Schmidt%d@Example.com")},
	{"email-umlauts", numbered("Jürgen%d@müller.example")},
}

func numbered(format string) func(*rand.Rand) string {
	return func(r *rand.Rand) string { return fmt.Sprintf(format, 100_000+r.IntN(900_000)) }
}

// randomUUID returns a random UUID of version 4.
func randomUUID(r *rand.Rand) string {
	d := hexDigits(r, 32)
	return d[:8] + "-" + d[8:12] + "-4" + d[13:16] + "-a" + d[17:20] + "-" + d[20:]
}

func hexDigits(r *rand.Rand, n int) string { return hex.EncodeToString(randomBytes(r, n/2)) }

func token(r *rand.Rand, e *base64.Encoding) string { return e.EncodeToString(randomBytes(r, 16)) }

func randomBytes(r *rand.Rand, n int) []byte {
	bytes := make([]byte, n)
	for i := range bytes {
		bytes[i] = byte(r.UintN(256))
	}
	return bytes
}

// PlainIDs returns lowercase alphanumeric ids whose lengths match those of the given ids.
func PlainIDs(like []string) []string {
	plain := make([]string, len(like))
	for i, id := range like {
		number := fmt.Sprintf("%dk", i)
		plain[i] = strings.Repeat("k", max(len(id)-len(number), 0)) + number
	}
	return plain
}
