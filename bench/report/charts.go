package report

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Size of a chart and of the area within its axes, in viewBox units.
const (
	plotWidth, plotHeight           = 720.0, 300.0
	plotLeft, plotRight             = 66.0, 704.0
	plotTop, plotBottom             = 14.0, 252.0
	plotStyles                      = 6 // line styles in page.css
	maxYTicks, maxXTicks, maxPoints = 7, 8, 600
)

// frame returns the size of a chart and the area within its axes, for templates.
func frame() map[string]float64 {
	return map[string]float64{
		"Width":  plotWidth,
		"Height": plotHeight,
		"Left":   plotLeft,
		"Right":  plotRight,
		"Top":    plotTop,
		"Bottom": plotBottom,
	}
}

// maxShown is the largest value that is plotted. Only corrupt reports have larger ones.
const maxShown = 1e15

// A plot is the template data for one chart.
type plot struct {
	ID, Title, Desc string
	XLabel          string
	XTicks, YTicks  []plotTick
	Lines           []plotLine
}

// plotTick is an axis tick in chart coordinates.
type plotTick struct {
	At   float64
	Text string
}

// plotLine is a line of the chart. Lines from the same benchmark run share a style.
type plotLine struct{ Name, Style, Path string }

// curve is a data series before scaling to chart coordinates.
type curve struct {
	name, style string
	points      []point
}

type point struct{ x, y float64 }

// percentileChart plots latency by percentile. The x-axis is logarithmic in 1/(1 - quantile), which
// stretches the tail.
func (r *Report) percentileChart() plot {
	var curves []curve
	rarest := 100.0
	for n, run := range r.Runs {
		points := run.percentilePoints()
		for _, p := range points {
			rarest = max(rarest, p.x)
		}
		curves = append(curves, curve{name: runName(n), style: lineStyle(n), points: points})
	}

	x := scale{
		from:     1,
		to:       rarest,
		position: math.Log10,
		text: func(v float64) string {
			return strconv.FormatFloat(math.Round(1e7*(100-100/v))/1e7, 'f', -1, 64) + " %"
		},
	}
	for _, percentile := range []float64{0, 50, 90, 99, 99.9, 99.99, 99.999, 99.9999, 99.99999} {
		if v := 100 / (100 - percentile); v <= rarest {
			x.ticks = append(x.ticks, v)
		}
	}

	p := plot{ID: "by-percentile", Title: "Latency by percentile", XLabel: "percentile"}
	return r.draw(p, "Latency distribution", "p99", x, logScale(bounds(curves)), curves)
}

// percentilePoints returns a run's points in the percentile chart. If the run has no histogram, it
// falls back to the percentiles in r.Latency.
func (r Result) percentilePoints() (points []point) {
	add := func(percentile, latency float64) {
		if percentile < 100 && latency > 0 {
			points = append(points, point{100 / (100 - percentile), latency})
		}
	}

	if r.histogram == nil {
		add(50, r.Latency.P50)
		add(90, r.Latency.P90)
		add(99, r.Latency.P99)
		add(99.9, r.Latency.P999)
		add(99.99, r.Latency.P9999)
		return points
	}

	for _, b := range r.histogram.CumulativeDistributionWithTicks(ticksPerHalfLife) {
		add(b.Quantile, inMicroseconds(b.ValueAt))
	}
	return points
}

// momentCharts returns charts of latency and throughput over time, or nil if no run has a time
// series.
func (r *Report) momentCharts() []plot {
	longest := 0.0
	hasSeries := false
	for _, run := range r.Runs {
		for _, m := range run.Series {
			hasSeries = true
			if m.At <= maxShown {
				longest = max(longest, m.At)
			}
		}
	}
	if !hasSeries {
		return nil
	}

	longest = cmp.Or(longest, 1)
	x := linearScale(longest, maxXTicks)
	x.to = max(longest, x.ticks[len(x.ticks)-2])
	x.ticks = slices.DeleteFunc(x.ticks, func(tick float64) bool { return tick > x.to })

	return []plot{
		r.latencyOverTime("p99", x, func(m Moment) float64 { return m.P99 }),
		r.latencyOverTime("p50", x, func(m Moment) float64 { return m.P50 }),
		r.rateOverTime(x, longest),
	}
}

