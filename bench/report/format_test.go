package report

import (
	"bytes"
	"encoding/csv"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
)

func TestCSV(t *testing.T) {
	r := sampleReport(2)
	r.Runs[1].Server = nil
	var got bytes.Buffer
	if err := Write(&got, "csv", r); err != nil {
		t.Fatal(err)
	}
	compareGolden(t, "two-runs.csv", got.String())
}

// Strings from the server must be escaped, so that a spreadsheet doesn't evaluate them as formulas.
func TestCSVPreventsFormulas(t *testing.T) {
	for text, want := range map[string]string{
		"=1+1": "'=1+1", "+1": "'+1", "-1": "'-1", "@SUM(A1)": "'@SUM(A1)", "\t=1": "' =1",
		"\r\n=1": "'  =1", " =1": "' =1", "＝1": "'＝1", "": "", "p99 is fine": "p99 is fine",
		"1=1": "1=1",
	} {
		r := sampleReport(1)
		r.Settings.Target, r.Runs[0].Notes, r.Runs[0].Extra =
			text, []string{text}, []Figure{{text, 1, ""}}
		var written bytes.Buffer
		if err := Write(&written, "csv", r); err != nil {
			t.Fatal(err)
		}
		rows, err := csv.NewReader(&written).ReadAll()
		if err != nil {
			t.Fatal(err)
		}
		cells := map[string]string{}
		for n, name := range rows[0] {
			cells[name] = rows[1][n]
		}
		if cells["target"] != want || cells["notes"] != want ||
			text != "" && cells["extra"][0] != want[0] {
			t.Errorf("CSV cells for %q = %q, %q, %q, want %q",
				text, cells["target"], cells["notes"], cells["extra"], want)
		}
	}
}

func TestGobench(t *testing.T) {
	r := sampleReport(3)
	r.Settings.Scenario, r.Runs[1].Server = "batch-100", nil
	for n := range r.Runs {
		r.Runs[n].Unit, r.Runs[n].Units = "decisions", 100*r.Runs[n].Rate
	}
	r.Runs = append(r.Runs, Result{}) // interrupted before it measured anything
	var got bytes.Buffer
	if err := Write(&got, "gobench", r); err != nil {
		t.Fatal(err)
	}
	compareGolden(t, "three-runs.gobench", got.String())
}

func TestGobenchFieldsAreSingleWords(t *testing.T) {
	r := sampleReport(1)
	r.Settings.Scenario, r.Settings.Loop, r.Environment.Processor =
		"two words\n", "\u2028", "a\nBenchmarkB 1 2 ns/op"
	r.Runs[0].Unit, r.Runs[0].Extra = "new\tthings", []Figure{{"10x-goodput", 0.9, "of the peak"}}
	var got bytes.Buffer
	if err := Write(&got, "gobench", r); err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(got.String()), "\n")
	last := strings.Fields(lines[len(lines)-1])
	if len(lines) != 5 || len(last)%2 != 0 ||
		last[0] != "BenchmarkConsentd/two-words-/-/client=grpc-2" ||
		last[len(last)-1] != "10x-goodput-of-the-peak" {
		t.Errorf("Write(gobench) output:\n%s\nwant 5 lines and no whitespace in benchmark names "+
			"or units", got.String())
	}
}

// TestBenchstatReadsGobench checks that benchstat parses every metric in the gobench output.
func TestBenchstatReadsGobench(t *testing.T) {
	testlong.Skip(t)
	benchstat, err := filepath.Abs("../../.tools/benchstat")
	if err == nil {
		_, err = os.Stat(benchstat)
	}
	if err != nil && os.Getenv("CI") == "" {
		t.Skip("benchstat not found: run make tools")
	}
	var text bytes.Buffer
	if err := Write(&text, "gobench", sampleReport(6)); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "runs.txt")
	if err := os.WriteFile(file, text.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	got, err := testexec.Command(benchstat, "old="+file, "new="+file).CombinedOutput()
	if err != nil {
		t.Fatalf("benchstat failed: %v\n%s", err, got)
	}
	for _, want := range []string{
		"p50-µs", "p99-µs", "requests/s", "checks/s", "server-cpu-µs/op", "last-allow-ms",
		"Consentd/check/open/client=grpc-2", "n=6",
	} {
		if !strings.Contains(string(got), want) {
			t.Errorf("benchstat output does not contain %q:\n%s", want, got)
		}
	}
}

func TestHgrm(t *testing.T) {
	r := sampleReport(2)
	var got bytes.Buffer
	if err := Write(&got, "hgrm", r); err != nil {
		t.Fatal(err)
	}
	compareGolden(t, "two-runs.hgrm", got.String())

	last := ""
	for line := range strings.Lines(got.String()) {
		if !strings.HasPrefix(line, "#") {
			last = line
		}
	}
	var value, share float64
	var count int64
	if _, err := fmt.Sscan(last, &value, &share, &count); err != nil {
		t.Fatalf("failed to parse line %q: %v", last, err)
	}
	if share != 1 || count != 40_000 ||
		value != max(r.Runs[0].Latency.Max, r.Runs[1].Latency.Max)/1e3 {
		t.Errorf("last hgrm line = %q, want the maximum latency, percentile 1 and count 40000",
			last)
	}
}

func TestHgrmWithoutHistogram(t *testing.T) {
	r := sampleReport(2)
	r.Runs[1].histogram = nil
	if err := Write(new(bytes.Buffer), "hgrm", r); err == nil {
		t.Error("Write(hgrm) with a missing histogram succeeded, want an error")
	}
}
