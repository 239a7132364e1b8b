package recordcmd

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// limitRetractions returns the address of a server that accepts n retractions for an id, and then
// says that its history is too long. It accepts one at a time.
func (s *bulkShop) limitRetractions(id string, n int64) (addr string) {
	var written atomic.Int64
	return s.proxy(func(_ context.Context, request any) error {
		write, _ := request.(*consentv1.WriteEventsRequest)
		if !hasEventOf(write.GetEvents(), id) {
			return nil
		}

		if len(write.GetEvents()) > 1 || written.Load() == n {
			return clitest.StatusError(s.t, codes.FailedPrecondition, "HISTORY_TOO_LONG", "long")
		}
		if !write.GetValidateOnly() {
			written.Add(1)
		}
		return nil
	})
}

// TestLongHistoryIsSkipped links the id with the long history to another id in the file.
func TestLongHistoryIsSkipped(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	s.write(grantOf("anna"), grantOf("ben"), grantOf("guest"), grantOf("guest"))
	s.write(linkOf("ben", "guest"))
	wrong := s.list("GRANTED", "anna", "guest", "ben")
	addr := s.limitRetractions("guest", 0)

	retract := func(flag string) retractSummary {
		got := clitest.Ask(t, addr, s.retractArgs(wrong, flag, "-o", "json")...)
		wantResult(t, got, cli.ExitFailed, "wrong.ndjson:2: skipped 2 events of guest")
		if strings.Contains(got.Stderr, "all events were already retracted") {
			t.Errorf("stderr = %q, want no claim that the repair is complete", got.Stderr)
		}
		return clitest.Decode[retractSummary](t, got.Stdout)
	}

	want := retractSummary{
		DryRun: true, Events: 2, IDs: 2, Kinds: map[string]int{"GRANTED": 2}, Denied: idsByPhone(2),
	}
	wantSummary(t, retract("--dry-run"), want)
	s.wantRetractions(0, "anna", "ben")

	want.DryRun = false
	wantSummary(t, retract("--yes"), want)
	s.wantRetractions(2, "anna", "ben")

	wantSummary(t, retract("--yes"), retractSummary{AlreadyRetracted: 2})
}

// TestHistoryBecomesTooLong lets the first retraction use up an id's budget.
func TestHistoryBecomesTooLong(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	s.write(grantOf("anna"), grantOf("guest"), grantOf("guest"), grantOf("guest"))
	s.write(withdrawalOf("guest"))

	args := s.retractArgs(s.list("", "guest", "anna"), "--yes", "-o", "json")
	got := clitest.Ask(t, s.limitRetractions("guest", 1), args...)
	wantResult(t, got, cli.ExitFailed, "wrong.ndjson:2: skipped 3 events of guest")
	wantSummary(t, clitest.Decode[retractSummary](t, got.Stdout), retractSummary{
		Events: 2, IDs: 2, Kinds: map[string]int{"GRANTED": 2},
		Denied: idsByPhone(1), Incomplete: true,
	})
	s.wantRetractions(2, "anna", "guest")
	s.wantAllowed("guest", false)
}

// TestRemedyCanBeCopied uses a tenant and an id that a bare command line would get wrong.
func TestRemedyCanBeCopied(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	policy := clitest.WriteFile(t, "policy.yaml", "purposes: {ads: {bases: [consent]}}")
	clitest.Must(t, s.addr, "policy", "apply", policy, "--tenant", "b")
	clitest.Must(t, s.addr, "record", "suppress", "--tenant", "b", "--", "-x y")
	wrong := clitest.Must(t, s.addr, "subject", "history", "--tenant", "b", "--ids",
		clitest.WriteFile(t, "ids.txt", "-x y"))

	args := s.retractArgs(wrong, "--dry-run", "--tenant", "b")
	got := clitest.Ask(t, s.limitRetractions("-x y", 0), args...)
	wantResult(t, got, cli.ExitFailed, "consentd record erase --tenant b -- '-x y'\n")
}

// TestRemediesForLongHistory runs the printed commands for an id that the server really rejects.
func TestRemediesForLongHistory(t *testing.T) {
	testlong.SkipUnlessFull(t)
	t.Parallel()
	for _, remedy := range []string{"erase", "invalidate"} {
		t.Run(remedy, func(t *testing.T) {
			t.Parallel()
			s := newBulkShop(t)
			at := time.Now().Add(-time.Hour)
			s.writeEach(slices.Repeat([]string{"guest"}, 15_200), func(id string) *consentv1.Event {
				at = at.Add(time.Millisecond)
				grant := grantOf(id)
				grant.OccurredAt = timestamppb.New(at)
				return grant
			})
			s.write(grantOf("anna"), grantOf("ben"))
			s.write(linkOf("anna", "guest"), linkOf("ben", "guest"))

			got := s.retract(s.list("GRANTED", "guest", "anna"), "--yes", "--timeout", "2m")
			wantResult(t, got, cli.ExitFailed, "skipped 15200 events of guest")
			s.wantAllowed("anna", false)
			s.wantAllowed("guest", true)

			placeholders := strings.NewReplacer("OTHER_ID", "ben", "PERMISSION", byPhone)
			for _, verb := range []string{"unlink", remedy} {
				command := regexp.MustCompile("record " + verb + " .*").FindString(got.Stderr)
				clitest.Must(t, s.addr, strings.Fields(placeholders.Replace(command))...)
			}
			s.wantAllowed("guest", false)
			s.wantAllowed("ben", true)
		})
	}
}
