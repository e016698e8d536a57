// Package bounds measures what rights, passthrough and the limits of clients cost; each benchmark names the bound that it is
// about. Nothing here runs without -test.bench. All of it is one control plane on one machine, whose processors the load,
// weir and the apiservers share: so what is compared is asked in turns, or at the same moments, of weirs that differ in one
// thing.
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

// start brings up what benchmarks need.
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

// weir starts one that reaches the apiservers directly and mirrors config maps; it ends with the benchmark.
func weir(b *testing.B, name string, arguments ...string) *cluster.Weir {
	b.Helper()
	w, err := plane.StartMeasured(b.Context(), fmt.Sprintf("%s-%s", name, path.Base(b.Name())), []string{"configmaps"}, arguments...)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(w.Kill)
	return w
}

// caller has connections of its own to an endpoint.
func caller(b *testing.B, endpoint client.Endpoint, token string) *client.Client {
	c := client.New(endpoint, token, "bounds/"+b.Name())
	b.Cleanup(c.Close)
	return c
}

// flood makes a pod that writes a line without end, and returns its log and the path of that.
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

// times are how long requests took.
type times []time.Duration

func (t times) quantile(share float64) time.Duration {
	if len(t) == 0 {
		return 0
	}
	slices.Sort(t)
	return t[min(len(t)-1, int(share*float64(len(t))))]
}

// ask makes a request and notes how long it took.
func (t *times) ask(request func() error) error {
	began := time.Now()
	err := request()
	*t = append(*t, time.Since(began))
	return err
}

// get reads a whole answer, which has to be a success.
func get(ctx context.Context, c *client.Client, path string) error {
	answer, err := c.Send(ctx, client.Request{Path: path})
	if err == nil && answer.Status != http.StatusOK {
		err = fmt.Errorf("%s: %d %s", path, answer.Status, client.Excerpt(answer.Body))
	}
	return err
}

// report shows the median and the 99th percentile of some requests.
func report(b *testing.B, what string, t times) {
	for _, share := range []float64{0.5, 0.99} {
		b.ReportMetric(float64(t.quantile(share).Microseconds())/1000, fmt.Sprintf("ms-p%g-%s", 100*share, what))
	}
	b.ReportMetric(float64(len(t)), "requests-"+what)
	b.ReportMetric(0, "ns/op") // it is the whole measurement's
}

// reportMore shows by how much the 99th percentile of some is above that of others.
func reportMore(b *testing.B, some, others times) {
	b.ReportMetric(100*(float64(some.quantile(0.99))/float64(others.quantile(0.99))-1), "%-more-at-p99")
}
