package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestSwitchToNarrowRoles upgrades the checklist's deployment from 0.9.0, which lacks the narrow
// roles. It then narrows the roles of an application that keeps sending opt-outs and erasures.
func TestSwitchToNarrowRoles(t *testing.T) {
	t.Parallel()
	site := newChecklistSite(t)
	list := filepath.Join(site.folder, "callers.yaml")
	narrow := readText(t, list)
	setCallers := func(text string) {
		writeText(t, list+".new", text)
		if err := os.Rename(list+".new", list); err != nil {
			t.Fatal(err)
		}
	}

	setCallers(strings.NewReplacer("forms", "record", "erase-person", "erase").Replace(narrow))
	site.program = clitest.Release("0.9.0")
	site.startServers(t)

	shop := site.caller(t, "shop", site.sidecarAddr)
	direct := site.caller(t, "shop", site.replicaAddrs)
	senders := []*optOutSender{startOptOuts(shop, "near"), startOptOuts(direct, "direct")}

	site.program = clitest.Plain
	site.restartReplicas(t)
	site.sidecar.Stop(t)
	site.startSidecar(t)

	setCallers(narrow)
	for addr := range strings.SplitSeq(site.replicaAddrs, ",") {
		service := consentv1.NewCallerServiceClient(site.caller(t, "shop", addr).dial().Conn())
		testwait.For(t, "the new roles", func() bool {
			caller, _ := service.GetCaller(t.Context(), &consentv1.GetCallerRequest{})
			return strings.Join(caller.GetRoles(), ",") == "check-only,forms,erase-person"
		})
	}

	for _, sender := range senders {
		ids := sender.stop()
		allowed, err := sender.sdk.Filter(t.Context(), "recommendations", ids)
		if err != nil || len(allowed) > 0 {
			t.Errorf("Filter(%d opted-out ids) = %q, %v, want none", len(ids), allowed, err)
		}
	}
	for _, server := range site.replicas {
		for _, line := range server.Log.Text.Lines("refused a call") {
			t.Errorf("a replica logged a rejected call, want none: %s", line)
		}
	}
}

// optOutSender alternates between forms with an opt-out and erasures. No call may fail.
type optOutSender struct {
	caller   *checklistCaller
	sdk      *client.Client
	stopping chan struct{}
	running  sync.WaitGroup
	ids      []string
}

func startOptOuts(c *checklistCaller, prefix string) *optOutSender {
	s := &optOutSender{
		caller: c, sdk: c.dial(client.WithWriteTimeout(clitest.Timeout)),
		stopping: make(chan struct{}),
	}
	c.Cleanup(s.running.Wait)

	s.running.Go(func() {
		for isLast := false; !isLast; {
			select {
			case <-c.Context().Done():
				return
			case <-s.stopping:
				isLast = true
			case <-time.After(100 * time.Millisecond):
			}
			s.send(c.Context(), fmt.Sprint(prefix, "-", len(s.ids)))
		}
	})
	return s
}

func (s *optOutSender) send(ctx context.Context, id string) {
	s.ids = append(s.ids, id, id+"-erased")
	err := s.sdk.RecordForm(ctx, client.Form{
		Subject: id, Choices: map[string]bool{"recommendations": false},
		Reference: "forms/" + id, Source: "settings", Method: "web_form", SubmittedAt: time.Now(),
	})
	if err != nil {
		s.caller.Errorf("RecordForm(%s) = %v, want nil", id, err)
	}
	if err := s.sdk.Erase(ctx, id+"-erased"); err != nil {
		s.caller.Errorf("Erase(%s-erased) = %v, want nil", id, err)
	}
}

// stop sends once more, and returns all ids that were sent.
func (s *optOutSender) stop() []string {
	close(s.stopping)
	s.running.Wait()
	return s.ids
}
