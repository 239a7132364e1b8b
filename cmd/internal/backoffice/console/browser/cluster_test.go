package browser

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testwait"
)

// TestLostReplica stops one of three replicas and checks that the cluster page reports the failure
// without a manual reload.
func TestLostReplica(t *testing.T) {
	skipWithoutChromium(t)
	s := &shop{t: t, dir: shortDir(t)}
	s.addCaller("mara.vogel", "officer")
	s.addCaller("operator", "policy,observe")
	key := filepath.Join(s.dir, "key")
	if out, err := consentd(t, "keys", "new", key).CombinedOutput(); err != nil {
		t.Fatalf("keys new failed: %v: %s", err, out)
	}
	var addresses []string
	for i := range 3 {
		addresses = append(addresses, fmt.Sprintf("unix://%s/n%d", s.dir, i+1))
	}
	s.address = strings.Join(addresses, ",")
	var stop func()
	for i, address := range addresses {
		id := fmt.Sprintf("n%d", i+1)
		_, stop = start(t, s.dir, "serve", "--data-dir", filepath.Join(s.dir, "data-"+id),
			"--node-id", id, "--listen", address, "--ops-listen", "127.0.0.1:0", "--raft-listen",
			"127.0.0.1:0", "--join", s.address, "--bootstrap-expect", "3", "--callers", s.callers(),
			"--pseudonym-key-file", key, "--max-staleness=30s", "--election-timeout=2s")
	}
	access := []string{"--addr", s.address, "--token-file", s.tokenFile("operator")}
	testwait.For(t, "the cluster to form", func() bool {
		status := append([]string{"cluster", "status"}, access...)
		return consentd(t, status...).Run() == nil
	})
	apply := append([]string{"policy", "apply", shopFiles + "policy.yaml"}, access...)
	if out, err := consentd(t, apply...).CombinedOutput(); err != nil {
		t.Fatalf("policy apply failed: %v: %s", err, out)
	}

	b := s.officer()
	b.open("/cluster")
	b.wait(`document.querySelector("h1")?.textContent === "All is well"`)
	stop()
	b.wait(`document.querySelector("h1").textContent.includes("n3")`)
	b.inspect("cluster-failing")
	s.stopConsole()
	b.wait(`!document.querySelector("[data-lost]").hidden`)
}
