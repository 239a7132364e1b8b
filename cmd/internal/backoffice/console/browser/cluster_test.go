package browser

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/consentd/consentd/internal/test/testwait"
)

// TestLostReplica stops one of three replicas and checks that the cluster page reports the failure
// and the recovery without a manual reload.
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
	var serve []string // the command of the last replica
	var stop func()
	for i, address := range addresses {
		id := fmt.Sprintf("n%d", i+1)
		serve = []string{"serve", "--data-dir", filepath.Join(s.dir, "data-"+id),
			"--node-id", id, "--listen", address, "--ops-listen", "127.0.0.1:0", "--raft-listen",
			"127.0.0.1:0", "--join", s.address, "--bootstrap-expect", "3", "--callers", s.callers(),
			"--pseudonym-key-file", key, "--max-staleness=30s", "--election-timeout=2s"}
		_, stop = start(t, s.dir, serve...)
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

	// Selecting a command focuses it. The selection survives updates, until the advice is outdated.
	const command = "consentd cluster remove n3"
	b.wait(`document.querySelector("#help pre")?.textContent.startsWith("` + command + `")`)
	b.do(chromedp.Focus(chromedp.CSS("#help pre")))
	ask[bool](b, `getSelection().selectAllChildren(document.activeElement) ?? true`)
	ask[bool](b, `!!(document.querySelector("#help h2").textContent = "outdated")`)
	b.wait(`document.querySelector("#help h2").textContent === "For IT"`)
	if got := ask[string](b, `getSelection().toString()`); !strings.HasPrefix(got, command) {
		t.Errorf("selection after an update = %q, want %q", got, command)
	}

	start(t, s.dir, serve...)
	b.wait(`document.querySelector("h1").textContent === "All is well"`)
	b.wait(`!document.querySelector("#help pre")`)

	s.stopConsole()
	b.wait(`!document.querySelector("[data-lost]").hidden`)
}
