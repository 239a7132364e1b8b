package e2e

import (
	"regexp"
	"slices"
	"testing"

	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/health" // without it, gRPC would ignore a healthCheckConfig
	"google.golang.org/grpc/status"
)

// TestServiceConfigShowsOtherCluster replaces the cluster behind a sidecar, and calls the sidecar
// with the service config of docs/grpc.md.
func TestServiceConfigShowsOtherCluster(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	addr := testnet.FreeAddress(t)
	policy := clitest.WriteFile(t, "policy.yaml", userPagesPolicy)
	replica := clitest.Plain.ReplicaAt(t, addr, t.TempDir(), "--policy", policy)
	sidecar := clitest.Plain.Sidecar(t, addr)
	replica.Kill(t)
	clitest.Plain.ReplicaAt(t, addr, t.TempDir(), "--policy", policy)

	namesOtherCluster := func(config string) bool {
		conn, err := grpc.NewClient(sidecar.Addr, grpc.WithDefaultServiceConfig(config),
			grpc.WithNoProxy(), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()

		_, err = consentv1.NewPermissionServiceClient(conn).Check(t.Context(),
			&consentv1.CheckRequest{Subject: "anna", Permissions: []string{"statistics"}})
		return slices.ContainsFunc(status.Convert(err).Details(), func(detail any) bool {
			info, _ := detail.(*errdetails.ErrorInfo)
			return info.GetMetadata()[apierrors.OtherClusterKey] != ""
		})
	}

	// Wait until the sidecar reports that it isn't serving, which would hide the cause.
	testwait.For(t, "the sidecar to become unhealthy", func() bool {
		return namesOtherCluster("{}") && !namesOtherCluster(`{"loadBalancingConfig":
			[{"round_robin": {}}], "healthCheckConfig": {"serviceName": ""}}`)
	})

	page := readCheckout(t, "docs/grpc.md")
	config := regexp.MustCompile("(?s)```json\n(.*?)```").FindStringSubmatch(page)[1]
	if !namesOtherCluster(config) {
		t.Error("a check with the page's service config fails without other_cluster")
	}
}
