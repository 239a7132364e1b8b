package cli

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestTimeoutMentionsQuorum(t *testing.T) {
	remote := status.Error(codes.DeadlineExceeded, "")
	for _, err := range []error{context.DeadlineExceeded, remote} {
		text, invalid := new(Context).ErrorText(err)
		if invalid || !strings.Contains(text, "quorum") {
			t.Errorf("ErrorText(%v) = %q, %t, want a quorum hint", err, text, invalid)
		}
	}
}
