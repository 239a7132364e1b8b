package clustercmd

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// TestMixedVersionHistories writes long random histories to a mixed-version cluster. All replicas
// must end up with the same state.
func TestMixedVersionHistories(t *testing.T) {
	t.Parallel()
	c := clitest.LastRelease.Cluster(t, 3)
	c.WaitStatus(t, c.Members[0], "a cluster of three", clitest.Healthy(3, 3))
	runAs(t, c, c.Members[0], clitest.Plain)
	sdk := dialSDK(t, strings.Join(c.Addrs(), ","))
	random := rand.New(rand.NewPCG(1, 2))
	began := time.Now().Add(-time.Hour)
	for batch := range 60 {
		events := make([]*consentv1.Event, 40)
		for i := range events {
			events[i] = randomEvent(random, began.Add(time.Duration(40*batch+i)*time.Second))
		}

		// The last release rejects the retry of a write that this release has corrected and
		// recorded.
		_, err := sdk.Write(t.Context(), &consentv1.WriteEventsRequest{Events: events})
		if err != nil && !errors.Is(err, consent.ErrRequestReused) {
			t.Fatal(err)
		}
		if batch == 40 { // a restart clears in-memory state
			runAs(t, c, c.Members[0], clitest.Plain)
		}
	}
	wantSameState(t, c)
}

// randomEvent returns a random event for one of three people. The event may be a replay or arrive
// out of order.
func randomEvent(random *rand.Rand, now time.Time) *consentv1.Event {
	kinds := []consentv1.EventKind{
		consentv1.EventKind_EVENT_KIND_GRANTED, consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		consentv1.EventKind_EVENT_KIND_USED, consentv1.EventKind_EVENT_KIND_CONFIRMED,
		consentv1.EventKind_EVENT_KIND_SUPPRESSED, consentv1.EventKind_EVENT_KIND_UNSUPPRESSED,
	}
	permission := []string{"newsletter/email", "recommendations/web"}[random.IntN(2)]
	e := &consentv1.Event{
		Subject: fmt.Sprint("person-", random.IntN(3)), Kind: kinds[random.IntN(len(kinds))],
	}
	if e.GetKind() < consentv1.EventKind_EVENT_KIND_SUPPRESSED {
		e.Scope = &consentv1.Scope{Permissions: []string{permission}}
	}
	needsEvidence := e.GetKind() == consentv1.EventKind_EVENT_KIND_GRANTED ||
		e.GetKind() == consentv1.EventKind_EVENT_KIND_UNSUPPRESSED
	if needsEvidence || random.IntN(2) == 0 {
		e.Evidence = &consentv1.Evidence{
			Reference: fmt.Sprint("form-", random.IntN(40)), Source: "shop", NoticeVersion: 3,
			Method: consentv1.Method_METHOD_WEB_FORM,
		}
	}
	if random.IntN(3) > 0 {
		late := time.Duration(max(0, random.IntN(20)-15)) * time.Minute
		e.OccurredAt = timestamppb.New(now.Add(-late))
	}
	return e
}
