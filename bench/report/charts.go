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
		"Width": plotWidth, "Height": plotHeight, "Left": plotLeft, "Right": plotRight,
		"Top": plotTop, "Bottom": plotBottom,
	}
}

// maxShown is the largest value that is plotted. Only corrupt reports have larger ones.
const maxShown = 1e15

// A plot is a chart in the form that the template draws.
type plot struct {
	ID, Title, Desc string
	XLabel          string
	XTicks, YTicks  []plotTick
	Lines           []plotLine
}

// plotTick is a tick of an axis, at a coordinate of the chart.
type plotTick struct {
	At   float64
	Text string
}

// plotLine is a line of the chart. Lines of one run share a style.
type plotLine struct{ Name, Style, Path string }

// curve is a line in measured units.
type curve struct {
	name, style string
	points      []point
}

type point struct{ x, y float64 }

// percentileChart plots latency by percentile on an axis that stretches the tail. Its x values are
// 1/(1 - share), the number of requests for each one that took longer.
func (r *Report) percentileChart() plot {
	var curves []curve
	rarest := 100.0
	for n, run := range r.Runs {
		c := curve{name: runName(n), style: lineStyle(n)}
		add := func(percentile, value float64) {
			if percentile < 100 && value > 0 {
				c.points = append(c.points, point{100 / (100 - percentile), value})
				rarest = max(rarest, 100/(100-percentile))
			}
		}
		if run.histogram == nil {
			l := run.Latency
			for _, p := range [][2]float64{
				{50, l.P50}, {90, l.P90}, {99, l.P99}, {99.9, l.P999}, {99.99, l.P9999},
			} {
				add(p[0], p[1])
			}
		} else {
			for _, b := range run.histogram.CumulativeDistributionWithTicks(ticksPerHalfLife) {
				add(b.Quantile, inMicroseconds(b.ValueAt))
			}
		}
		curves = append(curves, c)
	}
	x := scale{from: 1, to: rarest, position: math.Log10, text: func(v float64) string {
		return strconv.FormatFloat(math.Round(1e7*(100-100/v))/1e7, 'f', -1, 64) + " %"
	}}
	for _, percentile := range []float64{0, 50, 90, 99, 99.9, 99.99, 99.999, 99.9999, 99.99999} {
		if v := 100 / (100 - percentile); v <= rarest {
			x.ticks = append(x.ticks, v)
		}
	}
	p := plot{ID: "by-percentile", Title: "Latency by percentile", XLabel: "percentile"}
	return r.draw(p, "Latency up to each percentile", "p99", x, logScale(bounds(curves)), curves)
}

// momentCharts plot latencies and rate over time, if a run has a series.
func (r *Report) momentCharts() []plot {
	longest, hasSeries := 0.0, false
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

	var plots []plot
	for _, c := range []struct {
		figure string
		of     func(Moment) float64
	}{
		{"p99", func(m Moment) float64 { return m.P99 }},
		{"p50", func(m Moment) float64 { return m.P50 }},
		{"rate", func(m Moment) float64 { return m.Rate }},
	} {
		var curves []curve
		for n, run := range r.Runs {
			one := curve{name: runName(n), style: lineStyle(n)}
			for _, m := range downsample(run.Series, maxPoints) {
				one.points = append(one.points, point{m.At, c.of(m)})
			}
			curves = append(curves, one)
		}
		smallest, largest := bounds(curves)
		y, title := logScale(smallest, largest), c.figure+" over time"
		desc := title
		if c.figure == "rate" {
			title = "Rate over time"
			desc = "Requests that were answered without an error in a second"
			if offered := r.Settings.Rate; offered > 0 && r.Settings.Loop != "closed" {
				title, largest = title+"; dotted: what was asked for", max(largest, offered)
				asked := curve{"asked for", "asked", []point{{0, offered}, {longest, offered}}}
				curves = slices.Insert(curves, 0, asked)
			}
			y = linearScale(largest, maxYTicks)
		}
		p := plot{
			ID: c.figure + "-over-time", Title: title,
			XLabel: "seconds from the end of the warm-up",
		}
		plots = append(plots, r.draw(p, desc, c.figure, x, y, curves))
	}
	return plots
}

