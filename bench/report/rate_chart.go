package report

import (
	"fmt"
	"html/template"
	"io"
	"math"
	"slices"
)

// RateCurve is one line of a chart of latency by request rate.
type RateCurve struct {
	Name       string
	IsBaseline bool                // drawn dashed, in the color of the previous curve
	Micros     map[float64]float64 // latency in microseconds, by requests/s
}

// WriteRateChart draws latency by rate as an SVG file, and marks 1 ms. Rates must be positive.
func WriteRateChart(w io.Writer, title string, all []RateCurve) error {
	var rates []float64
	for _, c := range all {
		for rate := range c.Micros {
			rates = append(rates, rate)
		}
	}
	slices.Sort(rates)
	rates = slices.Compact(rates)
	if len(rates) < 2 {
		return fmt.Errorf("too few rates for a chart: got %d, need at least 2", len(rates))
	}

	var curves []curve
	color := -1
	for _, c := range all {
		dashes := " baseline"
		if !c.IsBaseline {
			color++
			dashes = ""
		}
		drawn := curve{name: c.Name, style: lineStyle(color) + dashes}
		for _, rate := range rates {
			drawn.points = append(drawn.points, point{rate, c.Micros[rate]})
		}
		curves = append(curves, drawn)
	}

	x := scale{
		ticks:    rates,
		from:     rates[0],
		to:       rates[len(rates)-1],
		text:     FormatNumber,
		position: math.Log10,
	}

	const millisecond = 1000
	smallest, largest := bounds(curves)
	y := logScale(min(smallest, millisecond), max(largest, millisecond))

	p := plot{Title: title, XLabel: "target rate (checks/s)"}
	return rateChartTemplate.Execute(w, struct {
		plot
		MarkAt float64
	}{p.with(x, y, curves), y.coordinate(millisecond, plotBottom, plotTop)})
}

// The legend is below the plot, and fills three columns with pairs of lines.
var rateChartTemplate = template.Must(template.New("chart").Funcs(template.FuncMap{
	"frame":   frame,
	"legendX": func(line int) int { return plotLeft + 220*(line/2%3) },
	"legendY": func(line int) int { return plotHeight + 14 + 20*(line%2) + 40*(line/6) },
	"height":  func(lines int) int { return plotHeight + 34 + 40*((lines+5)/6) },
}).Parse(`{{$f := frame -}}
<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 -24 740 {{height (len .Lines)}}" role="img">
<title>{{.Title}}</title>
<style>
text { font: 13px sans-serif; fill: #1b2129; }
path { fill: none; stroke: #e8ebef; }
.line-0 { stroke: #1f63c4; stroke-width: 2; }
.line-1 { stroke: #b84a00; stroke-width: 2; }
.line-2 { stroke: #7fb0f0; stroke-width: 3; }
.line-3 { stroke: #f0a868; stroke-width: 3; }
.baseline { stroke-dasharray: 6 4; stroke-width: 1; }
.mark { stroke: #1b2129; stroke-dasharray: 2 3; stroke-width: 1.5; }
</style>
<rect y="-24" width="740" height="100%" fill="#fff"/>
<text x="{{$f.Left}}" y="-4" font-weight="bold">{{.Title}}</text>
{{range .YTicks}}<path d="M{{$f.Left}} {{.At}}H{{$f.Right}}"/>
<text x="{{$f.Left}}" y="{{.At}}" dx="-8" dy="4" text-anchor="end">{{.Text}}</text>
{{end}}{{range .XTicks}}<path d="M{{.At}} {{$f.Top}}V{{$f.Bottom}}"/>
<text x="{{.At}}" y="{{$f.Bottom}}" dy="18" text-anchor="middle">{{.Text}}</text>
{{end}}<text x="{{$f.Right}}" y="{{$f.Height}}" dy="-8" text-anchor="end">{{.XLabel}}</text>
<path class="mark" d="M{{$f.Left}} {{.MarkAt}}H{{$f.Right}}"/>
<text x="{{$f.Right}}" y="{{.MarkAt}}" dx="3" dy="4">1 ms</text>
{{range $n, $line := .Lines}}<path class="{{.Style}}" d="{{.Path}}"/>
<path class="{{.Style}}" d="M{{legendX $n}} {{legendY $n}}h28"/>
<text x="{{legendX $n}}" y="{{legendY $n}}" dx="36" dy="4">{{.Name}}</text>
{{end}}</svg>
`))
