package report

import (
	"bytes"
	_ "embed"
	"fmt"
	"html/template"
	"io"
)

var (
	//go:embed page.html
	pageText string
	//go:embed page.css
	pageCSS string

	// pageTemplate renders a Report as HTML.
	pageTemplate = template.Must(template.New("page").Funcs(template.FuncMap{
		"began":           began,
		"load":            Settings.loadText,
		"duration":        Settings.durationText,
		"summary":         (*Report).verdictSummary,
		"notes":           (*Report).notes,
		"headlines":       (*Report).headlines,
		"figures":         (*Report).shownFigures,
		"errors":          (*Report).errorRows,
		"settings":        Settings.rows,
		"environment":     Environment.rows,
		"got":             Verdict.gotText,
		"status":          Verdict.statusText,
		"latencies":       Result.latencyTexts,
		"percentileChart": (*Report).percentileChart,
		"momentCharts":    (*Report).momentCharts,
		"runName":         runName,
		"lineStyle":       lineStyle,
		"fewer":           downsample,
		"variation":       variationText,
		"quantity":        quantityText,
		"number":          FormatNumber,
		"micros":          FormatMicros,
		"spread":          spreadText,
		"clean":           sanitize,
		"count":           func(n uint64) string { return FormatNumber(float64(n)) },
		"frame":           frame,
	}).Parse(pageText))
)

// WriteHTML writes a report as a self-contained HTML page without scripts: settings, metrics, and
// charts, each with a table of the same data. Untrusted strings, such as the server's name, are
// escaped.
func WriteHTML(w io.Writer, r *Report) error {
	var text bytes.Buffer
	page := struct {
		*Report
		CSS template.CSS
	}{r, template.CSS(pageCSS)}
	if err := pageTemplate.Execute(&text, page); err != nil {
		return fmt.Errorf("writing the report as HTML: %w", err)
	}
	_, err := w.Write(text.Bytes())
	return err
}

// headlines returns the measured metrics to show at the top of the page.
func (r *Report) headlines() []shownFigure {
	var all []shownFigure
	shown := r.shownFigures()
	for _, name := range []string{
		figureOffered, "rate", figureInTime, "units", "p50", "p99", "p99.9", "errors", "cpu",
	} {
		for _, f := range shown {
			if f.Name == name {
				all = append(all, f)
			}
		}
	}
	return all
}

func variationText(f shownFigure) string {
	switch {
	case f.Spread.Runs < 2:
		return ""
	case f.Unit == unitRequests:
		return fmt.Sprintf("%s to %s", FormatNumber(f.Spread.Min), FormatNumber(f.Spread.Max))
	}
	return spreadText(f.Spread, f.Unit)
}

// latencyTexts returns the latencies of a run, with a dash where no request was answered.
func (r Result) latencyTexts() []string {
	var texts []string
	for _, name := range []string{"p50", "p90", "p99", "p99.9", "p99.99", "max", "mean"} {
		text := "-"
		if value, unit, found := r.measured(name); found {
			text = quantityText(value, unit)
		}
		texts = append(texts, text)
	}
	return texts
}

func (s Settings) rows() [][2]string {
	return [][2]string{
		{"scenario", s.Scenario}, {"load", s.loadText()},
		{"client", s.clientText()}, {"duration", s.durationText()},
		{"target", s.targetText()}, {"transport", s.Transport}, {"test data", s.datasetText()},
	}
}

func (e Environment) rows() [][2]string {
	return [][2]string{
		{"consentd", e.program()}, {"toolchain", e.Toolchain}, {"kernel", e.Kernel},
		{"CPU", joinNonEmpty(", ", e.Processor, e.processors())}, {"memory", e.memory()},
		{"load average at start", e.Load}, {"limits", e.Limits}, {"placement", e.placeText()},
		{"server", e.ServerInfo},
	}
}
