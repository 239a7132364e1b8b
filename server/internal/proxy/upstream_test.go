package proxy

import (
	"errors"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

func TestUnsentWriteMentionsQuorum(t *testing.T) {
	cause := status.Error(codes.Unavailable, "connection refused")
	err := upstreamConnectionError(consentv1.RecordService_WriteEvents_FullMethodName, cause, false)
	if !errors.Is(err, consent.ErrNotWritten) || !strings.Contains(err.Error(), "quorum") {
		t.Errorf("upstreamConnectionError = %v, want ErrNotWritten with a quorum hint", err)
	}
}

func TestOlderReplicaIsNamed(t *testing.T) {
	// A replica gives this error for a method that it doesn't know.
	unknown := rpcerror.Status(apierrors.ErrUnimplemented).Err()

	for name, method := range map[string]string{
		"RecordForm":    consentv1.RecordService_RecordForm_FullMethodName,
		"CheckDeletion": consentv1.PermissionService_CheckDeletion_FullMethodName,
	} {
		err := convertError(t.Context(), method, unknown, new(peer.Peer))
		if !errors.Is(err, consent.ErrUpgrade) || !strings.Contains(err.Error(), "lacks "+name) {
			t.Errorf("convertError(%s) = %v, want ErrUpgrade with the method", name, err)
		}
	}
}
