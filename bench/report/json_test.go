package report

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

func TestJSONRoundTrip(t *testing.T) {
	r := sampleReport(3)
	r.Judge([]Threshold{{Figure: "errors", Compare: "=", text: "errors=0"}})
	var text bytes.Buffer
	if err := WriteJSON(&text, r); err != nil {
		t.Fatal(err)
	}
	got, err := ReadReport(&text)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(r, got, cmpopts.IgnoreUnexported(Result{})); diff != "" {
		t.Errorf("ReadReport(WriteJSON(r)) mismatch (-want +got):\n%s", diff)
	}
	for n := range got.Runs {
		if !got.Runs[n].histogram.Equals(r.Runs[n].histogram) ||
			latencyOf(got.Runs[n].histogram) != r.Runs[n].Latency {
			t.Errorf("run %d: latencies changed in the JSON round trip", n+1)
		}
	}
}

func TestJSONSummarizes(t *testing.T) {
	var text bytes.Buffer
	if err := WriteJSON(&text, sampleReport(3)); err != nil {
		t.Fatal(err)
	}
	var got struct{ Summary map[string]Spread }
	if err := json.Unmarshal(text.Bytes(), &got); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(Spread{9997, 9996, 9998, 3}, got.Summary["rate"]); diff != "" {
		t.Errorf("rate summary mismatch (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(Spread{10_000, 10_000, 10_000, 3}, got.Summary["offered"]); diff != "" {
		t.Errorf("offered summary mismatch (-want +got):\n%s", diff)
	}
	if _, found := got.Summary["last-allow"]; !found {
		t.Error("summary is missing the scenario-specific metric last-allow")
	}
}

func TestReadReportRefuses(t *testing.T) {
	tests := []struct {
		name, text, want string
		schema           bool
	}{
		{"no JSON", `figure median`, "create one with -o json", false},
		{"cut short", `{"schema":"consentd.bench/1"`, "create one with -o json", false},
		{"two", `{"schema":"consentd.bench/1"}{}`, "create one with -o json", false},
		{"no schema", `{}`, `got ""`, true},
		{"another's", `{"schema":"k6/1"}`, `got "k6/1"`, true},
		{"no number", `{"schema":"consentd.bench/x"}`, `create a report with`, true},
		{"newer", `{"schema":"consentd.bench/2"}`, `from a newer consentd`, true},
		{"older", `{"schema":"consentd.bench/0"}`, `rerun the benchmark`, true},
		{
			"another type", `{"schema":"consentd.bench/1","runs":7}`,
			`invalid field in the report`, false,
		},
		{
			"a broken histogram",
			`{"schema":"consentd.bench/1","runs":[{},{"histogram":"SGlzdG8="}]}`,
			`run 2: corrupt latency histogram`, false,
		},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			got, err := ReadReport(strings.NewReader(test.text))
			if err == nil || got != nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("ReadReport() = %v, %v, want an error containing %q", got, err, test.want)
			}
			if errors.Is(err, errSchema) != test.schema {
				t.Errorf("errors.Is(%v, errSchema) = %t, want %t", err, !test.schema, test.schema)
			}
		})
	}
}

func TestReadReportIgnoresUnknownFields(t *testing.T) {
	const text = `{"schema":"consentd.bench/1.4","moon":"full",
		"runs":[{"rate":7,"tide":{"high":true}}]}`
	got, err := ReadReport(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	if len(got.Runs) != 1 || got.Runs[0].Rate != 7 {
		t.Errorf("ReadReport() = %+v, want one run with rate 7", got)
	}
}

func FuzzReadReport(f *testing.F) {
	var text bytes.Buffer
	r := sampleReport(1)
	r.Runs[0].Series = r.Runs[0].Series[:2]
	if err := WriteJSON(&text, r); err != nil {
		f.Fatal(err)
	}
	f.Add(text.Bytes())
	f.Add([]byte(`{"schema":"consentd.bench/1","runs":[{"histogram":""}]}`))
	f.Add([]byte(`{"schema":"consentd.bench/9"}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		r, err := ReadReport(bytes.NewReader(text))
		if err != nil {
			return
		}
		if err := WriteHTML(io.Discard, r); err != nil {
			t.Error(err)
		}
		for _, format := range Formats() {
			var first, second bytes.Buffer
			if err := Write(&first, format, r); err != nil {
				continue
			}
			if err := Write(&second, format, r); err != nil ||
				!bytes.Equal(first.Bytes(), second.Bytes()) {
				t.Errorf("second Write(%s) = %v, want nil and the same output as the first",
					format, err)
			}
		}
	})
}

// Version 0.1.0 didn't record the client type, which wasn't configurable. ReadReport infers it from
// the scenario and target.
func TestReadReportInfersMissingClient(t *testing.T) {
	for _, test := range []struct{ scenario, target, want string }{
		{"check", "10.0.0.1:7433", clientLean},
		{"batch-100", "a replica of its own, GOMAXPROCS 1", clientLean},
		{"check", "a sidecar beside 3 replicas of its own", clientLean},
		{"check", "10.0.0.1:7433,10.0.0.2:7433", ClientGRPC},
		{"withdraw", "2 sidecars beside a replica of its own", ClientGRPC},
		{"check-stream", "10.0.0.1:7433", ClientSDK},
		{"write", "10.0.0.1:7433", ClientGRPC},
	} {
		r := sampleReport(1)
		r.Settings.Client, r.Settings.Scenario, r.Settings.Target = "", test.scenario, test.target
		var text bytes.Buffer
		if err := WriteJSON(&text, r); err != nil {
			t.Fatal(err)
		}
		if got, err := ReadReport(&text); err != nil || got.Settings.Client != test.want {
			t.Errorf("ReadReport(scenario %s, target %s): error %v, client %q, want client %q",
				test.scenario, test.target, err, got.Settings.Client, test.want)
		}
	}
}
