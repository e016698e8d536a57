// Compressed lists of a custom resource over shard nodes.

package ordinary

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

func TestOnlyChangedSegmentsLeaveTheShards(t *testing.T) {
	const group, path = "segments.weir.test", "/apis/segments.weir.test/v1/kettles"
	direct := admin(t, shared.A.Direct())
	// A default changes the bytes of every object, but neither its resourceVersion nor its length.
	withDefault := func(colour string) string {
		return strings.Replace(kettles(group, "text"), `"text":`, `"colour":{"type":"string","default":"`+colour+`"},"text":`, 1)
	}
	create(t, direct, definitions, kettles(group, "text"))
	for n := range 300 {
		body := fmt.Sprintf(`{"apiVersion":"%s/v1","kind":"Kettle","metadata":{"name":"k%d"},"text":%q}`, group, n, strings.Repeat("x", 10_000))
		writeUntil(t, direct, http.MethodPost, path, body, "uid")
	}
	topology := cluster.Topology{Shards: 2, Replicas: 1, Proxies: 1, Relays: true, ProxyArguments: []string{"--local-replica-memory", "0"}}
	weir, err := shared.StartMeasuredFleet(t.Context(), topology)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(weir.Kill)
	through := admin(t, weir.Endpoint(0))
	fromShards := func() (total int) {
		for _, node := range weir.Fleet.Nodes {
			total += node.From(weir.Fleet.Proxies[0]).RelayedBytes(cluster.ToClient)
		}
		return total
	}
	// compare waits until the plain list has the text, and returns the part of its size that the compressed one took from the shards.
	compare := func(text string, count int) (share float64) {
		wait.Eventually(t, "the mirror has "+text, waitTimeout, func() error {
			plain, errPlain := through.Send(t.Context(), client.Request{Path: path + "?resourceVersion=0"})
			before := fromShards()
			compressed, errCompressed := through.Send(t.Context(), client.Request{Path: path + "?resourceVersion=0", Header: http.Header{"Accept-Encoding": {"gzip"}}})
			// The mirror of the earlier definition takes its unfinished lists with it.
			if err := errors.Join(errPlain, errCompressed); err != nil {
				return err
			}
			share = float64(fromShards()-before) / float64(len(plain.Body))
			if found := bytes.Count(plain.Body, []byte(text)); found != count || !client.FromMirror(plain.Header) || !client.FromMirror(compressed.Header) {
				return fmt.Errorf("%d objects have it, from %q", found, plain.Header.Get(client.AnsweredByHeader))
			}
			reader, err := gzip.NewReader(bytes.NewReader(compressed.Body))
			if err != nil {
				t.Fatal(err)
			}
			items, _, _ := bytes.Cut(plain.Body, []byte("KettleList"))
			if decoded, err := io.ReadAll(reader); err != nil || !bytes.HasPrefix(decoded, items) {
				t.Fatalf("with %s, the compressed list differs from the plain one: %v", text, err)
			}
			return nil
		})
		return share
	}
	for _, colour := range []string{"green", "amber"} {
		writeUntil(t, direct, http.MethodPatch, definitions+"/kettles."+group, withDefault(colour), "uid")
		compare(colour, 300)
	}
	writeUntil(t, direct, http.MethodPatch, path+"/k7", `{"colour":"black"}`, "black")
	if share := compare("black", 1); share <= 0 || share > 0.2 {
		t.Errorf("after one write, %.0f %% of the list came from the shards", 100*share)
	}
}
