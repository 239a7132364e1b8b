package health

import (
	"fmt"
	"strings"
	"testing"

	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"google.golang.org/protobuf/proto"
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
		{"consentd cluster merge --data-dir data", "n2:7435", []string{":7433"}, " --addr n2:7433"},
	} {
		stopped, running := Member{}, Member{Report: &peerv1.ReportResponse{Listen: tt.listen}}
		stopped.Address, running.Address = "n1:7435", tt.peer
		c := Cluster{Members: []Member{stopped, running}}

		if got, want := c.Addressed([]string{tt.command})[0], tt.command+tt.wantAdded; got != want {
			t.Errorf("Addressed(%q) with %v = %q, want %q", tt.command, tt.listen, got, want)
		}
	}
}

func TestPartialAuthentication(t *testing.T) {
	type reports = []*peerv1.ReportResponse
	on := &peerv1.ReportResponse{RequiresAuthentication: proto.Bool(true)}
	off := &peerv1.ReportResponse{RequiresAuthentication: proto.Bool(false)}
	older := &peerv1.ReportResponse{}

	for _, tt := range []struct {
		name    string
		reports reports
		want    string // the warning up to its colon
	}{
		{"all", reports{on, on, on}, ""},
		{"none", reports{off, off, off}, ""},
		{"all, with an older member", reports{on, older, on}, ""},
		{"none, with an older member", reports{off, older, off}, ""},
		{"all, with an unreachable member", reports{on, nil, on}, ""},
		{"some", reports{on, off, on}, "authentication is enabled on n1, n3, but not on n2"},
		{"some, with unknown members", reports{off, older, nil, on},
			"authentication is enabled on n4, but not on n1"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var c Cluster
			for i, report := range tt.reports {
				m := Member{Report: report}
				m.ID = fmt.Sprint("n", i+1)
				c.Members = append(c.Members, m)
			}

			warning := c.PartialAuthentication()
			if got, _, _ := strings.Cut(warning, ":"); got != tt.want {
				t.Errorf("PartialAuthentication() = %q, want %q", warning, tt.want)
			}
		})
	}
}
