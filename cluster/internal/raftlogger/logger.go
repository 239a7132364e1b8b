// Package raftlogger adapts Raft's logging to slog, and adjusts the log levels for operators.
//
// Raft warns at every election and leadership transfer. The replica already logs leader changes, so
// this package logs why an election started and demotes the other election and transfer messages to
// debug level. Raft also logs several errors per second for an unreachable replica. These are
// limited to one line per replica every 10 s, at info level until restartGrace has passed and as
// warnings after that. Other errors keep their level, with the same rate limit.
package raftlogger

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/internal/lib/logs"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// Logger implements hclog.Logger.
type Logger struct {
	hclog.Logger // a null logger, which supplies the remaining methods
	log          *slog.Logger
	limiter      *logs.Limiter
	outages      *outages
	refusal      error // the expected snapshot error, logged at debug level
}

// New returns a logger for Raft. snapshotRefusal is the error that the state machine returns to
// skip a snapshot intentionally. It is logged at debug level.
func New(log *slog.Logger, snapshotRefusal error) *Logger {
	return &Logger{
		Logger:  hclog.NewNullLogger(),
		log:     log.With("component", "raft"),
		limiter: logs.NewLimiter(logs.ErrorInterval, time.Now),
		refusal: snapshotRefusal,
		outages: &outages{byAddress: map[raft.ServerAddress]outage{}},
	}
}

// NoteResponse logs the end of a replica's outage, which Raft doesn't report. It must be called
// regularly for each replica that responds.
func (l *Logger) NoteResponse(id, address string) {
	if l.outages.end(raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(address)}) {
		l.log.Info("replica is reachable again", "replica", id)
	}
}

var (
	// routineMessages are warnings and errors that Raft logs at ordinary starts, elections,
	// leadership transfers and shutdowns.
	routineMessages = []string{
		"Election timeout reached, restarting election", "new leader elected, stepping down",
		"failed to contact",
		"peer has newer term, stopping replication",
		"peer sees incorrect leader", "appendEntries rejected, sending older logs",
		"failed to get previous log", "previous log term mis-match",
		"clearing log suffix", "no known peers, aborting election",
		"failed to decode incoming command", "failed to flush response",
	}
	// unreachableMessages are errors that Raft logs while a replica doesn't respond.
	unreachableMessages = []string{
		"failed to heartbeat to", "failed to appendEntries to", "failed to pipeline appendEntries",
		"failed to start pipeline replication to",
		"failed to make requestVote RPC",
	}
)

// Log implements hclog.Logger.
func (l *Logger) Log(level hclog.Level, msg string, args ...any) {
	const advice = " within the election timeout; if this happens often on busy machines, raise " +
		"--election-timeout"

	switch {
	case msg == "heartbeat timeout reached, starting election":
		if namesLastLeader(args) {
			// A failover requires no operator action. The node logs a warning if no new leader is
			// elected.
			l.write(slog.LevelInfo, "starting an election: no heartbeat from the leader"+advice,
				args)
		} else {
			// No leader was lost: the replica has just started, or its last candidacy has failed.
			l.write(slog.LevelInfo, "starting an election: no leader known", args)
		}
	case msg == "failed to contact quorum of nodes, stepping down":
		l.write(slog.LevelWarn, "stopped leading: no response from a quorum"+advice, args)
	case l.isRoutineMessage(level, msg, args):
		l.write(slog.LevelDebug, msg, args)
	case slices.Contains(unreachableMessages, msg):
		peer := peerOf(args)
		severity := l.outages.noteFailure(peer)
		if l.limiter.Allow(string(peer.Address)) {
			l.write(severity, "failed to reach a replica", append(args, "doing", msg))
		}
	case level == hclog.Error:
		if l.limiter.Allow(msg + string(peerOf(args).Address)) {
			l.write(slog.LevelError, msg, args)
		}
	case level == hclog.Warn:
		// Log Raft's remaining warnings, such as a duplicate vote request, at info level, because
		// they need no operator action. Serious causes, such as a failed disk, are logged
		// separately.
		l.write(slog.LevelInfo, msg, args)
	default:
		// Drop lower levels, which only trace individual votes and heartbeats.
	}
}

// namesLastLeader reports whether the log arguments include the previous leader's id.
func namesLastLeader(args []any) bool {
	key := slices.Index(args, any("last-leader-id"))
	hasValue := key >= 0 && key+1 < len(args)
	return hasValue && fmt.Sprint(args[key+1]) != ""
}

// isRoutineMessage reports whether a Raft message is part of normal operation.
func (l *Logger) isRoutineMessage(level hclog.Level, msg string, args []any) bool {
	switch {
	case level == hclog.Info, slices.Contains(routineMessages, msg):
		return true
	case level == hclog.Warn && strings.HasPrefix(msg, "rejecting "):
		// Rejected vote requests are normal during elections.
		return true
	case msg == "failed to take snapshot":
		// The state machine refuses snapshots on purpose during a restore.
		return strings.Contains(fmt.Sprint(args...), l.refusal.Error())
	case msg == "failed to restore snapshot":
		// A shutdown interrupts the installation, and the next start completes it.
		return strings.Contains(fmt.Sprint(args...), raft.ErrRaftShutdown.Error())
	default:
		return false
	}
}

// write logs a message, converting Raft's keys to snake_case and formatting its values.
func (l *Logger) write(level slog.Level, msg string, args []any) {
	if !l.log.Enabled(context.Background(), level) {
		return
	}

	for i, arg := range args {
		switch arg := arg.(type) {
		case string:
			if i%2 == 0 { // a key, such as last-leader-id or "backoff time"
				args[i] = strings.NewReplacer("-", "_", " ", "_").Replace(arg)
			}
		case hclog.Format:
			args[i] = fmt.Sprintf(arg[0].(string), arg[1:]...) //nolint:errcheck // always a string
		case error:
			// Raft's decoder reports a lost connection as a decode error at some position.
			var decoding interface{ Cause() error }
			if errors.As(arg, &decoding) && decoding.Cause() != nil {
				args[i] = fmt.Errorf("incomplete message: %w", decoding.Cause())
			}
		case raft.Server:
			args[i] = fmt.Sprintf("%s at %s", arg.ID, arg.Address)
		}
	}
	l.log.Log(context.Background(), level, msg, args...)
}

// Error implements hclog.Logger.
func (l *Logger) Error(msg string, args ...any) { l.Log(hclog.Error, msg, args...) }

// Warn implements hclog.Logger.
func (l *Logger) Warn(msg string, args ...any) { l.Log(hclog.Warn, msg, args...) }

// Info implements hclog.Logger.
func (l *Logger) Info(msg string, args ...any) { l.Log(hclog.Info, msg, args...) }

// With implements hclog.Logger.
func (l *Logger) With(args ...any) hclog.Logger {
	return &Logger{
		Logger:  l.Logger,
		log:     l.log.With(args...),
		limiter: l.limiter,
		outages: l.outages,
		refusal: l.refusal,
	}
}

// peerOf returns the replica that a Raft message is about. Some messages have only its address.
func peerOf(args []any) raft.Server {
	for i := 0; i+1 < len(args); i += 2 {
		if args[i] != "peer" && args[i] != "target" {
			continue
		}
		if s, ok := args[i+1].(raft.Server); ok {
			return s
		}
		return raft.Server{Address: raft.ServerAddress(fmt.Sprint(args[i+1]))}
	}
	return raft.Server{}
}
