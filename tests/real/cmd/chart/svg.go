// Drawing rows as pairs of bars.

package main

import (
	"fmt"
	"html"
	"strings"
)

// The layout, in pixels.
const (
	width      = 800
	margin     = 20
	headHeight = 98
	rowHeight  = 68
	barHeight  = 14
	barLength  = 290
)

// The chart has a background of its own, since a site's theme need not be the browser's.
const style = `<style>
svg { font: 13px sans-serif; fill: #1f2328 }
.heading { font-weight: bold }
.card { fill: #fff; stroke: #d1d9e0 } .direct { fill: #a3adb8 } .weir { fill: #0b7c8a }
@media (prefers-color-scheme: dark) {
  svg { fill: #e6edf3 }
  .card { fill: #0d1117; stroke: #3d444d } .direct { fill: #656f7b } .weir { fill: #3cc5d4 }
}
</style>
`

type canvas struct{ strings.Builder }

func draw(rows []row) string {
	var c canvas
	height := headHeight + len(rows)*rowHeight + margin
	fmt.Fprintf(&c, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d">`+"\n", width, height)
	c.WriteString(style)
	fmt.Fprintf(&c, `<rect class="card" x="0.5" y="0.5" width="%d" height="%d" rx="6"/>`+"\n", width-1, height-1)
	c.bar("direct", margin, margin, barHeight, "without weir")
	c.bar("weir", margin+130, margin, barHeight, "with weir, its own requests included")
	c.text("heading", margin, headHeight-30, "CPU time of kube-apiserver")
	c.text("heading", width/2+margin, headHeight-30, "Requests to kube-apiserver")
	for i, r := range rows {
		y := headHeight + i*rowHeight
		c.text("label", margin, y, r.title)
		c.pair(margin, y+8, r.cpu, " s")
		c.pair(width/2+margin, y+8, r.requests, "")
	}
	c.text("label", margin, height-margin, "Shorter is better. Each pair of bars has its own scale.")
	c.WriteString("</svg>\n")
	return c.String()
}

func (c *canvas) pair(x, y int, p pair, unit string) {
	c.bar("direct", x, y, p.length(p.direct), p.direct.text+unit)
	c.bar("weir", x, y+barHeight+3, p.length(p.withWeir), p.withWeir.text+unit)
}

// length scales a figure so that the larger one of the pair fills the column.
func (p pair) length(f figure) int {
	if f.value <= 0 {
		return 0
	}
	return max(1, int(barLength*(f.value/max(p.direct.value, p.withWeir.value))))
}

func (c *canvas) bar(class string, x, y, length int, label string) {
	fmt.Fprintf(c, `<rect class="%s" x="%d" y="%d" width="%d" height="%d"/>`+"\n", class, x, y, length, barHeight)
	c.text("label", x+length+6, y+barHeight-2, label)
}

func (c *canvas) text(class string, x, y int, text string) {
	fmt.Fprintf(c, `<text class="%s" x="%d" y="%d">%s</text>`+"\n", class, x, y, html.EscapeString(text))
}
