package server

import (
	"context"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
)

// TestOldReplicaIgnoresTheTime checks that a sidecar returns an error if an old replica ignores the
// requested past time and answers for the present.
func TestOldReplicaIgnoresTheTime(t *testing.T) {
	p := newSidecar(t, nothingCached)
	question := &consentv1.ExplainRequest{Subject: anna, At: ago(time.Hour)}
	reply := &consentv1.ExplainResponse{Age: durationpb.New(0)}
	p.upstream.answer = func(_ context.Context, _, to proto.Message) error {
		proto.Merge(to, reply)
		return nil
	}
	_, conn := serve(t, Options{State: p.cache, Upstream: p.upstream})
	permissions := consentv1.NewPermissionServiceClient(conn)
	_, err := permissions.Explain(background(t), question)
	wantError(t, err, codes.FailedPrecondition, "UPGRADE_REPLICAS")
	reply.At, reply.Age = question.GetAt(), nil // historical responses have no age
	if _, err := permissions.Explain(background(t), question); err != nil {
		t.Error(err)
	}
}
