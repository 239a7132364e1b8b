package e2e

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestOutdatedCachesAreRefused sends the requests of a sidecar or an in-process cache with each
// rules version. A cache that would misread records gets neither the changes nor a record, so it
// can't answer a check.
func TestOutdatedCachesAreRefused(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t)
	withdrawal := clitest.Decode[struct{ Revision string }](t,
		clitest.Must(t, addr, "record", "withdraw", "anna", "newsletter/email", "-o", "json"))
	at, err := consent.ParseRevision(withdrawal.Revision)
	if err != nil {
		t.Fatal(err)
	}

	service := consentv1.NewWatchServiceClient(clitest.Dial(t, addr))
	for rules := range version.NewestRules + 1 {
		_, fillErr := service.Fill(t.Context(), &consentv1.FillRequest{
			Subject: "anna", Epoch: at.Epoch, Position: at.Index, Rules: uint32(rules),
		})
		watchErr := startWatch(t, service, rules)

		for call, err := range map[string]error{"Fill": fillErr, "Watch": watchErr} {
			isRefusal := status.Code(err) == codes.InvalidArgument &&
				strings.Contains(err.Error(), "too old for the cluster: upgrade it")
			switch {
			case rules < version.OldestRules && !isRefusal:
				t.Errorf("%s(rules %d) = %v, want an error that asks to upgrade", call, rules, err)
			case rules >= version.OldestRules && err != nil:
				t.Errorf("%s(rules %d) = %v, want success", call, rules, err)
			}
		}
	}
}

// startWatch opens a change stream, and returns the error of its first response.
func startWatch(t *testing.T, service consentv1.WatchServiceClient, rules version.Rules) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), clitest.Timeout)
	defer cancel()
	stream, err := service.Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}

	start := &consentv1.WatchRequest_Start{Start: &consentv1.WatchStart{Rules: uint32(rules)}}
	if err := stream.Send(&consentv1.WatchRequest{Message: start}); err != nil {
		t.Fatal(err)
	}
	_, err = stream.Recv()
	return err
}
