// Tests of watches that are older than their mirror.

package fresh

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"testing"
	"time"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/wait"
)

// ageCell matches the last cell of a Table's row, which follows the clock.
var ageCell = regexp.MustCompile(`"[^"]*"\],"object"`)

// TestFirstWatchMovesToItsMirror compares a watch with the apiserver's own, before and after it moves.
func TestFirstWatchMovesToItsMirror(t *testing.T) {
	skipInPlainMode(t)
	for name, topology := range topologies {
		t.Run(name, func(t *testing.T) {
			weir, err := plane.StartTopology(t.Context(), fmt.Sprintf("first-%d", nextID.Add(1)), topology, nil)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(weir.Kill)
			compareFirstWatches(t, weirClient(t, weir.Endpoint(0), "first"))
		})
	}
}

func compareFirstWatches(t *testing.T, weir *client.Client) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	collection := configMaps.collectionPath(createNamespace(t, "first"))
	create := func() uint64 {
		return mustWrite(t, http.MethodPost, collection, configMaps.object(fmt.Sprintf("first-%d", nextID.Add(1)), 0))
	}
	path := fmt.Sprintf("%s?watch=1&resourceVersion=%d", collection, create())
	create()
	var comparisons []func()
	for _, accept := range []string{"application/json", client.Protobuf, "application/json;as=Table;v=v1;g=meta.k8s.io"} {
		ours, theirs := openEvents(ctx, t, weir, path, accept), openEvents(ctx, t, upstreamClient(t), path, accept)
		comparisons = append(comparisons, func() {
			if got, want := ours(), theirs(); !bytes.Equal(got, want) {
				t.Fatalf("%s: got\n%q, want\n%q", accept, got, want)
			}
		})
	}
	compare := func() {
		for _, comparison := range comparisons {
			comparison()
		}
	}
	compare()
	for haveMoved := false; !haveMoved; wait.Sleep(ctx, 100*time.Millisecond) {
		passed := filterSpans(spans(t, audit.Filter{AgentPrefix: weir.Agent}), isWatch)
		haveMoved = len(passed) == len(comparisons) && !slices.ContainsFunc(passed, func(s audit.Span) bool { return s.End.IsZero() })
		create()
		compare()
	}
}

// openEvents opens a watch, and returns a function that reads the bytes of its next event.
func openEvents(ctx context.Context, t *testing.T, c *client.Client, path, accept string) func() []byte {
	response, err := c.Open(ctx, client.Request{Path: path, Header: http.Header{"Accept": {accept}}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { response.Body.Close() })
	body := bufio.NewReader(response.Body)
	return func() []byte {
		if accept == client.Protobuf {
			frame, err := client.ReadFrame(body)
			if err != nil {
				t.Fatal(err)
			}
			return frame.Bytes
		}
		line, err := body.ReadBytes('\n')
		if err != nil {
			t.Fatal(err)
		}
		return ageCell.ReplaceAll(line, nil)
	}
}
