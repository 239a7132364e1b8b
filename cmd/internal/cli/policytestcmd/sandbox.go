package policytestcmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// withReplica starts a replica in memory, without a socket, and stops it when use returns.
func withReplica(ctx context.Context, use func(*grpc.ClientConn) error) (err error) {
	// The long staleness bound keeps a paused CI machine from failing a check.
	replica, err := cluster.Open(ctx, cluster.Options{InMemory: true, MaxStaleness: time.Hour})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, replica.Close()) }()
	if _, err := replica.View(ctx, consent.Consistency{Full: true}); err != nil {
		return err
	}

	api, err := server.New(server.Options{
		State:    replica,
		Records:  replica,
		Policies: replica,
		Ready:    replica.Ready,
		Logger:   slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return err
	}
	listener := bufconn.Listen(64 << 10)
	served := make(chan error, 1)
	go func() { served <- api.Serve(listener) }()
	defer func() { err = errors.Join(err, api.Drain(ctx), <-served) }()

	dial := func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }
	conn, err := grpc.NewClient("passthrough:///memory", grpc.WithContextDialer(dial),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	return errors.Join(use(conn), conn.Close())
}

// sandbox is the tenant of one test, which keeps its events from other tests.
type sandbox struct {
	conn   *grpc.ClientConn
	tenant string
	policy *policyFile

	lastWrite time.Time
}

func (s *sandbox) applyPolicy(ctx context.Context) error {
	request := &consentv1.PutPolicyRequest{Tenant: s.tenant, Document: string(s.policy.document)}
	_, err := consentv1.NewPolicyServiceClient(s.conn).PutPolicy(ctx, request)
	return err
}

// write records an event with its default time and proof. It returns the names in the event that
// the policy doesn't cover.
func (s *sandbox) write(ctx context.Context, e testEvent) ([]*consentv1.UncoveredName, error) {
	// Wait for the next millisecond, because events with the same time ignore their listed order.
	time.Sleep(time.Until(s.lastWrite.Add(time.Millisecond)))

	// Only an event without a time can assume the day of a sale. With ago, that is the sale's day.
	assumesToday := e.GetSaleDayAssumed() && e.ago == 0
	if e.GetOccurredAt() == nil && !assumesToday {
		e.OccurredAt = timestamppb.New(time.Now().Add(-e.ago))
	}
	if e.GetEvidence() == nil {
		e.Evidence = s.proofOf(e)
	}

	request := &consentv1.WriteEventsRequest{Tenant: s.tenant, Events: []*consentv1.Event{e.Event}}
	response, err := consentv1.NewRecordServiceClient(s.conn).WriteEvents(ctx, request)
	s.lastWrite = response.GetStamp().AsTime()
	return response.GetUncovered(), err
}

// proofOf returns a valid proof under the current notice, or nil if the event needs none.
func (s *sandbox) proofOf(e testEvent) *consentv1.Evidence {
	switch e.GetKind() {
	case consentv1.EventKind_EVENT_KIND_GRANTED, consentv1.EventKind_EVENT_KIND_CONFIRMED,
		consentv1.EventKind_EVENT_KIND_EVIDENCE_ADDED:
	default:
		return nil
	}

	proof := &consentv1.Evidence{
		Method:    consentv1.Method_METHOD_PAPER, // it confirms every kind of channel
		Source:    "policy test",
		Reference: fmt.Sprintf("line %d:%d", e.at.Line, e.at.Column),
	}
	for _, name := range e.GetScope().GetPermissions() {
		if permission := s.policy.Permission(name); permission != nil {
			proof.NoticeVersion = max(proof.GetNoticeVersion(), permission.NoticeCurrent)
		}
	}
	return proof
}

func (s *sandbox) check(
	ctx context.Context, request *consentv1.CheckRequest, permission string,
) (*consentv1.Answer, error) {
	request.Tenant = s.tenant
	request.Permissions = []string{permission}
	response, err := consentv1.NewPermissionServiceClient(s.conn).Check(ctx, request)
	if err != nil {
		return nil, err
	}

	result := response.GetResults()[0]
	return result.GetAnswer(), status.ErrorProto(result.GetStatus())
}

// explain explains a check that has been answered.
func (s *sandbox) explain(
	ctx context.Context, r *consentv1.CheckRequest,
) (*consentv1.Explanation, error) {
	request := &consentv1.ExplainRequest{
		Tenant:        r.GetTenant(),
		Subject:       r.GetSubject(),
		Permissions:   r.GetPermissions(),
		SubjectType:   r.GetSubjectType(),
		SimilarGoods:  r.GetSimilarGoods(),
		AlsoKnownAs:   r.GetAlsoKnownAs(),
		Signals:       r.GetSignals(),
		WithLinkedIds: true,
	}
	response, err := consentv1.NewPermissionServiceClient(s.conn).Explain(ctx, request)
	if err != nil {
		return nil, err
	}
	return response.GetExplanations()[0], nil
}
