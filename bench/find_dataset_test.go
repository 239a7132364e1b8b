package bench_test

import (
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/bench"
	"github.com/consentd/consentd/client"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestRunAfterInterruptions simulates a tenant left over from an interrupted run or cleanup. The
// next run must write a data set, and the run after that must reuse it.
func TestRunAfterInterruptions(t *testing.T) {
	t.Parallel()
	const subjects = 20
	const marker = "data set 20/2147483648/1"

	path := filepath.Join(shortDir(t), "s")
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "unix", path)
	if err != nil {
		t.Fatal(err)
	}
	startServer(t, listener, replicaOptions(openNode(t)))
	conn, err := client.Connect("unix://"+path, client.ConnOptions{Plaintext: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })

	for i, tt := range []struct {
		name    string
		written int // subjects in the first run; a partial run leaves no marker
		erased  string
	}{
		{"a run", subjects / 2, ""},
		{"a removal after the marker", subjects, marker},
		{"a removal after the first id", subjects, "subject-0000000000"},
		{"a removal after the last id", subjects, "subject-0000000019"},
		{"a run and its removal", subjects / 2, "subject-0000000003"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			tenant := fmt.Sprint("bench", i)
			run := func(subjects int) (hasWritten bool) {
				report, err := bench.Run(t.Context(), bench.Options{
					Scenario: "batch-100", Target: "unix://" + path, Tenant: tenant, Seed: 1,
					Subjects: subjects, Rate: 100, Callers: 1, Timeout: time.Minute,
					Duration: 100 * time.Millisecond, Warmup: -1,
					Message: func(text string, _ ...any) {
						hasWritten = hasWritten || strings.HasPrefix(text, "writing")
					},
				})
				if err != nil {
					t.Fatal(err)
				}
				if wrong := report.Wrong(); wrong > 0 {
					t.Errorf("report.Wrong() = %d, want 0", wrong)
				}
				return hasWritten
			}

			run(tt.written)
			if tt.erased != "" {
				_, err := consentv1.NewRecordServiceClient(conn).WriteEvents(t.Context(),
					&consentv1.WriteEventsRequest{Tenant: tenant, Events: []*consentv1.Event{
						{Subject: tt.erased, Kind: consentv1.EventKind_EVENT_KIND_ERASED},
					}})
				if err != nil {
					t.Fatal(err)
				}
			}

			if first, second := run(subjects), run(subjects); !first || second {
				t.Errorf("data set written by first run = %t, by second run = %t, want true, false",
					first, second)
			}
		})
	}
}
