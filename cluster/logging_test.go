package cluster

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// TestWaitLogger: a long wait becomes a warning, and the next wait starts again at level info.
func TestWaitLogger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		l := waitLogger{log: slog.New(slog.NewTextHandler(&log, nil))}
		for range 20 {
			l.waiting("waiting")
			time.Sleep(time.Second)
		}
		if lines := strings.Count(log.String(), "level=INFO"); lines < 5 || lines > 7 ||
			strings.Contains(log.String(), "WARN") {
			t.Errorf("in 20 s:\n%s", log.String())
		}
		time.Sleep(waitWarnAfter)
		if l.waiting("waiting"); !strings.Contains(log.String(), "level=WARN msg=waiting waited=50s") {
			t.Errorf("after long:\n%s", log.String())
		}
		l.since = time.Time{}
		log.Reset()
		time.Sleep(waitLogInterval)
		if l.waiting("waiting"); !strings.Contains(log.String(), "level=INFO msg=waiting\n") {
			t.Errorf("the next time:\n%s", log.String())
		}
	})
}

// TestDiscoveryOfOwnAddressOnly: the log names the likely cause if a replica finds only itself.
func TestDiscoveryOfOwnAddressOnly(t *testing.T) {
	self := &peerv1.IntroduceResponse{NodeId: "a", Instance: []byte("a")}
	seen, err := newDiscovery(self, []peerInfo{{api: "api-a", IntroduceResponse: self}})
	if got := fmt.Sprint(seen.logFields()...); err != nil ||
		!strings.Contains(got, "addresses of the other replicas to --join") {
		t.Errorf("%s, %v", got, err)
	}
}
