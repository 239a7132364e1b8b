package rivals

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/grpc"

	"github.com/consentd/consentd/bench/internal/interleave"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// emptySocket is an environment variable with the path of a socket. If it is set, this test binary
// serves the empty handler there.
const emptySocket = "RIVALS_EMPTY_SOCKET"

func TestMain(m *testing.M) {
	if path := os.Getenv(emptySocket); path != "" {
		fmt.Fprintln(os.Stderr, serveEmpty(path))
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// emptyHandler decodes a request and encodes a response of the same size as a real Check response.
// It derives the decision from the last digit of the subject's number, which is the cheapest way to
// answer correctly.
type emptyHandler struct {
	consentv1.UnimplementedPermissionServiceServer
	allow, deny *consentv1.CheckResponse
}

func (h emptyHandler) Check(
	_ context.Context, r *consentv1.CheckRequest,
) (*consentv1.CheckResponse, error) {
	if digit := r.GetSubject()[len(r.GetSubject())-len("0@example.com")]; digit%2 == 0 {
		return h.allow, nil
	}
	return h.deny, nil
}

func emptyReply(answer *consentv1.Answer) *consentv1.CheckResponse {
	return &consentv1.CheckResponse{
		Results: []*consentv1.CheckResult{
			{
				Permission: interleave.Permission,
				Result:     &consentv1.CheckResult_Answer{Answer: answer},
			},
		},
		Revision: "AQIDBAUGBwgJCgsMDQ4PEA", PolicyVersion: 1,
	}
}

// serveEmpty serves without interceptors and with the default settings of grpc.NewServer, until the
// server fails.
func serveEmpty(path string) error {
	l, err := (&net.ListenConfig{}).Listen(context.Background(), "unix", path)
	if err != nil {
		return err
	}
	srv := grpc.NewServer()
	consentv1.RegisterPermissionServiceServer(srv, emptyHandler{
		allow: emptyReply(&consentv1.Answer{
			Allowed: true, Decision: consentv1.Decision_DECISION_ALLOW,
			Reason: consentv1.Reason_REASON_CONSENT, Basis: consentv1.Basis_BASIS_CONSENT,
		}),
		deny: emptyReply(&consentv1.Answer{Decision: consentv1.Decision_DECISION_DENY}),
	})
	return srv.Serve(l)
}

func startEmpty(tb testing.TB) interleave.Checks {
	tb.Helper()
	path := filepath.Join(interleave.ShortDir(tb), "s")
	interleave.Start(tb, "unix", path, "env", emptySocket+"="+path, os.Args[0])
	return interleave.Dial(tb, "unix://"+path, people)
}
