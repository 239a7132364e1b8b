package benchcmd_test

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// writeTestData populates a tenant by running a short benchmark, which must return no wrong
// results.
func writeTestData(t *testing.T, addr, tenant string) {
	t.Helper()
	clitest.Must(t, addr, "bench", "--addr", addr, "--tenant", tenant, "--subjects", "20",
		"--rate", "100", "--duration", "100ms", "--no-progress", "--require", "wrong=0")
}

func TestBenchRemovePurgesItsOwnTenant(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t)
	for range 2 {
		writeTestData(t, addr, "load")
		got := clitest.Ask(t, addr, "bench", "--addr", addr, "--tenant", "load", "--remove")
		if got.Code != cli.ExitDone || got.Stdout != "erased 21 ids of tenant load\n" {
			t.Errorf("bench --remove = %+v, want success with 21 ids erased", got)
		}

		got = clitest.Ask(t, addr, "policy", "list", "--tenant", "load")
		if !strings.Contains(got.Stderr, "UNKNOWN_TENANT") {
			t.Errorf("policy list after bench --remove = %+v, want UNKNOWN_TENANT", got)
		}
	}
}

// "bench --remove" also covers the tenant of bid-request, unless that tenant has a real policy.
func TestBenchRemoveCoversBidRequests(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t)
	const first = "erased 0 ids of tenant bench\n"
	wantRemoved := func(want string) {
		t.Helper()
		got := clitest.Ask(t, addr, "bench", "--addr", addr, "--remove")
		if got.Code != cli.ExitDone || got.Stdout != want {
			t.Errorf("bench --remove = %+v, want success with the output %q", got, want)
		}
	}

	clitest.Must(t, addr, "bench", "--addr", addr, "--scenario", "bid-request", "--subjects", "20",
		"--rate", "200", "--duration", "100ms", "--new-visitors", "50%", "--require", "wrong=0")
	wantRemoved(first + "erased 21 ids of tenant bench-ads\n")
	wantRemoved(first)

	clitest.Must(t, addr, "policy", "apply", clitest.ShopPolicy, "--tenant", "bench-ads")
	wantRemoved(first)
}

// "bench --remove" must preserve real objections in tenants that use the benchmark's policy.
func TestBenchRemoveKeepsRealOptOuts(t *testing.T) {
	t.Parallel()
	server := clitest.LaunchServer("unix://"+clitest.ShortDir(t)+"/s", "--data-dir", t.TempDir())
	addr := server.StopAfter(t).Log.WaitReady(t).Listen[0]
	in := func(tenant string, args ...string) string {
		t.Helper()
		return clitest.Must(t, addr, append(args, "--tenant", tenant)...)
	}
	object := func(tenant string) {
		// Ignore the exit code. Without a policy, it is non-zero because no decision changed.
		clitest.Ask(t, addr, "record", "object", "anna", "offers", "--tenant", tenant)
	}

	// The opt-outs were imported before the policy was written.
	object("early")
	writeTestData(t, addr, "early")

	// Applications that don't specify a tenant write to the default tenant.
	writeTestData(t, addr, "default")
	object("default")

	// This tenant temporarily had a real policy.
	writeTestData(t, addr, "reused")
	own := clitest.WriteFile(t, "bench.yaml", benchPolicy(t, addr, "reused").GetDocument())
	in("reused", "policy", "apply", clitest.ShopPolicy, "--allow-opted-out")
	object("reused")
	in("reused", "policy", "apply", own, "--allow-opted-out",
		"--reason", benchPolicy(t, addr, "default").GetReason())

	for _, tenant := range []string{"early", "default", "reused"} {
		removed := clitest.Ask(t, addr, "bench", "--addr", addr, "--tenant", tenant, "--remove")
		if !strings.Contains(removed.Stderr, "tenant remove "+tenant+" --purge") {
			t.Errorf("bench --remove --tenant %s = %+v, want it to suggest tenant remove --purge",
				tenant, removed)
		}

		got := clitest.Ask(t, addr, "subject", "history", "anna", "--tenant", tenant)
		if !strings.Contains(got.Stdout, "OBJECTED") {
			t.Errorf("subject history in tenant %s = %+v, want an OBJECTED event", tenant, got)
		}
	}
}

func benchPolicy(t *testing.T, addr, tenant string) *consentv1.Policy {
	t.Helper()
	policies := consentv1.NewPolicyServiceClient(clitest.Dial(t, addr))
	reply, err := policies.GetPolicy(t.Context(), &consentv1.GetPolicyRequest{Tenant: tenant})
	if err != nil {
		t.Fatal(err)
	}
	return reply.GetPolicy()
}

// serverWithoutPurge fakes a server that doesn't authorize the caller to purge.
type serverWithoutPurge struct {
	consentv1.UnimplementedClusterServiceServer
	consentv1.UnimplementedPolicyServiceServer

	policy *consentv1.Policy
}

func (s *serverWithoutPurge) GetPolicy(
	_ context.Context, request *consentv1.GetPolicyRequest,
) (*consentv1.GetPolicyResponse, error) {
	if request.GetTenant() != "bench" {
		return nil, status.Error(codes.NotFound, "unknown tenant")
	}
	return &consentv1.GetPolicyResponse{Policy: s.policy}, nil
}

func (s *serverWithoutPurge) PurgeTenant(
	context.Context, *consentv1.PurgeTenantRequest,
) (*consentv1.PurgeTenantResponse, error) {
	return nil, status.Error(codes.PermissionDenied, "the operate role is required")
}

func (s *serverWithoutPurge) RemoveTenant(
	context.Context, *consentv1.RemoveTenantRequest,
) (*consentv1.RemoveTenantResponse, error) {
	return &consentv1.RemoveTenantResponse{Subjects: 7}, nil
}

func TestBenchRemoveErasesIfPurgeIsDenied(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t)
	writeTestData(t, addr, "bench")

	fake := &serverWithoutPurge{policy: benchPolicy(t, addr, "bench")}
	fakeAddr := clitest.StartFake(t, func(s *grpc.Server) {
		consentv1.RegisterClusterServiceServer(s, fake)
		consentv1.RegisterPolicyServiceServer(s, fake)
	})
	got := clitest.Run(t, "bench", "--addr", fakeAddr, "--remove")
	if got.Code != cli.ExitDone || got.Stdout != "erased 7 ids of tenant bench\n" {
		t.Errorf("bench --remove without the operate role = %+v, want 7 ids erased", got)
	}
}
