package clustercmd

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
)

// TestWaitRenewedByProgress checks that the wait deadline is extended only while a member makes
// progress. In every case, the member becomes healthy after ten minutes.
func TestWaitRenewedByProgress(t *testing.T) {
	t.Parallel()
	const healthyAfter = 10 * time.Minute
	const mib = 1 << 20
	starting := func(mib uint64) memberOutput {
		return memberOutput{Because: fmt.Sprintf(
			"can't be asked (this replica is starting, and has read or written %d MiB)", mib)}
	}
	trailing := func(applied, lag, diskIOBytes uint64) memberOutput {
		return memberOutput{Applied: &applied, TrailsLeaderBy: &lag, diskIOBytes: diskIOBytes}
	}

	for _, tt := range []struct {
		name     string
		isFixed  bool // --wait-timeout is set
		member   func(second uint64) memberOutput
		wantTook time.Duration
	}{
		{"a start", false, starting, healthyAfter},
		{"a start with --wait-timeout", true, starting, maxStall},
		{"a start that hangs", false, func(s uint64) memberOutput {
			return starting(min(s, 30))
		}, 30*time.Second + maxStall},
		{"a crash loop", false, func(s uint64) memberOutput {
			return starting(s % 31)
		}, 30*time.Second + maxStall},
		{"a catch-up", false, func(s uint64) memberOutput {
			return trailing(s, 1000-s, 0)
		}, healthyAfter},
		{"a replay of its own log", false, func(s uint64) memberOutput {
			return memberOutput{Applied: &s, LastIndex: new(uint64(1000))}
		}, healthyAfter},
		{"a snapshot, and a catch-up with a larger backlog", false, func(s uint64) memberOutput {
			if s < 300 {
				return trailing(0, 1000+10*s, s*mib)
			}
			return trailing(20*s, 4000-s*2, s*mib)
		}, healthyAfter},
		{"falling behind", false, func(s uint64) memberOutput {
			return trailing(s, 1000+s, s*mib)
		}, maxStall},
		{"a full disk", false, func(s uint64) memberOutput {
			return trailing(s, 0, s*mib)
		}, maxStall},
		{"unreachable", false, func(uint64) memberOutput { return memberOutput{} }, maxStall},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				read := func(context.Context) (*clusterOutput, error) {
					m := tt.member(uint64(time.Since(began) / time.Second))
					m.Healthy = time.Since(began) >= healthyAfter
					return &clusterOutput{Leader: "n1", Members: []memberOutput{m}}, nil
				}

				limit := waitLimit{time: maxStall, isRenewed: !tt.isFixed}
				_, err := pollUntilHealthy(t.Context(), new(cli.Context), limit, read)
				took := time.Since(began)
				if took != tt.wantTook || (err == nil) != (tt.wantTook == healthyAfter) {
					t.Errorf("pollUntilHealthy() = %v after %s, want error: %t after %s",
						err, took, tt.wantTook != healthyAfter, tt.wantTook)
				}
			})
		})
	}
}

// A new replica hears from the leader before it has received the list of members. It may then
// replay older lists, which lack it too.
func TestWaitsUntilNewReplicaIsMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n1, n2 := memberOutput{ID: "n1", Healthy: true}, memberOutput{ID: "n2", Healthy: true}
		lists := [][]memberOutput{{}, {n1}, {n1, n2}}
		read := func(context.Context) (*clusterOutput, error) {
			out := &clusterOutput{NodeID: "n2", Leader: "n1", Members: lists[0]}
			lists = lists[1:]
			return out, nil
		}

		out, err := pollUntilHealthy(t.Context(), new(cli.Context), waitLimit{time: maxStall}, read)
		if err != nil || len(out.Members) != 2 {
			t.Errorf("pollUntilHealthy() = members %v, %v, want n1 and n2", out.Members, err)
		}
	})
}
