package logs

import "log/slog"

// Task logs the failures of a periodic task, and its first success after a failure. It isn't safe
// for concurrent use.
type Task struct {
	log               *slog.Logger
	failed, recovered string
	failures          int
}

// NewTask returns a Task with the log messages for a failure and for a recovery.
func NewTask(log *slog.Logger, failed, recovered string) *Task {
	return &Task{log: log, failed: failed, recovered: recovered}
}

// Failed logs a warning.
func (t *Task) Failed(err error) {
	t.failures++
	t.log.Warn(t.failed, "error", err)
}

// Succeeded logs the recovery if the previous run failed.
func (t *Task) Succeeded() {
	if t.failures > 0 {
		t.log.Info(t.recovered, "failures", t.failures)
		t.failures = 0
	}
}
