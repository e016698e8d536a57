// Lists, pages and watches while the shard nodes change their release.

package released

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"hash/fnv"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/wait"
)

const (
	configMaps = "/api/v1/namespaces/default/configmaps"
	seeds      = 400

	asJSON     = "application/json"
	asTable    = asJSON + ";as=Table;g=meta.k8s.io;v=v1"
	asMetadata = ";as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
)

// accepts has the Accept header for each kind of mirror, by its label `encoding`.
var accepts = map[string]string{
	"json":              asJSON,
	"protobuf":          client.Protobuf,
	"json-metadata":     asJSON + asMetadata,
	"protobuf-metadata": client.Protobuf + asMetadata,
	"table":             asTable,
}

// selection is a query, and the numbers of the objects that it selects.
type selection struct {
	query   string
	selects func(number int) bool
}

var (
	everything = selection{"", func(int) bool { return true }}
	byName     = selection{"fieldSelector=metadata.name%3D" + nameOf(0), func(number int) bool { return number == 0 }}
	// byController is a sharded controller's selector for the lower half of the hash space.
	byController = selection{
		"shardSelector=" + url.QueryEscape("shardRange(object.metadata.controllerUID, '0x0000000000000000', '0x8000000000000000')"),
		func(number int) bool { return number%2 == 0 },
	}
)

func (s selection) path(parameters ...string) string {
	return strings.TrimRight(configMaps+"?"+strings.Join(append(parameters, s.query), "&"), "?&")
}

func (s selection) names(numbers []int) (names []string) {
	for _, number := range numbers {
		if s.selects(number) {
			names = append(names, nameOf(number))
		}
	}
	return names
}

func nameOf(number int) string { return fmt.Sprintf("object-%03d", number) }

var objectName = regexp.MustCompile(`object-\d{3}`)

// namesIn reads any encoding. Each holds the names as plain text, and a Table holds each twice.
func namesIn(body []byte) []string { return slices.Compact(objectName.FindAllString(string(body), -1)) }

// controllerIn returns a uid in the lower (0) or the upper (1) half of the hash space. No garbage collector runs, so the
// owner need not exist.
func controllerIn(half int) string {
	for n := 0; ; n++ {
		uid := fmt.Sprint(n, "-0000-4000-8000-000000000000")
		hash := fnv.New64a()
		hash.Write([]byte(uid))
		if int(hash.Sum64()>>63) == half {
			return uid
		}
	}
}

// collection is the config maps at the apiserver.
type collection struct {
	direct  *client.Client
	numbers []int
	// revision is that of the last change.
	revision uint64
}

func (c *collection) add(t *testing.T) (number int) {
	t.Helper()
	number = len(c.numbers)
	c.revision = create(t, c.direct, configMaps, fmt.Sprintf(`{"data": {"text": %q}, "metadata": {"name": %q, "ownerReferences": [
		{"apiVersion": "v1", "kind": "Pod", "name": "owner", "uid": %q, "controller": true}]}}`,
		strings.Repeat("x", 3_000), nameOf(number), controllerIn(number%2)))
	c.numbers = append(c.numbers, number)
	return number
}

// change patches the first object and adds one for each controller. It returns their numbers.
func (c *collection) change(t *testing.T) []int {
	t.Helper()
	patch := fmt.Appendf(nil, `{"data": {"after": "%d"}}`, c.revision)
	_, err := c.direct.Write(t.Context(), http.MethodPatch, configMaps+"/"+nameOf(0), patch)
	check(t, err)
	return []int{0, c.add(t), c.add(t)}
}

// Old and new proxies serve while the nodes go back to the last release one by one, and forward again.
func TestBothReleasesServeFromEveryMixOfNodes(t *testing.T) {
	c := &collection{direct: connect(t, plane.A.Direct())}
	for range seeds {
		c.add(t)
	}
	f := startMixedFleet(t, "mixes", underTest)
	f.assertConsistentLists(t, c)
	f.awaitMirrorsOnAllNodes(t)
	watches := f.openWatches(t, c)

	// The names of the metrics that each binary has shown.
	metrics := map[string]map[string]bool{released(): {}, underTest: {}}
	for _, binary := range []string{released(), underTest} {
		for _, node := range f.Nodes {
			f.replace(t, node, binary)
			f.awaitMirrorsOnAllNodes(t)
			changed := c.change(t)
			for _, watch := range watches {
				watch.assertEvents(t, changed)
			}
			// These proxies read from the nodes. Each continues the other release's page.
			exact := fmt.Sprint("?limit=250&resourceVersionMatch=Exact&resourceVersion=", c.revision)
			assertPages(t, exact, c.direct, f.clients[0], f.clients[2])
			assertPages(t, exact, c.direct, f.clients[2], f.clients[0])
			f.assertConsistentLists(t, c)

			for _, member := range f.Members() {
				series, err := member.Metrics(t.Context())
				check(t, err)
				for name := range series {
					metrics[member.Binary][strings.Split(name, "{")[0]] = true
				}
			}
		}
		f.awaitLocalReplicas(t)
		f.assertConsistentLists(t, c)
	}
	for name := range metrics[released()] {
		if !metrics[underTest][name] {
			t.Errorf("the metric %s is gone", name)
		}
	}
}

