package server

import (
	"context"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// callerService implements CallerService, which returns a caller's name and roles.
type callerService struct {
	consentv1.UnimplementedCallerServiceServer
	*sharedState
}

func (s *callerService) GetCaller(
	ctx context.Context, _ *consentv1.GetCallerRequest,
) (*consentv1.GetCallerResponse, error) {
	if s.Callers == nil {
		return &consentv1.GetCallerResponse{Roles: s.gate.LocalRoles(ctx).Names()}, nil
	}

	// The caller may have expired or been removed since the interceptor admitted the call.
	caller, err := s.gate.Authenticate(ctx)
	if err != nil {
		return nil, rpcerror.Public(err)
	}
	return &consentv1.GetCallerResponse{Name: caller.Name, Roles: caller.Roles.Names()}, nil
}
