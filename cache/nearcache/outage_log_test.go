package nearcache

import (
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/logtest"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestOutageLog fails every change stream for a while, and then lets one succeed.
func TestOutageLog(t *testing.T) {
	for name, tt := range map[string]struct {
		duration time.Duration
		want     int // number of warnings and of recovery lines
	}{
		"failover":        {time.Nanosecond, 0},
		"leader election": {time.Second, 0},
		"outage":          {8 * time.Second, 1},
	} {
		t.Run(name, func(t *testing.T) {
			log := new(logtest.Recorder)
			inBubble(t, func(o *Options) { o.Logger = log.Logger() }, func(r *fixture) {
				r.stream.Begin(10)
				for began := time.Now(); time.Since(began) < tt.duration; {
					r.stream.Over <- status.Error(codes.Unavailable, "gone")
					r.waitReopened()
				}
				r.stream.Begin(10)
				r.stream.Prove(10)
			})

			warnings, ends := len(log.Warnings()), len(log.Lines("change stream established"))
			if warnings != tt.want || ends != tt.want {
				t.Errorf("got %d warnings and %d recoveries, want %d of each:\n%s",
					warnings, ends, tt.want, log)
			}
		})
	}
}
