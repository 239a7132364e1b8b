package logs

import (
	"context"
	"log/slog"
	"time"
)

// Always logs a line whatever the log's level is, or returns an error if the log didn't take it.
func Always(log *slog.Logger, message string, args ...any) error {
	line := slog.NewRecord(time.Now(), slog.LevelInfo, message, 0)
	line.Add(args...)
	return log.Handler().Handle(context.Background(), line)
}