func runName(n int) string { return "run " + strconv.Itoa(n+1) }

func lineStyle(n int) string { return fmt.Sprintf("line-%d", n%plotStyles) }

// downsample returns at most the given number of moments. Each stands for several in a row if there
// are more: their mean rate and p50, the worst p99, and all errors.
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

// trailingZeros matches those of 1.50 ms, which a tick beside 2 ms doesn't need.
var trailingZeros = regexp.MustCompile(`(\.\d*[1-9])0+\b`)

// with adds the curves and the ticks of both axes, in coordinates of the chart. A value that can't
// be plotted, such as the latency of an interval without answers, interrupts the line.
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
		var path strings.Builder
		pen := "M"
		for _, d := range c.points {
			left := x.coordinate(d.x, plotLeft, plotRight)
			top := y.coordinate(d.y, plotBottom, plotTop)
			if max(d.x, d.y) > maxShown || math.IsNaN(left+top) || math.IsInf(left+top, 0) {
				pen = "M"
				continue
			}
			fmt.Fprintf(&path, "%s%g %g", pen, left, top)
			if pen == "M" {
				path.WriteString("h0") // makes a single point visible
			}
			pen = "L"
		}
		if path.Len() > 0 {
			p.Lines = append(p.Lines, plotLine{c.name, c.style, path.String()})
		}
	}
	return p
}

// draw adds the curves to a plot, and a text alternative about a figure.
func (r *Report) draw(p plot, what, figure string, x, y scale, curves []curve) plot {
	p = p.with(x, y, curves)
	p.Desc = what + "."
	if s, unit, found := r.Spread(figure); found && s.Runs == 1 {
		p.Desc += fmt.Sprintf(" The run's %s is %s.", figure, quantityText(s.Median, unit))
	} else if found {
		p.Desc = fmt.Sprintf("%s, a line for each of %d runs. Their %s is %s in the median, from "+
			"%s to %s.", what, s.Runs, figure, quantityText(s.Median, unit),
			quantityText(s.Min, unit), quantityText(s.Max, unit))
	}
	return p
}

// scale maps values to coordinates of an axis.
type scale struct {
	ticks    []float64 // in ascending order
	from, to float64
	text     func(float64) string
	position func(float64) float64 // transformation of the values, linear or logarithmic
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

// logScale returns an axis for latencies that covers both values, which have to be positive, with
// as many round ticks as fit.
func logScale(smallest, largest float64) scale {
	s := scale{text: FormatMicros, position: math.Log10}
	for _, steps := range [][]float64{ // of each power of ten, the densest first
		{1, 1.2, 1.5, 2, 2.5, 3, 4, 5, 6, 8}, {1, 1.5, 2, 3, 5, 7}, {1, 2, 5}, {1},
	} {
		s.ticks = nil
		power := math.Pow(10, math.Floor(math.Log10(smallest)))
		for i := 0; len(s.ticks) < 2 || s.ticks[len(s.ticks)-1] < largest; i++ {
			v := steps[i%len(steps)] * power * math.Pow(10, float64(i/len(steps)))
			if v <= smallest {
				s.ticks = nil
			}
			s.ticks = append(s.ticks, v)
		}
		if len(s.ticks) <= maxYTicks {
			break
		}
	}
	s.from, s.to = s.ticks[0], s.ticks[len(s.ticks)-1]
	every, all := (len(s.ticks)+maxYTicks-1)/maxYTicks, s.ticks
	s.ticks = nil
	for n := 0; n < len(all); n += every {
		s.ticks = append(s.ticks, all[n])
	}
	return s
}

// bounds returns the smallest and the largest positive value of the curves, or 1 and 1 without any.
func bounds(curves []curve) (smallest, largest float64) {
	smallest, largest = math.Inf(1), 0
	for _, c := range curves {
		for _, d := range c.points {
			if d.y > 0 && d.y <= maxShown {
				smallest, largest = min(smallest, d.y), max(largest, d.y)
			}
		}
	}
	if largest == 0 {
		return 1, 1
	}
	return max(smallest, 1e-3), max(largest, 1e-3) // a nanosecond; smaller values count as zero
}
