package apierrors

import (
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
)

// IsIgnoredRow reports whether an import row with this status was written, but has a consent
// without effect. That is normal for a file that is imported every night.
func IsIgnoredRow(row *statuspb.Status) bool {
	return errorInfoOf(row).GetReason() == consentv1.ErrorReason_NO_EFFECT.String()
}

// HasOptOutsRecorded reports whether an import row with this status has certainly lost no opt-out.
// The status of an accepted row is nil.
func HasOptOutsRecorded(row *statuspb.Status) bool {
	return row == nil || IsIgnoredRow(row) ||
		errorInfoOf(row).GetMetadata()[OptOutsRecordedKey] != ""
}

func errorInfoOf(s *statuspb.Status) *errdetails.ErrorInfo {
	for _, detail := range s.GetDetails() {
		if info := new(errdetails.ErrorInfo); detail.UnmarshalTo(info) == nil {
			return info
		}
	}
	return nil
}
