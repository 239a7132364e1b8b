package client

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/test/logtest"
)

func TestEndOfOutageIsLogged(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		log := new(logtest.Recorder)
		c, network := dialNetwork(t, oneAddress, WithLogger(log.Logger()))
		c.Allowed(t.Context(), anna, newsletter)
		network.setDown(true, 0)
		c.Allowed(t.Context(), anna, newsletter)
		network.setDown(false, 0)

		// The first success comes too soon after the failure to be logged as a recovery.
		for i, want := range []int{0, 1, 1} {
			time.Sleep(3 * time.Second)
			q := Question{Subject: anna, Permission: newsletter}
			if _, err := c.Check(t.Context(), q); err != nil {
				t.Fatal(err)
			}
			if got := len(log.Lines("checks are succeeding again")); got != want {
				t.Errorf("check %d: got %d recovery log lines, want %d:\n%s", i, got, want, log)
			}
		}
	})
}