// latencyOverTime plots a latency percentile for each interval.
func (r *Report) latencyOverTime(figure string, x scale, valueOf func(Moment) float64) plot {
	curves := r.momentCurves(valueOf)
	title := figure + " latency over time"
	return r.draw(plotOverTime(figure, title), title, figure, x, logScale(bounds(curves)), curves)
}

// rateOverTime plots the throughput for each interval, and the target rate of an open loop.
func (r *Report) rateOverTime(x scale, seconds float64) plot {
	curves := r.momentCurves(func(m Moment) float64 { return m.Rate })
	_, largest := bounds(curves)
	title := "Throughput over time"

	if offered := r.Settings.Rate; offered > 0 && r.Settings.Loop != "closed" {
		title += " (dotted line: target rate)"
		largest = max(largest, offered)
		target := curve{"target rate", "asked", []point{{0, offered}, {seconds, offered}}}
		curves = slices.Insert(curves, 0, target)
	}

	const description = "Successful requests per second"
	y := linearScale(largest, maxYTicks)
	return r.draw(plotOverTime("rate", title), description, "rate", x, y, curves)
}

// plotOverTime returns an empty time series plot for a metric.
func plotOverTime(figure, title string) plot {
	return plot{
		ID:     figure + "-over-time",
		Title:  title,
		XLabel: "seconds after warm-up",
	}
}

// momentCurves returns a time series for each run, using valueOf to select the metric.
func (r *Report) momentCurves(valueOf func(Moment) float64) (curves []curve) {
	for n, run := range r.Runs {
		c := curve{name: runName(n), style: lineStyle(n)}
		for _, m := range downsample(run.Series, maxPoints) {
			c.points = append(c.points, point{m.At, valueOf(m)})
		}
		curves = append(curves, c)
	}
	return curves
}

func runName(n int) string { return "run " + strconv.Itoa(n+1) }

func lineStyle(n int) string { return fmt.Sprintf("line-%d", n%plotStyles) }

// downsample reduces a series to at most limit points. A merged point has the mean rate and p50,
// the maximum p99, and the sum of the errors.
func downsample(series []Moment, limit int) []Moment {
	perPoint := max(1, (len(series)+limit-1)/limit)
	var fewer []Moment
	for moments := range slices.Chunk(series, perPoint) {
		var sum Moment
		for _, m := range moments {
			sum.At = m.At
			sum.Rate += m.Rate
			sum.P50 += m.P50
			sum.P99 = max(sum.P99, m.P99)
			sum.Errors += m.Errors
		}
		sum.Rate /= float64(len(moments))
		sum.P50 /= float64(len(moments))
		fewer = append(fewer, sum)
	}
	return fewer
}

// trailingZeros matches trailing decimal zeros in tick labels, as in 1.50 ms.
var trailingZeros = regexp.MustCompile(`(\.\d*[1-9])0+\b`)

// with adds the curves and axis ticks to p, scaled to chart coordinates.
func (p plot) with(x, y scale, curves []curve) plot {
	for _, v := range x.ticks {
		p.XTicks = append(p.XTicks, plotTick{
			x.coordinate(v, plotLeft, plotRight), trailingZeros.ReplaceAllString(x.text(v), "$1"),
		})
	}
	for _, v := range y.ticks {
		p.YTicks = append(p.YTicks, plotTick{
			y.coordinate(v, plotBottom, plotTop), trailingZeros.ReplaceAllString(y.text(v), "$1"),
		})
	}

	for _, c := range curves {
		if path := c.path(x, y); path != "" {
			p.Lines = append(p.Lines, plotLine{c.name, c.style, path})
		}
	}
	return p
}

// path returns the curve as an SVG path. A value that can't be plotted, such as the latency of an
// interval without answers, interrupts the line.
func (c curve) path(x, y scale) string {
	const move, line = "M", "L"

	var path strings.Builder
	command := move
	for _, p := range c.points {
		left := x.coordinate(p.x, plotLeft, plotRight)
		top := y.coordinate(p.y, plotBottom, plotTop)
		if max(p.x, p.y) > maxShown || math.IsNaN(left+top) || math.IsInf(left+top, 0) {
			command = move
			continue
		}

		fmt.Fprintf(&path, "%s%g %g", command, left, top)
		if command == move {
			// Draw a zero-length segment, so that an isolated point is visible.
			path.WriteString("h0")
		}
		command = line
	}
	return path.String()
}

