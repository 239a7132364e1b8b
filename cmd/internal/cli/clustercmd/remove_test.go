package clustercmd

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// slowRemover answers a removal once its status has been polled a number of times.
type slowRemover struct {
	consentv1.UnimplementedClusterServiceServer
	reply *consentv1.RemoveMemberResponse
	stage string
	polls int

	polled      chan struct{}
	hadDeadline atomic.Bool
}

func (s *slowRemover) GetClusterStatus(
	context.Context, *consentv1.GetClusterStatusRequest,
) (*consentv1.GetClusterStatusResponse, error) {
	s.polled <- struct{}{}
	return &consentv1.GetClusterStatusResponse{RestoreStage: s.stage}, nil
}

func (s *slowRemover) RemoveMember(
	ctx context.Context, _ *consentv1.RemoveMemberRequest,
) (*consentv1.RemoveMemberResponse, error) {
	_, hasDeadline := ctx.Deadline()
	s.hadDeadline.Store(hasDeadline)

	for range s.polls {
		select {
		case <-s.polled:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return s.reply, nil
}

// abandon runs cluster remove --gone-for-good against s.
func (s *slowRemover) abandon(t *testing.T, flags ...string) clitest.Result {
	t.Helper()
	s.polled = make(chan struct{}, 1000)
	addr := clitest.StartFake(t, func(server *grpc.Server) {
		consentv1.RegisterClusterServiceServer(server, s)
	})
	return clitest.Ask(t, addr, append([]string{"cluster", "remove", "n1", "--gone-for-good"},
		flags...)...)
}

func TestRemovalSaysWhetherToRestartClients(t *testing.T) {
	t.Parallel()
	lost := new(consentv1.MemberStop)
	type reply = consentv1.RemoveMemberResponse
	for name, tt := range map[string]struct {
		reply        *reply
		needsRestart bool
	}{
		"new epoch":        {&reply{Lost: lost, NewEpoch: new(true)}, false},
		"diverged member":  {&reply{Lost: lost, NewEpoch: new(false)}, false},
		"no memory":        {&reply{Lost: lost, NewEpoch: new(false), NewEpochError: "full"}, true},
		"older, no loss":   {&reply{}, false},
		"older, with loss": {&reply{Lost: lost}, true},
	} {
		t.Run(name, func(t *testing.T) {
			for format, advice := range map[string]string{
				"table": "restart the clients", "json": `"restart_clients": true`,
			} {
				got := (&slowRemover{reply: tt.reply}).abandon(t, "-o", format)
				if got.Code != 0 || strings.Contains(got.Stdout, advice) != tt.needsRestart {
					t.Errorf("cluster remove -o %s = %+v, want code 0, and %q: %t",
						format, got, advice, tt.needsRestart)
				}
			}
		})
	}
}

func TestRemovalOutlastsTheTimeoutOnlyForANewEpoch(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	reply := &consentv1.RemoveMemberResponse{NewEpoch: new(true)}

	working := &slowRemover{reply: reply, stage: "starting a new epoch", polls: 4}
	if got := working.abandon(t, "--timeout", "2s"); got.Code != 0 || working.hadDeadline.Load() {
		t.Errorf("cluster remove during a transfer = %+v with deadline: %t, want code 0 and none",
			got, working.hadDeadline.Load())
	}

	hung := &slowRemover{reply: reply, polls: 1000}
	got := hung.abandon(t, "--timeout", "2s")
	if !strings.Contains(got.Stderr, "timed out after 2s") {
		t.Errorf("cluster remove without a transfer = %+v, want a timeout", got)
	}
}
