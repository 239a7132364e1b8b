package report

import (
	"bytes"
	"encoding/xml"
	"io"
	"slices"
	"testing"
)

func TestRateChart(t *testing.T) {
	const name = "<calls> & more"
	var text bytes.Buffer
	if err := WriteRateChart(&text, "p99", []RateCurve{
		{Name: name, Micros: map[float64]float64{1000: 100, 10_000: 1000}},
		{Name: "empty", IsBaseline: true, Micros: map[float64]float64{1000: 100, 10_000: 100}},
	}); err != nil {
		t.Fatal(err)
	}

	type path struct {
		Class string `xml:"class,attr"`
		D     string `xml:"d,attr"`
	}
	var chart struct {
		Paths []path   `xml:"path"`
		Texts []string `xml:"text"`
	}
	if err := xml.Unmarshal(text.Bytes(), &chart); err != nil {
		t.Fatal(err)
	}
	for _, want := range []path{
		{"line-0", "M66 252h0L704 14"}, {"line-0 baseline", "M66 252h0L704 252"},
		{"mark", "M66 14H704"},
	} {
		if !slices.Contains(chart.Paths, want) {
			t.Errorf("chart paths = %v, want them to include %v", chart.Paths, want)
		}
	}
	if !slices.Contains(chart.Texts, name) {
		t.Errorf("chart labels = %q, want them to include %q", chart.Texts, name)
	}

	if err := WriteRateChart(io.Discard, "p99", nil); err == nil {
		t.Error("WriteRateChart(no curves) succeeded, want an error")
	}
}
