package e2e

import (
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestOlderServersRejectOptOutTimes checks that a replica or sidecar from before the form returns
// an error, which no caller can take for "no opt-out".
func TestOlderServersRejectOptOutTimes(t *testing.T) {
	t.Parallel()
	older := clitest.Release("0.11.0")
	oldReplica := older.Replica(t, t.TempDir()).Addr
	newReplica := clitest.Plain.Replica(t, t.TempDir()).Addr

	for name, addr := range map[string]string{
		"old replica":                oldReplica,
		"new sidecar of old replica": clitest.Plain.Sidecar(t, oldReplica).Addr,
		"old sidecar of new replica": older.Sidecar(t, newReplica).Addr,
	} {
		permissions := consentv1.NewPermissionServiceClient(clitest.Dial(t, addr))
		stream, err := permissions.CheckSegment(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		// Recv reports any error of Send.
		_ = stream.Send(&consentv1.CheckSegmentRequest{
			Message: &consentv1.CheckSegmentRequest_Segment{Segment: &consentv1.Segment{
				Permission: "newsletter/email",
				Form:       consentv1.SegmentForm_SEGMENT_FORM_OPT_OUT_TIMES,
			}},
		})
		_ = stream.Send(&consentv1.CheckSegmentRequest{
			Message: &consentv1.CheckSegmentRequest_Subjects{
				Subjects: &consentv1.SubjectList{Ids: []string{"anna"}},
			},
		})
		if got, err := stream.Recv(); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: CheckSegment() = %v, %v, want InvalidArgument", name, got, err)
		}
	}
}
