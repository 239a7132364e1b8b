package health

import (
	"testing"

	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

func TestAddressed(t *testing.T) {
	const remove = "consentd cluster remove n1"
	for _, tt := range []struct {
		command, peer string
		listen        []string
		wantAdded     string
	}{
		{remove, "n2:7435", []string{"10.0.0.2:7433"}, " --addr 10.0.0.2:7433"},
		{remove, "n2:7435", []string{"unix:///run/s.sock", "0.0.0.0:7433"}, " --addr n2:7433"},
		{remove, "n2:7435", []string{"127.0.0.1:1", ":7433"}, " --addr n2:7433"},
		{remove, "[fd00::2]:7435", []string{"[::]:7433"}, " --addr [fd00::2]:7433"},
		{remove, "127.0.0.1:7435", []string{"127.0.0.1:7433"}, " --addr 127.0.0.1:7433"},
		{remove, "n2:7435", []string{"localhost:7433"}, ""},
		{remove + " --addr n3:7433", "n2:7435", []string{":7433"}, ""},
		{"consentd cluster backup lost.backup --data-dir data", "n2:7435", []string{":7433"}, ""},
	} {
		stopped, running := Member{}, Member{Report: &peerv1.ReportResponse{Listen: tt.listen}}
		stopped.Address, running.Address = "n1:7435", tt.peer
		c := Cluster{Members: []Member{stopped, running}}

		if got, want := c.Addressed([]string{tt.command})[0], tt.command+tt.wantAdded; got != want {
			t.Errorf("Addressed(%q) with %v = %q, want %q", tt.command, tt.listen, got, want)
		}
	}
}
