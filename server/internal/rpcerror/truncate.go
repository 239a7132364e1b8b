package rpcerror

import (
	"encoding/base64"
	"slices"
	"sort"
	"strings"
	"unicode/utf8"

	"github.com/consentd/consentd/internal/lib/yamldoc"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
)

// A status is sent in headers. Many clients accept only 8 KiB of headers, and report a larger
// response as INTERNAL, without the details.
const (
	// maxHeaderBytes is the header budget for a status. It leaves 2 KiB for gRPC and proxy headers.
	maxHeaderBytes = 6 << 10

	// MaxMessageBytes is the maximum length of an error message.
	MaxMessageBytes = 1 << 10

	// If a list of violations is too long, their strings are truncated to these sizes, so that more
	// of them fit.
	maxFieldBytes       = 128
	maxDescriptionBytes = 384
)

// FitHeaders truncates a status to maxHeaderBytes, so that clients accept it. Excess violations are
// replaced with a single entry that says how many were omitted.
func FitHeaders(s *status.Status) *status.Status {
	full := s.Proto()
	if headerBytes(full) <= maxHeaderBytes {
		return s
	}

	short := &statuspb.Status{Code: full.GetCode(), Message: Truncate(full.GetMessage())}
	for _, detail := range full.GetDetails() {
		if fitted := fitDetail(short, detail); fitted != nil {
			short.Details = append(short.Details, fitted)
		}
	}
	return status.FromProto(short)
}

// fitDetail returns detail, truncated to fit in s, or nil if it can't fit. Only violation lists can
// be truncated.
func fitDetail(s *statuspb.Status, detail *anypb.Any) *anypb.Any {
	if detailFits(s, detail) {
		return detail
	}
	list := new(errdetails.BadRequest)
	if detail.UnmarshalTo(list) != nil {
		return nil
	}

	all := list.GetFieldViolations()
	for _, v := range all {
		v.Field = truncateTo(maxFieldBytes, v.GetField())
		v.Description = truncateTo(maxDescriptionBytes, v.GetDescription())
	}

	without := func(omitted int) *anypb.Any {
		packed, _ := anypb.New(&errdetails.BadRequest{FieldViolations: omitLast(all, omitted)})
		return packed // nil after an error
	}
	omitted := sort.Search(len(all), func(n int) bool { return detailFits(s, without(n)) })
	if omitted == len(all) {
		return nil
	}
	return without(omitted)
}

// detailFits reports whether detail can be added to s without exceeding maxHeaderBytes.
func detailFits(s *statuspb.Status, detail *anypb.Any) bool {
	longer := &statuspb.Status{
		Code:    s.GetCode(),
		Message: s.GetMessage(),
		Details: append(slices.Clip(s.GetDetails()), detail),
	}
	return headerBytes(longer) <= maxHeaderBytes
}

// omitLast replaces the last violations with a single one that gives their count.
func omitLast(all []*violation, omitted int) []*violation {
	if omitted == 0 {
		return all
	}
	last := all[len(all)-1]
	kept := all[:len(all)-omitted]

	// If the list was already truncated, its last entry holds a count of omitted violations.
	if omittedBefore, ok := yamldoc.ParseOmitted(last.GetDescription()); ok {
		omitted += omittedBefore - 1
	}
	return append(slices.Clip(kept), omittedViolation(last.GetField(), omitted))
}

// omittedViolation returns a placeholder for omitted violations. It is attributed to the top-level
// field: "events" for "events[3].kind".
func omittedViolation(field string, omitted int) *violation {
	if end := strings.IndexAny(field, "[."); end > 0 {
		field = field[:end]
	}
	return &violation{Field: field, Description: yamldoc.Omitted(omitted)}
}

// headerBytes returns the size of a status in the headers, as HTTP/2 counts it. One header has the
// escaped message, and another the whole status in base64.
func headerBytes(s *statuspb.Status) int {
	const overhead = 32 // per header

	message := len("grpc-message") + overhead
	for _, b := range []byte(s.GetMessage()) {
		message++
		if b < ' ' || b > '~' || b == '%' {
			message += len("0A") // the byte is escaped, as in %0A
		}
	}

	details := len("grpc-status-details-bin") + overhead
	details += base64.RawStdEncoding.EncodedLen(proto.Size(s))
	return message + details
}

// Truncate shortens a status message to MaxMessageBytes.
func Truncate(text string) string { return truncateTo(MaxMessageBytes, text) }

// truncateTo truncates a string to limit bytes at a rune boundary, and appends an ellipsis.
func truncateTo(limit int, text string) string {
	if len(text) <= limit {
		return text
	}

	for limit > 0 && !utf8.RuneStart(text[limit]) {
		limit--
	}
	return text[:limit] + "..."
}
