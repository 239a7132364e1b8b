package chaos

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
	"uuid"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
)

var _ Replica = (*replica)(nil)

// notDoneReasons mean that a write definitely wasn't applied, and unknownReasons mean that its
// outcome is unknown. Any other reason is unexpected, including UNKNOWN_TENANT: the policy was
// acknowledged before the workload started, so that error would indicate a silently stale replica.
var (
	notDoneReasons = []string{"NOT_WRITTEN", "OVERLOADED", "STORAGE_FULL", "NO_LEADER", "RESTORING"}
	unknownReasons = []string{"OUTCOME_UNKNOWN", "DEADLINE_EXCEEDED", "CANCELLED", "NOT_READY"}
)

// reasonOf returns the reason code of a consentd error, or "" for a connection error.
func reasonOf(err error) string {
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			return info.GetReason()
		}
	}
	return ""
}

// isConnectionError reports whether err is a connection failure, timeout or cancellation.
func isConnectionError(err error) bool {
	return slices.Contains(
		[]codes.Code{codes.Unavailable, codes.DeadlineExceeded, codes.Canceled}, status.Code(err),
	)
}

// Write implements Replica.
func (r *replica) Write(ctx context.Context, w Write) (Reply, error) {
	reply, err := r.tryToWrite(ctx, w)
	switch reason := reasonOf(err); {
	case err == nil:
		return reply, nil
	case slices.Contains(notDoneReasons, reason):
		return Reply{}, fmt.Errorf("%w: %w", ErrNotDone, err)
	case !slices.Contains(unknownReasons, reason) && (reason != "" || !isConnectionError(err)):
		r.unexpected.add(fmt.Errorf("unexpected write error from %s: %w", r.id, err))
	}
	return Reply{}, err
}

// tryToWrite writes an event or puts a policy.
func (r *replica) tryToWrite(ctx context.Context, w Write) (Reply, error) {
	if w.Subject == PolicySubject {
		reply, err := r.policies.PutPolicy(ctx, &consentv1.PutPolicyRequest{
			Tenant: PolicyTenant, RequestId: uuid.UUID(w.RequestID).String(),
			Document: string(PolicyOf(w)),
		})
		if err != nil {
			return Reply{}, err
		}
		return replyOf(reply.GetPolicy().GetRevision(), reply.GetPolicy().GetPutAt().AsTime())
	}
	return r.writeEvent(ctx, "", w)
}

func eventOf(w Write) *consentv1.Event {
	// The checkers expect writes to apply in the order of the log. Without a time, a consent would
	// get that of its request id. A time shortly ahead is replaced with that of the log entry.
	sentAt := w.RequestID.Time().Std()
	kind, at := consentv1.EventKind_EVENT_KIND_GRANTED, timestamppb.New(sentAt.Add(4*time.Minute))
	if w.Kind == Withdraw {
		kind, at = consentv1.EventKind_EVENT_KIND_WITHDRAWN, nil
	}
	return &consentv1.Event{
		Subject: w.Subject, Kind: kind, OccurredAt: at,
		Scope: &consentv1.Scope{Permissions: []string{"newsletter/email"}},
		Evidence: &consentv1.Evidence{
			NoticeVersion: 1, Method: consentv1.Method_METHOD_WEB_FORM, Source: "chaos",
			Reference: w.Reference,
		},
	}
}

func (r *replica) writeEvent(ctx context.Context, tenant string, w Write) (Reply, error) {
	reply, err := r.records.WriteEvents(ctx, &consentv1.WriteEventsRequest{
		Tenant: tenant, RequestId: uuid.UUID(w.RequestID).String(),
		Events: []*consentv1.Event{eventOf(w)},
	})
	if err != nil {
		return Reply{}, err
	}
	return replyOf(reply.GetRevision(), reply.GetStamp().AsTime())
}

// preparePolicy writes the initial version of the policy that the workload updates, and a grant
// under that policy.
func (r *replica) preparePolicy() {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	id := func() backend.RequestID {
		id := uuid.NewV7()
		return backend.RequestID(id)
	}
	if _, err := r.tryToWrite(ctx, Write{
		Kind: Withdraw, Subject: PolicySubject, RequestID: id(),
	}); err != nil {
		r.t.Fatal(err)
	}
	if _, err := r.writeEvent(ctx, PolicyTenant, Write{
		Kind: Grant, Subject: PolicyHolder, Reference: "holder", RequestID: id(),
	}); err != nil {
		r.t.Fatal(err)
	}
}

