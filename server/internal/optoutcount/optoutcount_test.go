package optoutcount

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/peer"
)

// The tests of package server cover which requests are counted.

type fixedCaller string

func (c *fixedCaller) CallerName(context.Context) string { return string(*c) }

func TestEachSenderIsLoggedOncePerInterval(t *testing.T) {
	var log strings.Builder
	var caller fixedCaller
	now := time.Now()
	c := New(&caller, slog.New(slog.NewTextHandler(&log, nil)), func() time.Time { return now })

	for port, step := range []struct {
		name       string
		caller     fixedCaller
		host       string
		after      time.Duration
		wantLogged bool
	}{
		{"first failure", "shop", "127.0.0.1", 0, true},
		{"new connection", "shop", "127.0.0.1", 0, false},
		{"another host", "shop", "127.0.0.2", 0, true},
		{"another caller", "crm", "127.0.0.1", 0, true},
		{"next interval", "shop", "127.0.0.1", logInterval, true},
	} {
		log.Reset()
		caller = step.caller
		now = now.Add(step.after)
		from := &peer.Peer{Addr: &net.TCPAddr{IP: net.ParseIP(step.host), Port: port}}

		c.Rejected(peer.NewContext(t.Context(), from),
			consentv1.RecordService_WriteEvents_FullMethodName, consent.ErrNotReady)
		if got := log.Len() > 0; got != step.wantLogged {
			t.Errorf("%s: logged = %t, want %t", step.name, got, step.wantLogged)
		}
	}
}
