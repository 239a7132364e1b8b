package chaos

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/google/go-cmp/cmp"
)

func TestReport(t *testing.T) {
	out := filepath.Join(t.TempDir(), "out")
	t.Setenv("CHAOSOUT", out)
	plan := Plan{
		{Fault: "rain", At: time.Second, For: time.Second},
		{Fault: "snow", At: 1500 * time.Millisecond, For: time.Second},
	}
	t.Run("series", func(t *testing.T) {
		report := NewReport(t, "weather")
		report.began = time.Now().Add(-time.Minute)
		for seed := range uint64(2) {
			t.Run("run", func(t *testing.T) {
				run := report.Begin(t, seed, plan)
				run.Judged, run.Took = seed == 0, map[string]int{"rain": 1}
				run.Ops = []Op{
					write(Grant, 0, 1, 5),
					with(write(Grant, 0, 1, 6), func(o *Op) { o.Outcome = Unknown }),
					check(Full, 2, 3, 5, true), check(Fast, 4, 5, 6, false),
				}
				recorder := NewRecorder()
				recorder.refuse(errors.New("down"))
				recorder.refuse(&backend.StaleError{})
				run.Refused = recorder.Refused()
			})
		}
		report.name = "weather and climate"
	})
	text, err := os.ReadFile(out)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	want := []string{
		"seed 0: clean, 0.0s: rain at 1s for 1s, snow at 1.5s for 1s",
		"seed 1: NOT CHECKED, 0.0s: rain at 1s for 1s, snow at 1.5s for 1s",
		"weather and climate: 2 runs in 1m0s, 1 checked, 2 with two faults at once; " +
			"seeds of failed or unchecked runs: 1",
		"writes: 2 acknowledged, 0 not written, 2 of unknown outcome",
		"checks: 2 STALE, 2 other errors; minimize_latency 0 ALLOW, 2 DENY; " +
			"at_least 0 ALLOW, 0 DENY; fully_consistent 2 ALLOW, 0 DENY",
		"planned  took effect  fault",
		"      2            2  rain",
		"      2            0  snow",
	}
	if diff := cmp.Diff(want, lines[1:]); diff != "" {
		t.Errorf("report mismatch (-want +got):\n%s", diff)
	}
}

func TestIneffectiveFaults(t *testing.T) {
	planned := map[string]int{"rain": minPlanned, "snow": minPlanned, "hail": minPlanned - 1}
	if got := ineffective(
		planned, map[string]int{"rain": 1},
	); !slices.Equal(got, []string{"snow"}) {
		t.Errorf("ineffective() = %v, want [snow]", got)
	}
}
