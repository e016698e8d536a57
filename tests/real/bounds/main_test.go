// Package bounds benchmarks the cost of authorization, passthrough and per-client limits. Each benchmark
// names its target. Nothing runs without -test.bench. The load, weir and the apiservers share one machine's
// CPUs, so comparisons send alternating or simultaneous requests to weirs that differ in one respect.
package bounds

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path"
	"slices"
	"testing"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/kubelet"
)

var (
	plane   *cluster.Cluster
	backend *kubelet.Kubelet
)

const (
	node  = "backend"
	space = "default"
)

func TestMain(m *testing.M) {
	if url := os.Getenv(noisy); url != "" {
		os.Exit(beNoisy(url))
	}
	flag.Parse()
	if flag.Lookup("test.bench").Value.String() == "" {
		os.Exit(m.Run())
	}
	code := cluster.Run(m, start)
	if backend != nil {
		backend.Close()
	}
	os.Exit(code)
}

// start starts the control plane and the fake kubelet.
func start(ctx context.Context) (*cluster.Cluster, error) {
	var err error
	if plane, err = cluster.Start(ctx, cluster.Options{Bare: true, DefaultHistory: true}); err != nil {
		return nil, err
	}
	backend = kubelet.New(plane.Dir)
	admin := plane.Upstream(cluster.AdminToken, "bounds")
	defer admin.Close()
	_, err = admin.Write(ctx, http.MethodPost, "/api/v1/nodes", []byte(backend.Node(node)))
	return plane, err
}

// weir starts a weir that bypasses the relays and mirrors ConfigMaps. It is killed when the benchmark ends.
func weir(b *testing.B, name string, arguments ...string) *cluster.Weir {
	b.Helper()
	w, err := plane.StartMeasured(b.Context(), fmt.Sprintf("%s-%s", name, path.Base(b.Name())), []string{"configmaps"}, arguments...)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(w.Kill)
	return w
}

// caller returns a client with its own connections.
func caller(b *testing.B, endpoint client.Endpoint, token string) *client.Client {
	c := client.New(endpoint, token, "bounds/"+b.Name())
	b.Cleanup(c.Close)
	return c
}

// flood creates a pod whose log repeats line forever, and returns the log and its request path.
func flood(b *testing.B, line string) (*kubelet.Log, string) {
	b.Helper()
	const all = "/api/v1/namespaces/" + space + "/pods"
	name := fmt.Sprintf("p%d", time.Now().UnixNano())
	admin := caller(b, plane.B.Direct(), cluster.AdminToken)
	body := fmt.Sprintf(`{"apiVersion":"v1","kind":"Pod","metadata":{"name":%q},"spec":{"nodeName":%q,"containers":[{"name":"main","image":"none"}]}}`, name, node)
	if _, err := admin.Write(b.Context(), http.MethodPost, all, []byte(body)); err != nil {
		b.Fatal(err)
	}
	if _, err := admin.Write(b.Context(), http.MethodPatch, all+"/"+name+"/status", []byte(`{"status":{"phase":"Running"}}`)); err != nil {
		b.Fatal(err)
	}
	log := backend.Log(space, name)
	log.Flood(slices.Repeat([]byte(line), 2_000))
	return log, all + "/" + name + "/log?follow=true"
}

// times are request latencies.
type times []time.Duration

func (t times) quantile(share float64) time.Duration {
	if len(t) == 0 {
		return 0
	}
	slices.Sort(t)
	return t[min(len(t)-1, int(share*float64(len(t))))]
}

// ask runs a request and records its latency.
func (t *times) ask(request func() error) error {
	began := time.Now()
	err := request()
	*t = append(*t, time.Since(began))
	return err
}

// get reads a whole response and returns an error unless the status is 200.
func get(ctx context.Context, c *client.Client, path string) error {
	answer, err := c.Send(ctx, client.Request{Path: path})
	if err == nil && answer.Status != http.StatusOK {
		err = fmt.Errorf("%s: %d %s", path, answer.Status, client.Excerpt(answer.Body))
	}
	return err
}

// report reports the p50 and p99 latencies and the request count.
func report(b *testing.B, what string, t times) {
	for _, share := range []float64{0.5, 0.99} {
		b.ReportMetric(float64(t.quantile(share).Microseconds())/1000, fmt.Sprintf("ms-p%g-%s", 100*share, what))
	}
	b.ReportMetric(float64(len(t)), "requests-"+what)
	b.ReportMetric(0, "ns/op") // suppress it: it would cover the whole benchmark
}

// reportMore reports the percentage by which the p99 of some exceeds that of others.
func reportMore(b *testing.B, some, others times) {
	b.ReportMetric(100*(float64(some.quantile(0.99))/float64(others.quantile(0.99))-1), "%-more-at-p99")
}
