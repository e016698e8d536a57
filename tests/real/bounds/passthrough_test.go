// The passthrough benchmarks.

package bounds

import (
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// BenchmarkPassedReads measures the latency that passthrough adds (target: 0.3 ms at p50). It alternates
// between an apiserver and weir, with a trivial request and with a get from etcd.
func BenchmarkPassedReads(b *testing.B) {
	through := caller(b, weir(b, "reads").Endpoint(0), cluster.AdminToken)
	straight := caller(b, plane.A.Direct(), cluster.AdminToken)
	for _, what := range []struct{ name, path string }{{"version", "/version"}, {"node", "/api/v1/nodes/" + node}} {
		b.Run(what.name, func(b *testing.B) {
			const warm, requests = 500, 4_000
			var direct, passed times
			for number := range warm + requests {
				if number == warm {
					direct, passed = nil, nil
				}
				for _, way := range []struct {
					took *times
					c    *client.Client
				}{{&direct, straight}, {&passed, through}} {
					if err := way.took.ask(func() error { return get(b.Context(), way.c, what.path) }); err != nil {
						b.Fatal(err)
					}
				}
			}
			report(b, "direct", direct)
			report(b, "passed", passed)
			b.ReportMetric(float64((passed.quantile(0.5)-direct.quantile(0.5)).Microseconds())/1000, "ms-more-at-p50")
		})
	}
}

// BenchmarkPassedLogs measures weir's memory growth while it forwards 1 GB (target: 1 MB).
func BenchmarkPassedLogs(b *testing.B) {
	w := weir(b, "logs")
	_, path := flood(b, "a line of a log that has no end\n")
	c := caller(b, w.Endpoint(0), cluster.AdminToken)
	read := func(bytes int64) {
		response, err := c.Open(b.Context(), client.Request{Path: path})
		if err != nil {
			b.Fatal(err)
		}
		defer response.Body.Close()
		if n, err := io.CopyN(io.Discard, response.Body, bytes); err != nil {
			b.Fatalf("%d bytes: %v", n, err)
		}
	}
	read(1 << 28)
	before := held(b, w)
	ended, most := make(chan struct{}), make(chan int64)
	go func() {
		highest := before
		for {
			select {
			case <-ended:
				most <- highest
				return
			case <-time.After(10 * time.Millisecond):
				highest = max(highest, held(b, w))
			}
		}
	}()
	began := time.Now()
	read(1e9)
	took := time.Since(began)
	close(ended)
	b.ReportMetric(float64(<-most-before)/1e6, "MB-held-at-most")
	b.ReportMetric(float64(before)/1e6, "MB-before")
	b.ReportMetric(1e3/took.Seconds(), "MB/s")
	b.ReportMetric(0, "ns/op")
}

// held returns weir's allocated heap bytes. Resident memory would include pages that the allocator keeps for
// a second.
func held(b *testing.B, w *cluster.Weir) int64 {
	metrics, err := w.Metrics(b.Context())
	if err != nil {
		b.Error(err)
		return 0
	}
	return int64(metrics.Sum("weir_heap_bytes"))
}

// BenchmarkCreatesBesideStalledReaders measures how much 100 stalled log readers raise the p99 of a create
// (target: 10%). It alternates creates between a weir with the readers and one without.
func BenchmarkCreatesBesideStalledReaders(b *testing.B) {
	// Few enough creates to finish within weir's 60 s write timeout for the stalled readers.
	const readers, warm, creates = 100, 300, 5_000
	log, path := flood(b, "a line that nobody reads\n")
	stalled, free := weir(b, "stalled").Endpoint(0), weir(b, "free").Endpoint(0)
	for range readers {
		connection, err := client.Stall(stalled, cluster.AdminToken, path)
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { connection.Close() })
	}
	// Wait for all buffers to fill.
	time.Sleep(3 * time.Second)
	var beside, alone times
	ways := [2]struct {
		took *times
		c    *client.Client
	}{{&beside, caller(b, stalled, cluster.AdminToken)}, {&alone, caller(b, free, cluster.AdminToken)}}
	for number := range 2 * (warm + creates) {
		if number == 2*warm {
			beside, alone = nil, nil
		}
		// Alternate the order too, because each create affects the next one's etcd latency.
		way := ways[(number+number/2)%2]
		body := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"created-%d"}}`, number)
		err := way.took.ask(func() error {
			_, err := way.c.Write(b.Context(), http.MethodPost, "/api/v1/namespaces/"+space+"/configmaps", body)
			return err
		})
		if err != nil {
			b.Fatal(err)
		}
	}
	if n := log.Followers(); n != readers {
		b.Errorf("%d readers are left of %d", n, readers)
	}
	report(b, "alone", alone)
	report(b, "beside", beside)
	reportMore(b, beside, alone)
}
