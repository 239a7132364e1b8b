package telemetry

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors"
	"google.golang.org/grpc"
)

// newTestCalls returns call metrics for two services, "timed" and "untimed", each with a Get
// method.
func newTestCalls(log *slog.Logger) *Calls {
	calls := NewCalls(log, "untimed")
	service := grpc.ServiceInfo{Methods: []grpc.MethodInfo{{Name: "Get"}}}
	calls.Resolve(map[string]grpc.ServiceInfo{"timed": service, "untimed": service})
	return calls
}

func begin(t *testing.T, calls *Calls, service string) interceptors.Reporter {
	t.Helper()
	call := interceptors.CallMeta{Service: service, Method: "Get"}
	reporter, _ := calls.ServerReporter(t.Context(), call)
	return reporter
}

func TestSlowCallsAreLogged(t *testing.T) {
	log := new(logtest.Recorder)
	calls := newTestCalls(log.Logger())
	begin(t, calls, "timed").PostCall(nil, time.Millisecond)
	begin(t, calls, "timed").PostCall(nil, time.Minute)
	begin(t, calls, "untimed").PostCall(nil, time.Hour)

	got := log.Warnings()
	if len(got) != 1 || !strings.Contains(got[0], "method=timed/Get took=1m0s") {
		t.Errorf("warnings = %q, want one warning for the slow timed/Get call", got)
	}
}

// TestRunningCalls checks that Running also counts calls to unknown methods, because Drain must
// wait for them too.
func TestRunningCalls(t *testing.T) {
	calls := newTestCalls(nil)
	running := []interceptors.Reporter{begin(t, calls, "timed"), begin(t, calls, "invented")}

	for len(running) > 0 {
		if got := calls.Running(); got != int64(len(running)) {
			t.Errorf("Running() = %d, want %d", got, len(running))
		}
		running[0].PostCall(context.Canceled, 0)
		running = running[1:]
	}
	if got := calls.Running(); got != 0 {
		t.Errorf("Running() after all calls finished = %d, want 0", got)
	}
}
