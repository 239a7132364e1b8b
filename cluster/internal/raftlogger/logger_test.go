package raftlogger

import (
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/hashicorp/raft"
)

var errRefused = errors.New("refused")

// Raft logs several errors per second for an unreachable member. They are rate-limited per member.
func TestRaftErrorsAreLimited(t *testing.T) {
	var book logtest.Recorder
	log := New(book.Logger(), errRefused)
	for range 10 {
		log.Error("failed to heartbeat to", "peer", "a", "error", "no route")
		log.With("of", "raft").Error("failed to heartbeat to", "peer", "b", "error", "no route")
	}
	log.Error("failed to make requestVote RPC", "target", raft.Server{ID: "n1", Address: "a"},
		"error", "no route")
	if lines := book.Lines("level=INFO msg=\"failed to reach a replica\""); len(lines) != 2 {
		t.Errorf("got %d log lines for two unreachable members, want 2: %q", len(lines), lines)
	}
}

// codecError mimics the error that Raft's codec returns after a lost connection.
type codecError struct{ cause error }

func (e codecError) Error() string { return "msgpack decode error [pos 1615]: " + e.cause.Error() }

func (e codecError) Cause() error { return e.cause }

func TestDecodeErrorMessage(t *testing.T) {
	var book logtest.Recorder
	New(book.Logger(), errRefused).Error("failed to appendEntries to", "peer", "a", "error",
		codecError{net.ErrClosed})
	if lines := book.Lines("level="); len(lines) != 1 ||
		!strings.Contains(lines[0],
			`error="incomplete message: use of closed network connection"`) {
		t.Errorf("log lines = %q, want one line reporting an incomplete message", lines)
	}
}

// Routine Raft messages, such as those during a leadership transfer, aren't logged as warnings.
func TestRoutineRaftMessages(t *testing.T) {
	var book logtest.Recorder
	log := New(book.Logger(), errRefused)
	log.Error("failed to take snapshot", "error", errRefused)
	log.Warn("failed to contact", "server-id", raft.ServerID("n1"))
	log.Warn("rejecting vote request since we have a leader", "from", "a")
	log.Error("peer has newer term, stopping replication", "peer",
		raft.Server{ID: "n1", Address: "a"})
	for _, level := range []string{"INFO", "WARN", "ERROR"} {
		if lines := book.Lines("level=" + level); len(lines) > 0 {
			t.Errorf("%s log lines = %q, want none", level, lines)
		}
	}
	log.Error("failed to take snapshot", "error", "of the disk")
	log.Error("failed to send snapshot to", "peer", raft.Server{ID: "n1", Address: "a"})
	if lines := book.Lines("level=ERROR"); len(lines) != 2 ||
		!strings.Contains(lines[1], `peer="n1 at a"`) {
		t.Errorf("ERROR log lines = %q, want 2, with the peer named in the second", lines)
	}
}
