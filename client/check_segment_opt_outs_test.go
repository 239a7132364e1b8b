package client

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestOptOutTimes reads many chunks while the servers restart. Anna has consented again since her
// withdrawal, and the near cache holds that decision.
func TestOptOutTimes(t *testing.T) {
	r := newFixture(t, 2)
	c := r.dial(t, WithNearCache(16<<20), WithLogger(slog.New(slog.DiscardHandler)))
	withdrawnAt := time.Now().Add(-2 * time.Hour).Truncate(time.Millisecond).UTC()
	request := withdrawal(anna)
	request.Events[0].OccurredAt = timestamppb.New(withdrawnAt)
	if _, err := c.Write(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	if !c.Allowed(t.Context(), anna, newsletter) {
		t.Fatal("Allowed(anna) = false, want true after her new consent")
	}

	ids := slices.Repeat([]string{anna, nobody, "undefined"}, 2*chunkSubjects)
	var asked []string
	chunks := 0
	segment := Segment{Permission: newsletter}
	for chunk, err := range c.OptOutTimes(t.Context(), segment, slices.Values(ids)) {
		if err != nil {
			t.Fatal(err)
		}

		wantTimes := make([]time.Time, len(chunk.Subjects))
		var wantUnusable []int
		for i, id := range chunk.Subjects {
			switch id {
			case anna:
				wantTimes[i] = withdrawnAt
			case "undefined":
				wantUnusable = append(wantUnusable, i)
			}
		}
		if !slices.Equal(chunk.Times, wantTimes) || !slices.Equal(chunk.Unusable, wantUnusable) {
			t.Fatalf("chunk %d begins with %v and unusable %v, want %v and %v", chunks,
				chunk.Times[:3], chunk.Unusable[:min(3, len(chunk.Unusable))], wantTimes[:3],
				wantUnusable[:3])
		}
		asked = append(asked, chunk.Subjects...)

		if chunks++; chunks%2 == 0 {
			one := r.servers[chunks/2%2]
			one.kill()
			r.servers[chunks/2%2] = r.serve(t, one.address)
		}
	}
	if !slices.Equal(asked, ids) {
		t.Errorf("OptOutTimes() returned %d subjects, want all %d in order", len(asked), len(ids))
	}
}

// fixedSegments responds to every segment with the same message or error.
type fixedSegments struct {
	consentv1.UnimplementedPermissionServiceServer
	answers  []byte
	unusable []uint32
	err      error
}

func (s fixedSegments) CheckSegment(stream consentv1.PermissionService_CheckSegmentServer) error {
	if s.err != nil {
		return s.err
	}
	return stream.Send(&consentv1.CheckSegmentResponse{Answers: s.answers, Unusable: s.unusable})
}

func TestOptOutTimesNeverMistakesAFailureForNoOptOut(t *testing.T) {
	testlong.Skip(t)
	for name, tt := range map[string]struct {
		server fixedSegments
		want   error
	}{
		"unknown form": {fixedSegments{err: invalid("segment.form", "")}, consent.ErrUpgrade},
		"other field":  {fixedSegments{err: invalid("segment.tenant", "")}, ErrInvalid},
		"no answers":   {fixedSegments{}, consent.ErrUpgrade},
		"a decision":   {fixedSegments{answers: []byte{0}}, consent.ErrUpgrade},
		"two times":    {fixedSegments{answers: make([]byte, 16)}, consent.ErrUpgrade},
		"invalid index": {
			fixedSegments{answers: make([]byte, 8), unusable: []uint32{1}}, ErrInternal,
		},
	} {
		c := dial(t, fakeServer(t, func(s *grpc.Server) {
			consentv1.RegisterPermissionServiceServer(s, tt.server)
		}))

		var errs []error
		segment := Segment{Permission: newsletter}
		for chunk, err := range c.OptOutTimes(t.Context(), segment, slices.Values([]string{anna})) {
			errs = append(errs, err)
			if len(chunk.Times) > 0 {
				t.Errorf("%s: OptOutTimes() = %v, want no times", name, chunk.Times)
			}
		}
		if len(errs) != 1 || !errors.Is(errs[0], tt.want) {
			t.Fatalf("%s: OptOutTimes() = %v, want %v", name, errs, tt.want)
		}

		advisesUpgrade := strings.Contains(errs[0].Error(), "upgrade the replicas and sidecars")
		if advisesUpgrade != errors.Is(tt.want, consent.ErrUpgrade) {
			t.Errorf("%s: OptOutTimes() = %q, want the advice to upgrade only with ErrUpgrade",
				name, errs[0])
		}
		if got := c.Unanswered(); got != 0 {
			t.Errorf("%s: Unanswered() = %d, want 0", name, got)
		}
	}
}
