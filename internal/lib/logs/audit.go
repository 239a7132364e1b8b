package logs

import (
	"context"
	"log/slog"
	"time"
)

// Always logs a line regardless of the log level. It returns an error if the handler rejects the
// line.
func Always(log *slog.Logger, message string, args ...any) error {
	line := slog.NewRecord(time.Now(), slog.LevelInfo, message, 0)
	line.Add(args...)
	return log.Handler().Handle(context.Background(), line)
}