// awaitMirrorsOnAllNodes waits until any node may be killed without the loss of a shard.
func (f mixedFleet) awaitMirrorsOnAllNodes(t *testing.T) {
	t.Helper()
	for _, node := range f.Nodes {
		wait.Eventually(t, "every mirror on "+node.Name, patience, func() error {
			metrics, err := node.Metrics(t.Context())
			for encoding := range accepts {
				series := fmt.Sprintf(`weir_mirror_state{resource="configmaps",version="v1",encoding=%q,state="ready"}`, encoding)
				if metrics[series] != 1 {
					return fmt.Errorf("%s is not ready: %v", encoding, err)
				}
			}
			return nil
		})
	}
}

// awaitLocalReplicas waits until the proxies that keep local replicas have one. After several moves of the feed, a proxy
// pauses for up to a minute before it copies again.
func (f mixedFleet) awaitLocalReplicas(t *testing.T) {
	t.Helper()
	for _, proxy := range f.Proxies {
		if !proxy.HasLocalReplicas() {
			continue
		}
		wait.Eventually(t, "a local replica in "+proxy.Name, 2*patience, func() error {
			if metrics, err := proxy.Metrics(t.Context()); metrics.Sum("weir_local_replica") == 0 {
				return fmt.Errorf("it has none: %v", err)
			}
			return nil
		})
	}
}

// assertConsistentLists reads every kind of mirror at every proxy, both whole and as a sharded controller.
func (f mixedFleet) assertConsistentLists(t *testing.T, c *collection) {
	t.Helper()
	for _, s := range []selection{byController, everything} {
		wanted := s.names(c.numbers)
		for _, proxy := range f.clients {
			for encoding, accept := range accepts {
				response := provedList(t, proxy.WithAccept(accept), s.path())
				if got := namesIn(response.Body); !slices.Equal(got, wanted) {
					t.Fatalf("%s lists %q in %s as %v, want %v", proxy.Endpoint.Name, s.query, encoding, got, wanted)
				}
			}
		}
		// The apiserver is now ahead of the mirrors, so its revision alone proves no further list.
		create(t, c.direct, "/api/v1/namespaces/default/secrets", `{"metadata": {"generateName": "elsewhere-"}}`)
	}
}

type openWatch struct {
	selection
	*client.Stream
	description string
}

// openWatches returns each proxy's watches, after their initial events.
func (f mixedFleet) openWatches(t *testing.T, c *collection) (watches []openWatch) {
	t.Helper()
	for _, proxy := range f.clients {
		for _, accept := range []string{asJSON, asTable} {
			for _, s := range []selection{everything, byName, byController} {
				stream := watchMirrored(t, proxy.WithAccept(accept), s.path("watch=1", "resourceVersion=0"))
				stream.Take(t, len(s.names(c.numbers)), patience)
				watches = append(watches, openWatch{s, stream, fmt.Sprintf("the watch of %q as %s at %s", s.query, accept, proxy.Endpoint.Name)})
			}
		}
	}
	return watches
}

func (w openWatch) assertEvents(t *testing.T, changed []int) {
	t.Helper()
	for _, name := range w.names(changed) {
		if event, err := w.Next(patience); err != nil || !slices.Equal(namesIn(event.Object), []string{name}) {
			t.Fatalf("%s has sent %s, want %s: %v", w.description, client.Excerpt(event.Line), name, err)
		}
	}
}

// assertPages reads one compressed page from each proxy in turn, and compares it with the apiserver's.
func assertPages(t *testing.T, query string, direct *client.Client, proxies ...*client.Client) {
	t.Helper()
	for _, proxy := range proxies {
		response := proxy.Must(t, client.Request{Path: configMaps + query, Header: http.Header{"Accept-Encoding": {"gzip"}}})
		reader, err := gzip.NewReader(bytes.NewReader(response.Body))
		check(t, err)
		page, err := io.ReadAll(reader)
		check(t, err)
		if !client.FromMirror(response.Header) || !bytes.Equal(page, direct.Get(t, configMaps+query).Body) {
			t.Fatalf("%s from %q differs: %s", query, response.Header.Get(client.AnsweredByHeader), client.Excerpt(page))
		}
		list, err := client.ParseList(page)
		check(t, err)
		query = "?continue=" + url.QueryEscape(list.Metadata.Continue)
	}
}
