package console

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"testing"

	"github.com/consentd/consentd/client"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
)

// asEstimates is a gRPC interceptor that turns each count in a response into an estimate with no
// affected people in the sample.
func asEstimates(
	ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
	invoke grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	err := invoke(ctx, method, request, reply, conn, options...)

	estimate := &consentv1.Estimate{SampledSubjects: 2500, SampledFraction: 0.25, MayMiss: 11}
	stored := &consentv1.EstimatedEffects{Estimate: estimate, Opened: &consentv1.PeopleCount{}}
	asker, _ := request.(interface{ GetAllowEstimate() bool })
	switch reply := reply.(type) {
	case *consentv1.PutPolicyResponse:
		if asker.GetAllowEstimate() {
			reply.Estimate = estimate
		}
	case *consentv1.ListImportsResponse:
		if asker.GetAllowEstimate() {
			reply.Estimate = estimate
		}
	case *consentv1.GetPolicyResponse:
		reply.Policy.Opened, reply.Policy.Estimated = nil, stored
	case *consentv1.ListPoliciesResponse:
		for _, policy := range reply.GetPolicies() {
			policy.Opened, policy.Estimated = nil, stored
		}
	}
	return err
}

// TestEstimateWithNoChangesInSample checks that the console doesn't claim that nobody is affected
// just because a sample contains no changes.
func TestEstimateWithNoChangesInSample(t *testing.T) {
	t.Parallel()
	c := dial(t, newServer(t, nil),
		client.WithDialOptions(grpc.WithChainUnaryInterceptor(asEstimates)))
	putPolicy(t, c, testPolicy+"# checked\n")
	begun, err := consentv1.NewRecordServiceClient(c.Conn()).BeginImport(t.Context(),
		&consentv1.BeginImportRequest{})
	if err != nil {
		t.Fatal(err)
	}

	b := open(t, c)
	label := []string{"This is an estimate", "sample: 2,500", "up to 11", "changes in the sample"}
	b.post("/policy/try", http.StatusOK, url.Values{"document": {testPolicy}}).mustHave(t, label...)
	b.get("/policy/compare", http.StatusOK).mustHave(t, label...)
	b.get("/policy", http.StatusOK).mustHave(t, "(an estimate): at most about 11")
	b.get(fmt.Sprint("/lists/undo?number=", begun.GetNumber()), http.StatusOK).
		mustHave(t, append(label, "may be contacted again")...)
}
