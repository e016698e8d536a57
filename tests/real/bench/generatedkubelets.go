// The lists and watches of one node's generated pods. Each must come from a mirror and be complete.

package main

import (
	"bytes"
	"context"
	"fmt"
	"net/http"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/wait"
)

func nodePodsPath(node, revision int) string {
	return fmt.Sprintf("/api/v1/pods?fieldSelector=spec.nodeName%%3Dnode-%d&resourceVersion=%d", node, revision)
}

func checkMirrored(header http.Header) error {
	if !client.FromMirror(header) {
		return fmt.Errorf("answered by %q, want a mirror", header.Get(client.AnsweredByHeader))
	}
	return nil
}

// listNode lists a node's pods, at the revision or a later one.
func (g *generatedPods) listNode(ctx context.Context, c *client.Client, node, revision int) error {
	response, err := c.Write(ctx, http.MethodGet, nodePodsPath(node, revision), nil)
	if err == nil {
		err = checkMirrored(response.Header)
	}
	if pods := bytes.Count(response.Body, fmt.Appendf(nil, `"node-%d"`, node)); err == nil && pods != g.Count/g.nodes {
		err = fmt.Errorf("node %d has %d pods, want %d", node, pods, g.Count/g.nodes)
	}
	return err
}

// nodeWatch is a watch of a node's pods. It ends with the context that has opened it.
type nodeWatch struct {
	eventReader
	// expected is the revision of the next event, and step the distance to the one after.
	expected, step int
}

func (g *generatedPods) watchNode(ctx context.Context, c *client.Client, node, after int) (*nodeWatch, error) {
	response, err := openWatch(ctx, c, nodePodsPath(node, after)+"&watch=true", nil, nil)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { response.Body.Close() })
	return &nodeWatch{response.eventReader, g.nextWrite(node, after), g.nodes}, checkMirrored(response.Header)
}

// readUpTo reads the node's events up to a revision.
func (w *nodeWatch) readUpTo(revision int) error {
	for ; w.expected <= revision; w.expected += w.step {
		kind, event, err := w.next()
		if err != nil {
			return fmt.Errorf("a watch has ended before revision %d: %w", w.expected, err)
		}
		if kind != "MODIFIED" || !bytes.Contains(event, fmt.Appendf(nil, `"resourceVersion":"%d"`, w.expected)) {
			return fmt.Errorf("got %s, want revision %d", client.Excerpt(event), w.expected)
		}
	}
	return nil
}

// resumeNode watches from an old revision, until it has the node's events.
func (g *generatedPods) resumeNode(ctx context.Context, c *client.Client, node, after int) error {
	watch, err := g.watchNode(ctx, c, node, after)
	if err != nil {
		return err
	}
	return watch.readUpTo(g.Revision())
}

// watchNodes watches the first nodes from the newest revision.
func (g *generatedPods) watchNodes(ctx context.Context, clients clientPool, nodes int) ([]*nodeWatch, error) {
	watches := make([]*nodeWatch, nodes)
	err := inParallel(nodes, resumeConnections, func(node int) (err error) {
		watches[node], err = g.watchNode(ctx, clients.pick(node), node, g.Revision())
		return err
	})
	return watches, err
}

// deliver updates pods, and waits for all events. The clients' connections buffer them meanwhile.
func (g *generatedPods) deliver(ctx context.Context, watches []*nodeWatch, count, rate int) error {
	if err := g.Update(ctx, count, rate); err != nil {
		return err
	}
	for _, watch := range watches {
		if err := watch.readUpTo(g.Revision()); err != nil {
			return err
		}
	}
	return nil
}

// updateUnwatched updates pods, and waits until the mirror has the updates.
func (g *generatedPods) updateUnwatched(ctx context.Context, c *client.Client, count, rate int) error {
	if err := g.Update(ctx, count, rate); err != nil {
		return err
	}
	return wait.Within(wait.Timeout, func() error { return g.listNode(ctx, c, 0, g.Revision()) })
}
