package rpcerror

import (
	"maps"

	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
)

// Amend returns err's status with text after its message, more metadata, and more details. They
// precede any violations, so that FitHeaders shortens those instead.
func Amend(err error, text string, metadata map[string]string, more ...protoadapt.MessageV1) error {
	s := Status(err)
	known := apierrors.Named(Reason(s))
	if known == nil {
		return err
	}

	all := map[string]string{}
	for _, detail := range s.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			maps.Copy(all, detail.GetMetadata())
		case *errdetails.BadRequest:
			more = append(more, detail)
		}
	}
	maps.Copy(all, metadata)

	message := truncateTo(MaxMessageBytes-len(text), s.Message()) + text
	return newStatusWithMetadata(known.Reason, message, all, more...).Err()
}

// WithFlag returns s with key set to "true" in its metadata.
func WithFlag(s *status.Status, key string) *status.Status {
	return status.Convert(Amend(s.Err(), "", map[string]string{key: "true"}))
}

// Metadata returns the value of a key in the metadata of an error's status, or "".
func Metadata(err error, key string) string {
	return detailOf[*errdetails.ErrorInfo](err).GetMetadata()[key]
}

// FormOutcome returns what a failed RecordForm has achieved, or nil if its error doesn't say.
func FormOutcome(err error) *consentv1.RecordFormResponse {
	return detailOf[*consentv1.RecordFormResponse](err)
}

// detailOf returns the first detail of type T in an error's status, or the zero value.
func detailOf[T any](err error) (found T) {
	for _, detail := range status.Convert(err).Details() {
		if found, ok := detail.(T); ok {
			return found
		}
	}
	return found
}
