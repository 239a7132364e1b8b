package cli

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestTimeoutMentionsQuorum(t *testing.T) {
	for _, err := range []error{context.DeadlineExceeded, status.Error(codes.DeadlineExceeded, "")} {
		if text, invalid := new(Context).ErrorText(err); invalid || !strings.Contains(text, "quorum") {
			t.Errorf("ErrorText(%v) = %q, %t, want a quorum hint", err, text, invalid)
		}
	}
}
