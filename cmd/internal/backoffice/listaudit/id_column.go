package listaudit

import (
	"context"
	"errors"
	"slices"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// ColumnUse describes what a program does with the ids of a list.
type ColumnUse struct {
	Server    *client.Client
	Tenant    string // the tenant that the client uses
	Question  client.Segment
	IsLasting bool              // see lists.ColumnUse
	Warner    lists.GuessWarner // see lists.ColumnUse
}

// ConfirmColumn calls [lists.Reader.ConfirmColumn] with a server's records. The command line and
// the console both use it, so they choose columns in the same way. Call it before New.
func ConfirmColumn(ctx context.Context, list *lists.Reader, use ColumnUse) error {
	return list.ConfirmColumn(optional(ctx), serverRecords(use), lists.ColumnUse{
		Permission: use.Question.Permission,
		IsLasting:  use.IsLasting,
		Warner:     use.Warner,
	})
}

// optional marks calls as optional, so that an authorization failure doesn't trigger an alert.
func optional(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, apierrors.OptionalCallHeader, "1")
}

// serverRecords implements lists.Records.
type serverRecords ColumnUse

func (s serverRecords) Count(ctx context.Context, ids []string) (int, error) {
	reply, err := s.count(ctx, ids)
	return int(reply.GetWithRecord()), err
}

func (s serverRecords) count(
	ctx context.Context, ids []string,
) (*consentv1.CountRecordsResponse, error) {
	service := consentv1.NewRecordServiceClient(s.Server.Conn())
	request := &consentv1.CountRecordsRequest{Tenant: s.Tenant, Subjects: ids}

	var reply *consentv1.CountRecordsResponse
	err := s.Server.Retry(ctx, func(ctx context.Context) (err error) {
		reply, err = service.CountRecords(ctx, request)
		return err
	})
	return reply, markUnsupported(err)
}

func (s serverRecords) Check(ctx context.Context, ids []string) ([]consent.Reason, error) {
	reasons := make([]consent.Reason, 0, len(ids))
	for chunk, err := range s.Server.CheckSegment(ctx, s.Question, slices.Values(ids)) {
		if err != nil {
			return nil, markUnsupported(err)
		}
		for i := range chunk.Asked() {
			reasons = append(reasons, chunk.Reason(i))
		}
	}
	return reasons, nil
}

// markUnsupported maps permanent errors to errors.ErrUnsupported: the caller lacks the role, or
// the tenant has no policy yet.
func markUnsupported(err error) error {
	permanent := []codes.Code{codes.PermissionDenied, codes.NotFound, codes.FailedPrecondition}
	isFinal := slices.Contains(permanent, status.Code(err))
	if isFinal && !errors.Is(err, client.ErrUnknownPermission) {
		return errors.ErrUnsupported
	}
	return err
}
