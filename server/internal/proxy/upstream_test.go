package proxy

import (
	"errors"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestUnsentWriteMentionsQuorum(t *testing.T) {
	cause := status.Error(codes.Unavailable, "connection refused")
	err := upstreamConnectionError(consentv1.RecordService_WriteEvents_FullMethodName, cause, false)
	if !errors.Is(err, consent.ErrNotWritten) || !strings.Contains(err.Error(), "quorum") {
		t.Errorf("upstreamConnectionError = %v, want ErrNotWritten with a quorum hint", err)
	}
}
