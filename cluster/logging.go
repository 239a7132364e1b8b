package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/internal/logs"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// raftLogger passes Raft's messages on to slog at levels that suit an operator.
//
// Raft warns at every election and leadership transfer. The node logs leader changes itself, Log
// explains elections, and the other messages of this kind have level debug. For an unreachable
// replica Raft logs several errors a second; raftLogger writes one warning per replica and 10 s
// instead. Other errors stay errors, with the same limit.
type raftLogger struct {
	hclog.Logger // a null logger, which supplies the remaining methods
	log          *slog.Logger
	limiter      *logs.Limiter
}

func newRaftLogger(log *slog.Logger) hclog.Logger {
	return &raftLogger{
		Logger: hclog.NewNullLogger(), log: log.With("component", "raft"),
		limiter: logs.NewLimiter(logs.ErrorInterval, time.Now),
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
	// unreachableMessages are errors that Raft logs while a replica doesn't answer.
	unreachableMessages = []string{
		"failed to heartbeat to", "failed to appendEntries to", "failed to pipeline appendEntries",
		"failed to start pipeline replication to",
		"failed to make requestVote RPC",
	}
)

// Log implements hclog.Logger.
func (l *raftLogger) Log(level hclog.Level, msg string, args ...any) {
	const advice = " within the election timeout; if this happens often on busy machines, raise " +
		"--election-timeout"

	switch {
	case msg == "heartbeat timeout reached, starting election":
		if namesLastLeader(args) {
			l.write(slog.LevelWarn, "starting an election: no heartbeat from the leader"+advice,
				args)
		} else {
			// No leader was lost: the replica has just started, or its last candidacy has failed.
			l.write(slog.LevelInfo, "starting an election: no leader known", args)
		}
	case msg == "failed to contact quorum of nodes, stepping down":
		l.write(slog.LevelWarn, "stopped leading: no answer from most voters"+advice, args)
	case isRoutineMessage(level, msg, args):
		l.write(slog.LevelDebug, msg, args)
	case slices.Contains(unreachableMessages, msg):
		if l.limiter.Allow(peerAddress(args)) {
			l.write(slog.LevelWarn, "failed to reach a replica", append(args, "doing", msg))
		}
	case level == hclog.Error:
		if l.limiter.Allow(msg + peerAddress(args)) {
			l.write(slog.LevelError, msg, args)
		}
	case level == hclog.Warn:
		// A warning in this log asks for an operator. Raft's remaining warnings don't: a learner
		// starts no election, a request for a vote came twice, or a request was refused and will be
		// sent again. Their causes that need an operator, such as a failed disk, have messages of
		// their own.
		l.write(slog.LevelInfo, msg, args)
	default:
		// The lower levels are about single votes and heartbeats, and are dropped.
	}
}

// namesLastLeader reports whether the arguments of Raft's message have the id of a lost leader.
func namesLastLeader(args []any) bool {
	key := slices.Index(args, any("last-leader-id"))
	hasValue := key >= 0 && key+1 < len(args)
	return hasValue && fmt.Sprint(args[key+1]) != ""
}

// isRoutineMessage reports whether Raft logs a message while nothing needs an operator.
func isRoutineMessage(level hclog.Level, msg string, args []any) bool {
	switch {
	case level == hclog.Info, slices.Contains(routineMessages, msg):
		return true
	case level == hclog.Warn && strings.HasPrefix(msg, "rejecting "):
		// A voter rejects requests for its vote in ordinary elections.
		return true
	case msg == "failed to take snapshot":
		// The state machine refuses snapshots on purpose during a restore.
		return strings.Contains(fmt.Sprint(args...), errRestoring.Error())
	case msg == "failed to restore snapshot":
		// A shutdown interrupts the installation, and the next start completes it.
		return strings.Contains(fmt.Sprint(args...), raft.ErrRaftShutdown.Error())
	default:
		return false
	}
}

// write logs a message. It gives Raft's keys and values the form that other messages use.
func (l *raftLogger) write(level slog.Level, msg string, args []any) {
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
				args[i] = fmt.Errorf("the message broke off: %w", decoding.Cause())
			}
		case raft.Server:
			args[i] = fmt.Sprintf("%s at %s", arg.ID, arg.Address)
		}
	}
	l.log.Log(context.Background(), level, msg, args...)
}

func (l *raftLogger) Error(msg string, args ...any) { l.Log(hclog.Error, msg, args...) }

func (l *raftLogger) Warn(msg string, args ...any) { l.Log(hclog.Warn, msg, args...) }

func (l *raftLogger) Info(msg string, args ...any) { l.Log(hclog.Info, msg, args...) }

func (l *raftLogger) With(args ...any) hclog.Logger {
	return &raftLogger{Logger: l.Logger, log: l.log.With(args...), limiter: l.limiter}
}

// peerAddress returns the address of the replica that one of Raft's messages is about.
func peerAddress(args []any) string {
	for i := 0; i+1 < len(args); i += 2 {
		if args[i] != "peer" && args[i] != "target" {
			continue
		}
		if s, ok := args[i+1].(raft.Server); ok {
			return string(s.Address)
		}
		return fmt.Sprint(args[i+1])
	}
	return ""
}

const (
	waitLogInterval = 3 * time.Second // the time between two messages about a wait
	// waitWarnAfter is when a wait is logged as a warning, because it may need an operator.
	waitWarnAfter = 30 * time.Second
)

// waitLogger logs the reason why a replica waits, first at once and then at intervals.
type waitLogger struct {
	log      *slog.Logger
	since    time.Time // start of the wait; zero while there is none
	loggedAt time.Time
}

// waiting logs the reason for a wait, at most once per waitLogInterval.
func (l *waitLogger) waiting(reason string, fields ...any) {
	now := time.Now()
	if l.since.IsZero() {
		l.since = now
	}

	if now.Sub(l.loggedAt) < waitLogInterval {
		return
	}
	l.loggedAt = now

	level := slog.LevelInfo
	if waited := now.Sub(l.since); waited >= waitWarnAfter {
		level = slog.LevelWarn
		fields = append(fields, "waited", waited.Round(time.Second))
	}
	l.log.Log(context.Background(), level, reason, fields...)
}

// endWait makes the next call of waiting begin a new wait.
func (l *waitLogger) endWait() { l.since = time.Time{} }
