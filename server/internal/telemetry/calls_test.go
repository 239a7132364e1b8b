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

// newTestCalls returns the metrics of the services "timed" and "untimed", each with a method Get.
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
		t.Errorf("warnings %q, want only the slow call of the timed service", got)
	}
}

// TestRunningCalls includes a call of an unknown method, for which Drain has to wait too.
func TestRunningCalls(t *testing.T) {
	calls := newTestCalls(nil)
	running := []interceptors.Reporter{begin(t, calls, "timed"), begin(t, calls, "invented")}

	for len(running) > 0 {
		if got := calls.Running(); got != int64(len(running)) {
			t.Errorf("%d calls are running, want %d", got, len(running))
		}
		running[0].PostCall(context.Canceled, 0)
		running = running[1:]
	}
	if got := calls.Running(); got != 0 {
		t.Errorf("%d calls are running at the end", got)
	}
}