// draw adds the curves to a plot, with alt text that summarizes a metric.
func (r *Report) draw(p plot, what, figure string, x, y scale, curves []curve) plot {
	p = p.with(x, y, curves)
	p.Desc = what + "."
	if s, unit, found := r.Spread(figure); found && s.Runs == 1 {
		p.Desc += fmt.Sprintf(" The run's %s is %s.", figure, quantityText(s.Median, unit))
	} else if found {
		p.Desc = fmt.Sprintf("%s, with one line for each of %d runs. Their median %s is %s, and "+
			"the range is %s to %s.", what, s.Runs, figure, quantityText(s.Median, unit),
			quantityText(s.Min, unit), quantityText(s.Max, unit))
	}
	return p
}

// scale maps values to coordinates along an axis.
type scale struct {
	ticks    []float64 // in ascending order
	from, to float64
	text     func(float64) string
	position func(float64) float64 // linear or logarithmic transform
}

// coordinate maps a value to the range from start to end.
func (s scale) coordinate(v, start, end float64) float64 {
	from, to := s.position(s.from), s.position(s.to)
	return math.Round(10*(start+(s.position(v)-from)/(to-from)*(end-start))) / 10
}

// linearScale returns an axis from 0 to at least the largest value, with ticks at round values.
func linearScale(largest float64, tickLimit int) scale {
	const smallestRange = 1e-9
	if !(largest > smallestRange) {
		largest = 1
	}
	step := math.Pow(10, math.Floor(math.Log10(largest/float64(tickLimit))))
	for _, times := range []float64{1, 2, 5, 10} {
		if largest/(step*times) <= float64(tickLimit) {
			step *= times
			break
		}
	}
	s := scale{text: FormatNumber, position: func(v float64) float64 { return v }}
	for n := range int(math.Ceil(largest/step)) + 1 {
		s.ticks = append(s.ticks, float64(n)*step)
	}
	s.to = s.ticks[len(s.ticks)-1]
	return s
}

// logScale returns a logarithmic latency axis from smallest to largest, with as many round ticks as
// fit. Both bounds must be positive.
func logScale(smallest, largest float64) scale {
	// Each pattern lists the ticks within one power of ten. Use the densest pattern that fits.
	var ticks []float64
	for _, steps := range [][]float64{
		{1, 1.2, 1.5, 2, 2.5, 3, 4, 5, 6, 8}, {1, 1.5, 2, 3, 5, 7}, {1, 2, 5}, {1},
	} {
		ticks = logTicks(smallest, largest, steps)
		if len(ticks) <= maxYTicks {
			break
		}
	}

	// If one tick per power of ten is still too dense, skip some ticks.
	s := scale{from: ticks[0], to: ticks[len(ticks)-1], text: FormatMicros, position: math.Log10}
	every := (len(ticks) + maxYTicks - 1) / maxYTicks
	for n := 0; n < len(ticks); n += every {
		s.ticks = append(s.ticks, ticks[n])
	}
	return s
}

// logTicks returns at least two ticks that cover the range from smallest to largest. Each tick is
// one of steps times a power of ten.
func logTicks(smallest, largest float64, steps []float64) (ticks []float64) {
	power := math.Pow(10, math.Floor(math.Log10(smallest)))
	for i := 0; len(ticks) < 2 || ticks[len(ticks)-1] < largest; i++ {
		tick := steps[i%len(steps)] * power * math.Pow(10, float64(i/len(steps)))
		if tick <= smallest {
			ticks = nil
		}
		ticks = append(ticks, tick)
	}
	return ticks
}

// bounds returns the minimum and maximum positive values in curves, or 1, 1 if there are none.
func bounds(curves []curve) (smallest, largest float64) {
	smallest = math.Inf(1)
	for _, c := range curves {
		for _, d := range c.points {
			if d.y > 0 && d.y <= maxShown {
				smallest = min(smallest, d.y)
				largest = max(largest, d.y)
			}
		}
	}
	if largest == 0 {
		return 1, 1
	}

	// Clamp both bounds to at least 1 ns.
	return max(smallest, 1e-3), max(largest, 1e-3)
}
