package decoding

import (
	"iter"

	"github.com/consentd/consentd/server/internal/convert"
	"google.golang.org/protobuf/encoding/protowire"
)

// Many callers share a StreamCheck stream, so an oversized check must not fail the others. Its
// lists are blanked out before the message is decoded. Its encoded size and tenant are preserved,
// so that the handler still rejects it.

// Field numbers in StreamCheckRequest and CheckRequest.
const (
	checkField, alsoField     protowire.Number = 2, 3
	tenantField, subjectField protowire.Number = 1, 2
)

// blankLargeChecks overwrites the checks above convert.MaxCheckBytes in an encoded
// StreamCheckRequest.
func blankLargeChecks(request []byte) {
	blankOwnCheck(request)
	for further := range contentsOf(request, alsoField) {
		blankOwnCheck(further)
	}
}

// blankOwnCheck overwrites the request's top-level check in place if it is oversized. The result
// keeps the tenant, and is padded to the original size with a dummy subject.
func blankOwnCheck(request []byte) {
	// Skip a check field that occurs more than once. Protobuf merges the occurrences, so a later
	// subject could replace the padding and make the check valid.
	check, occurrences := lastContent(request, checkField)
	if occurrences != 1 || len(check) <= convert.MaxCheckBytes {
		return
	}

	// Give up if the tenant name is huge. It is invalid anyway, and might leave no room for the
	// dummy subject.
	tenant, _ := lastContent(check, tenantField)
	if len(tenant) > convert.MaxCheckBytes/2 {
		return
	}

	head := protowire.AppendTag(nil, tenantField, protowire.BytesType)
	head = protowire.AppendBytes(head, tenant)
	head = protowire.AppendTag(head, subjectField, protowire.BytesType)

	// Encode the subject's length as a fixed four-byte varint, so that the padding size can be
	// computed first.
	subject := check[len(head)+4:]
	n := len(subject)
	head = append(head, byte(n)|0x80, byte(n>>7)|0x80, byte(n>>14)|0x80, byte(n>>21))

	copy(check, head)
	for i := range subject {
		subject[i] = 'x'
	}
}

// lastContent returns the last occurrence of a length-delimited field, which a decoder would keep.
func lastContent(message []byte, field protowire.Number) (last []byte, occurrences int) {
	for content := range contentsOf(message, field) {
		last = content
		occurrences++
	}
	return last, occurrences
}

// contentsOf yields the payload of each occurrence of a length-delimited field. It stops at the
// first encoding error.
func contentsOf(message []byte, field protowire.Number) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for rest := message; len(rest) > 0; {
			number, wireType, size := protowire.ConsumeField(rest)
			if size < 0 {
				return
			}

			if number == field && wireType == protowire.BytesType {
				_, _, tagSize := protowire.ConsumeTag(rest)
				content, _ := protowire.ConsumeBytes(rest[tagSize:])
				if !yield(content) {
					return
				}
			}
			rest = rest[size:]
		}
	}
}
