// Compares Tables from weir with upstream's, including the cells that follow the clock.

package suite

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// tableAccept is kubectl's Accept header.
const tableAccept = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json"

var (
	// clockCell matches an Age or Restarts cell. The second group is the duration.
	clockCell    = regexp.MustCompile(`("|"\d+ \()((?:\d+[ydhms])+)("| ago\)")`)
	durationPart = regexp.MustCompile(`(\d+)([ydhms])`)
	unitSeconds  = map[string]int{"s": 1, "m": 60, "h": 3600, "d": 86400, "y": 365 * 86400}
	tableToken   = regexp.MustCompile(`"continue":"[^"]*"`)
	// tableColumns matches column definitions. Upstream repeats them if it reuses another watch's first event.
	tableColumns = regexp.MustCompile(`"columnDefinitions":\[.*?\],"rows":`)
)

// tablePage is the part of a Table that tests navigate by.
type tablePage struct {
	Metadata struct{ Continue string }
	Rows     []json.RawMessage
}

// tableComparer sends the same requests for Tables to upstream and to weir, whose mirror must serve them.
type tableComparer struct {
	t                      *testing.T
	weir, upstream, writer *client.Client
}

// newTableComparer waits until the Table mirror of the collection serves.
func newTableComparer(t *testing.T, at client.Endpoint, path string) *tableComparer {
	t.Helper()
	starter := client.New(at, cluster.AdminToken, uniqueUserAgent(t, "through"))
	defer starter.Close()
	wait.Eventually(t, "the Table mirror loads", time.Minute, func() error {
		response := getAs(t, starter, tableAccept, path+"?resourceVersion=0")
		if response.Status != http.StatusOK || !client.FromMirror(response.Header) && !plane.Weir.Plain {
			return fmt.Errorf("%d from %q", response.Status, response.Header.Get(client.AnsweredByHeader))
		}
		return nil
	})
	writer := upstreamClient(t, cluster.AdminToken)
	return &tableComparer{t, mirrorClientAt(t, at, cluster.AdminToken).WithAccept(tableAccept), writer.WithAccept(tableAccept), writer}
}

// remove deletes an object if it exists. It also works during cleanup, when the test's context has ended.
func (c *tableComparer) remove(path string) {
	c.t.Helper()
	response, err := c.writer.Send(context.WithoutCancel(c.t.Context()), client.Request{Method: http.MethodDelete, Path: path})
	if err != nil || response.Status >= http.StatusInternalServerError {
		c.t.Errorf("DELETE %s: %d %v", path, response.Status, err)
	}
}

// list compares a list and returns it.
func (c *tableComparer) list(path string) tablePage {
	c.t.Helper()
	before := c.upstream.Get(c.t, path).Body
	got := getMirrored(c.t, c.weir, path).Body
	c.assertBetween(path, before, got, c.upstream.Get(c.t, path).Body)
	var page tablePage
	if err := json.Unmarshal(got, &page); err != nil {
		c.t.Fatalf("%s: %v", path, err)
	}
	return page
}

// watch compares the first events of a watch.
func (c *tableComparer) watch(path string, events int) {
	c.t.Helper()
	before := c.upstreamEvents(path, events)
	got := bytes.Join(c.take(watchMirrored(c.t, c.weir, path), events), nil)
	c.assertBetween(path, before, got, c.upstreamEvents(path, events))
}

// streamedList compares the initial event and the bookmark of a watch of one object. The servers may be at
// different revisions, so that of the bookmark is masked.
func (c *tableComparer) streamedList(path string) {
	c.t.Helper()
	read := func(stream *client.Stream) []byte {
		defer stream.Close()
		events := stream.Take(c.t, 2, waitTimeout)
		revision := fmt.Appendf(nil, `"resourceVersion":"%d"`, events[1].Meta().RV())
		if events[1].Type != "BOOKMARK" || bytes.Count(events[1].Line, revision) != 2 {
			c.t.Errorf("%s: the second event is %s", path, events[1].Line)
		}
		return append(events[0].Line, bytes.ReplaceAll(events[1].Line, revision, []byte("#"))...)
	}
	before := read(c.upstream.MustWatch(c.t, path))
	got := read(watchMirrored(c.t, c.weir, path))
	c.assertBetween(path, before, got, read(c.upstream.MustWatch(c.t, path)))
}

// upstreamEvents reads events from upstream, with column definitions in the first one only.
func (c *tableComparer) upstreamEvents(path string, events int) []byte {
	c.t.Helper()
	lines := c.take(c.upstream.MustWatch(c.t, path), events)
	return append(lines[0], tableColumns.ReplaceAll(bytes.Join(lines[1:], nil), []byte(`"columnDefinitions":null,"rows":`))...)
}

func (c *tableComparer) take(stream *client.Stream, events int) [][]byte {
	c.t.Helper()
	defer stream.Close()
	var lines [][]byte
	for _, event := range stream.Take(c.t, events, waitTimeout) {
		lines = append(lines, event.Line)
	}
	return lines
}

// assertBetween asserts that weir's response equals those that upstream gave before and after it, except that
// a duration may lie anywhere between upstream's two.
func (c *tableComparer) assertBetween(path string, before, got, after []byte) {
	c.t.Helper()
	mask := func(body []byte) []byte {
		if modes.IsOldest() || modes.IsNewest() {
			body = tableToken.ReplaceAll(body, nil) // they spell the key in a token differently
		}
		return clockCell.ReplaceAll(body, []byte("${1}#${3}"))
	}
	for _, want := range [][]byte{before, after} {
		if !bytes.Equal(mask(got), mask(want)) {
			g, w := diffExcerpts(mask(got), mask(want))
			c.t.Errorf("%s:\n through weir: %s\n at upstream:  %s", path, g, w)
			return
		}
	}
	earlier, later := clockCell.FindAllSubmatch(before, -1), clockCell.FindAllSubmatch(after, -1)
	for i, cell := range clockCell.FindAllSubmatch(got, -1) {
		low, shown, high := string(earlier[i][2]), string(cell[2]), string(later[i][2])
		if shown != low && shown != high && (secondsOf(shown) <= secondsOf(low) || secondsOf(shown) >= secondsOf(high)) {
			c.t.Errorf("%s: clock cell %d is %s, but upstream showed %s before and %s after", path, i, cell[0], low, high)
		}
	}
}

// secondsOf converts a duration such as 3h20m.
func secondsOf(text string) int {
	total := 0
	for _, part := range durationPart.FindAllStringSubmatch(text, -1) {
		number, _ := strconv.Atoi(part[1]) // the pattern matches only digits
		total += number * unitSeconds[part[2]]
	}
	return total
}