// Check implements Replica.
func (r *replica) Check(ctx context.Context, q Question) (Reply, error) {
	c := &consentv1.Consistency{}
	switch q.Level {
	case Full:
		c.Requirement = &consentv1.Consistency_FullyConsistent{FullyConsistent: true}
	case AtLeast:
		c.Requirement = &consentv1.Consistency_AtLeast{AtLeast: q.Asked.String()}
	case Fast:
		c.Requirement = &consentv1.Consistency_MinimizeLatency{MinimizeLatency: true}
	}
	tenant, subject := "", q.Subject
	if subject == PolicySubject {
		tenant, subject = PolicyTenant, PolicyHolder
	}
	response, err := r.checks.Check(ctx, &consentv1.CheckRequest{
		Tenant: tenant, Subject: subject, Permissions: []string{"newsletter/email"}, Consistency: c,
	})
	if err != nil {
		reason := reasonOf(err)
		if !isConnectionError(err) && reason != "OVERLOADED" &&
			(reason != "EPOCH_CHANGED" || !r.unexpected.epochMayChange.Load()) {
			r.unexpected.add(fmt.Errorf("unexpected check error from %s: %w", r.id, err))
		} else if reason == "STALE" {
			err = fmt.Errorf("%w: %w", consent.ErrStale, err)
		}
		return Reply{}, err
	}
	answer := response.GetResults()[0].GetAnswer()
	if answer == nil {
		return Reply{}, errors.New("no answer")
	}
	reply, err := revisionOf(response.GetRevision())
	reply.Age = response.GetAge().AsDuration()
	reply.Allowed = answer.GetDecision() == consentv1.Decision_DECISION_ALLOW
	return reply, err
}

func revisionOf(token string) (Reply, error) {
	revision, err := consent.ParseRevision(token)
	return Reply{Revision: revision}, err
}

func replyOf(token string, stamp time.Time) (Reply, error) {
	reply, err := revisionOf(token)
	reply.Stamp = consent.TimeOf(stamp)
	return reply, err
}

// recordedEvents returns the events of the given subjects, including all previously acknowledged
// writes.
func (r *replica) recordedEvents(subjects []string) (map[string][]Event, error) {
	all := map[string][]Event{}
	for _, subject := range subjects {
		if subject == PolicySubject {
			var err error
			if all[subject], err = r.recordedPolicies(); err != nil {
				return nil, err
			}
			continue
		}
		for page := ""; ; {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			reply, err := r.records.ListEvents(ctx, &consentv1.ListEventsRequest{
				Subject: subject, PageSize: 1000, PageToken: page,
				Consistency: &consentv1.Consistency{
					Requirement: &consentv1.Consistency_FullyConsistent{FullyConsistent: true},
				},
			})
			cancel()
			if err != nil {
				return nil, fmt.Errorf("listing the events of %s on %s: %w", subject, r.id, err)
			}
			for _, e := range reply.GetEvents() {
				as, err := replyOf(e.GetRevision(), e.GetStamp().AsTime())
				if err != nil {
					return nil, err
				}
				all[subject] = append(all[subject], Event{
					Reference: e.GetEvent().GetEvidence().GetReference(), Revision: as.Revision,
					Stamp: as.Stamp,
					Dated: consent.TimeOf(e.GetEvent().GetOccurredAt().AsTime()),
				})
			}
			if page = reply.GetNextPageToken(); page == "" {
				break
			}
		}
	}
	return all, nil
}

// recordedPolicies returns the policy versions written by the workload.
func (r *replica) recordedPolicies() (all []Event, err error) {
	for version := int64(PolicyVersions + 1); ; version++ {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		reply, err := r.policies.GetPolicy(ctx, &consentv1.GetPolicyRequest{
			Tenant: PolicyTenant, Version: version,
		})
		cancel()
		switch {
		case reasonOf(err) == "UNKNOWN_VERSION":
			return all, nil
		case err != nil:
			return nil, fmt.Errorf("listing the policies on %s: %w", r.id, err)
		}
		p := reply.GetPolicy()
		as, err := replyOf(p.GetRevision(), p.GetPutAt().AsTime())
		if err != nil {
			return nil, err
		}
		all = append(all, PolicyVersionEvent(version, p.GetDocument(), as.Revision, as.Stamp))
	}
}
