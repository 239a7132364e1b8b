package sidecarcmd

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
)

func TestCacheSizeFollowsMemoryLimit(t *testing.T) {
	type step struct {
		limitMiB, wantMiB int64
		wantLog           string // empty if nothing should be logged
	}
	for explicit, steps := range map[cli.ByteSize][]step{
		0: {
			{0, 256, ""},
			{400, 256, ""},
			{200, 96, "INFO"},
			{200, 96, ""},
			{100, 16, "INFO"},
			{64, 16, `WARN msg="memory limit is too low`},
			{1024, 256, "INFO"},
		},
		256 << 20: {
			{400, 256, ""},
			{399, 256, `WARN msg="--cache-size exceeds`},
			{399, 256, ""},
			{0, 256, ""},
		},
	} {
		var log bytes.Buffer
		sizer := cacheSizer{explicit: explicit, log: slog.New(slog.NewTextHandler(&log, nil))}
		for _, s := range steps {
			log.Reset()
			got := sizer.update(s.limitMiB << 20)
			isLogRight := strings.Contains(log.String(), s.wantLog) &&
				(log.Len() == 0) == (s.wantLog == "")
			if got != s.wantMiB<<20 || !isLogRight {
				t.Errorf("--cache-size %d: update(%d MiB) = %d MiB, log %q, want %d MiB, %q",
					explicit, s.limitMiB, got>>20, log.String(), s.wantMiB, s.wantLog)
			}
		}
	}
}
