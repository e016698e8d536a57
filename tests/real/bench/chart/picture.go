// The README's bar chart.

package main

import (
	"cmp"
	"errors"
	"fmt"
	"image/color"
	"slices"
	"strings"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/text"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

// chartLoads are drawn from the top.
var chartLoads = []struct {
	title string
	load  load
	side  string
}{
	{"200 node agents restart", agentRollout, "weir"},
	{"200 jobs run for a minute", jobs, "runners"},
	{"1,000 nodes watch a rollout", largeRollout, "weir"},
	{"100 nodes idle for 40 s", idle, "weir"},
}

// Lengths are in points. GitHub shows a README about 630 points wide.
const (
	width, height = 600, 240
	margin        = 10
	titlesWidth   = 145
	// headerHeight has room for the title and the legend, and footerHeight for the caption.
	headerHeight, footerHeight = 24, 16
	barWidth                   = 14
	// barOffset is the distance of a load's two bars from its title, in units of the distance between loads.
	barOffset = 0.2
	// labelRoom is the length of the axis as a multiple of the longest bar.
	labelRoom = 1.6
)

// shade has a colour for a light page, and one for a dark page.
type shade struct{ light, dark uint32 }

func (s shade) RGBA() (r, g, b, a uint32) {
	return color.RGBA{uint8(s.light >> 16), uint8(s.light >> 8), uint8(s.light), 0xff}.RGBA()
}

var (
	cardShade         = shade{0xffffff, 0x0d1117}
	textShade         = shade{0x1f2328, 0xe6edf3}
	mutedShade        = shade{0x59636e, 0x9198a1}
	controlPlaneShade = shade{0xa3adb8, 0x656c76}
	weirShade         = shade{0x0b7c8a, 0x3cc5d4}
	forwardersShade   = shade{0xe8a33d, 0xd29922}
)

// parts are stacked from the left.
var parts = []struct {
	name  string
	shade shade
	of    func(cost) seconds
}{
	{"control plane", controlPlaneShade, func(c cost) seconds { return c.controlPlane }},
	{"weir", weirShade, func(c cost) seconds { return c.weir }},
	{"weir's forwarders on the nodes", forwardersShade, func(c cost) seconds { return c.forwarders }},
}

// bar is one side of a load.
type bar struct {
	cost
	y     float64
	label string
}

// bars are also the points and the ranges of the whiskers.
type bars []bar

func (b bars) Len() int                { return len(b) }
func (b bars) XY(n int) (x, y float64) { return b[n].total().median, b[n].y }
func (b bars) XError(n int) (below, above float64) {
	total := b[n].total()
	return total.median - total.least, total.most - total.median
}

// drawChart returns the SVG for the page with the tables.
func drawChart(page string) (string, error) {
	all, err := readBars(page)
	if err != nil {
		return "", err
	}
	p := newPlot()
	if err := errors.Join(addBars(p, all), addWhiskers(p, all), addLabels(p, all)); err != nil {
		return "", err
	}
	p.X.Min, p.X.Max = 0, p.X.Max*labelRoom
	p.Y.Min, p.Y.Max = -float64(len(chartLoads))+0.5, 0.5

	svg := vgsvg.New(width, height)
	whole := draw.New(svg)
	whole.SetColor(cardShade)
	whole.Fill(whole.Rectangle.Path())
	card := draw.Crop(whole, margin, -margin, margin, -margin)
	area := draw.Crop(card, titlesWidth, 0, footerHeight, -headerHeight)
	p.Draw(area)
	drawTitles(card, p, p.DataCanvas(area))
	drawHeader(card)
	card.FillText(textStyle(mutedShade, 9), vg.Point{X: card.Min.X, Y: card.Min.Y + 4}, caption(all))

	var out strings.Builder
	if _, err := svg.WriteTo(&out); err != nil {
		return "", err
	}
	return strings.Replace(out.String(), "</svg>", styleSheet()+"</svg>", 1), nil
}

func readBars(page string) (all bars, err error) {
	for n, l := range chartLoads {
		c, err := compare(page, l.load, l.side)
		if err != nil {
			return nil, err
		}
		label := fmt.Sprintf("with weir: control plane %s, total %s", c.controlPlaneChange(), c.totalChange())
		if c.hasFailedCheck() {
			label += " " + failedMark
		}
		all = append(all, bar{c.direct, -float64(n) + barOffset, "direct"}, bar{c.proxied, -float64(n) - barOffset, label})
	}
	return all, nil
}

func textStyle(s shade, size vg.Length) text.Style {
	return text.Style{
		Color: s, Font: font.Font{Typeface: "Liberation", Variant: "Sans", Size: size}, YAlign: text.YCenter, Handler: plot.DefaultTextHandler,
	}
}

func newPlot() *plot.Plot {
	p := plot.New()
	p.BackgroundColor = nil
	p.HideY()
	p.X.Padding, p.Y.Padding = 0, 0
	p.X.Color, p.X.Tick.Color, p.X.Tick.Length = mutedShade, mutedShade, 3
	p.X.Tick.Label.Color, p.X.Tick.Label.Font = mutedShade, textStyle(mutedShade, 9).Font
	p.X.Tick.Marker = plot.TickerFunc(func(_, most float64) (ticks []plot.Tick) {
		for value := 0; float64(value) <= most; value += 20 {
			ticks = append(ticks, plot.Tick{Value: float64(value), Label: fmt.Sprint(value, " s")})
		}
		return ticks
	})
	return p
}

func addBars(p *plot.Plot, all bars) error {
	for _, b := range all {
		var below *plotter.BarChart
		for _, part := range parts {
			segment, err := plotter.NewBarChart(plotter.Values{part.of(b.cost).median}, barWidth)
			if err != nil {
				return err
			}
			segment.Horizontal, segment.XMin, segment.Color, segment.LineStyle.Width = true, b.y, part.shade, 0
			if below != nil {
				segment.StackOn(below)
			}
			p.Add(segment)
			below = segment
		}
	}
	return nil
}

func addWhiskers(p *plot.Plot, all bars) error {
	repeated := slices.DeleteFunc(slices.Clone(all), func(b bar) bool { return b.runs == 1 })
	if len(repeated) == 0 {
		return nil
	}
	whiskers, err := plotter.NewXErrorBars(repeated)
	if err != nil {
		return err
	}
	whiskers.Color = textShade
	p.Add(whiskers)
	return nil
}

// addLabels writes to the right of each bar and its whisker.
func addLabels(p *plot.Plot, all bars) error {
	for _, b := range all {
		labels, err := plotter.NewLabels(plotter.XYLabels{XYs: plotter.XYs{{X: b.total().most, Y: b.y}}, Labels: []string{b.label}})
		if err != nil {
			return err
		}
		labels.TextStyle[0], labels.Offset = textStyle(textShade, 9.5), vg.Point{X: 5, Y: labelLift}
		p.Add(labels)
	}
	return nil
}

// labelLift centres the lower-case letters, whereas the library centres the line.
const labelLift = 1

func drawTitles(card draw.Canvas, p *plot.Plot, data draw.Canvas) {
	_, toY := p.Transforms(&data)
	for n, l := range chartLoads {
		card.FillText(textStyle(textShade, 11), vg.Point{X: card.Min.X, Y: toY(-float64(n)) + labelLift}, l.title)
	}
}

// drawHeader writes the legend in one line, which the library's legend cannot.
func drawHeader(card draw.Canvas) {
	const swatch = 9
	at := vg.Point{X: card.Min.X, Y: card.Max.Y - 8}
	style := textStyle(textShade, 11)
	card.FillText(style, at, "CPU time (less is better)")
	at.X += titlesWidth + 6
	for _, part := range parts {
		corner := vg.Point{X: at.X, Y: at.Y - 5}
		card.SetColor(part.shade)
		card.Fill(vg.Rectangle{Min: corner, Max: corner.Add(vg.Point{X: swatch, Y: swatch})}.Path())
		at.X += swatch + 4
		card.FillText(style, at, part.name)
		at.X += style.Width(part.name) + 16
	}
}

func caption(all bars) string {
	byRuns := func(a, b bar) int { return cmp.Compare(a.runs, b.runs) }
	fewest, most := slices.MinFunc(all, byRuns).runs, slices.MaxFunc(all, byRuns).runs
	const whiskers = " Whiskers add up the ranges of the parts."
	note := fmt.Sprintf("Medians of %d to %d runs.", fewest, most) + whiskers
	if most == 1 {
		note = "Each bar is a single run."
	} else if fewest == most {
		note = fmt.Sprintf("Medians of %d runs.", most) + whiskers
	}
	note = "The control plane is the apiserver, and for the jobs also etcd. " + note
	if slices.ContainsFunc(all, func(b bar) bool { return b.hasFailedCheck }) {
		note += " " + failedMark + " A check failed."
	}
	return note
}

// styleSheet overrides the library's inline styles. It names fonts of the same widths, and the colours for a dark page. Since the
// picture has a background of its own, it stays legible where the page and the system differ in their theme.
func styleSheet() string {
	var css strings.Builder
	css.WriteString("<style>\ntext { font-family: Liberation Sans, Arial, Helvetica, sans-serif !important }\n@media (prefers-color-scheme: dark) {\n")
	for _, s := range []shade{cardShade, textShade, mutedShade, controlPlaneShade, weirShade, forwardersShade} {
		for _, property := range []string{"fill", "stroke"} {
			fmt.Fprintf(&css, "  [style*=\"%s:#%06X\"] { %[1]s: #%06[3]X !important }\n", property, s.light, s.dark)
		}
	}
	return css.String() + "}\n</style>\n"
}
