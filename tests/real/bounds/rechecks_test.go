// The watch reauthorization benchmark.

package bounds

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// spent is a sample of the apiservers' CPU time and weir's reauthorization count.
type spent struct {
	at        time.Time
	processor time.Duration
	questions float64
}

// BenchmarkRechecks measures the upstream CPU cost of reauthorizing open watches (target: 2% of a core). It
// opens 2,000 watches with distinct selectors, and measures at the default rate and at one high enough to
// show the cost per review.
func BenchmarkRechecks(b *testing.B) {
	// Long enough to amortize garbage collections, which take 0.5 s every two minutes.
	const watches, length = 2_000, 40 * time.Second
	measure := func(w *cluster.Weir) (cores, questions float64) {
		before := spending(b, w)
		time.Sleep(length)
		after := spending(b, w)
		seconds := after.at.Sub(before.at).Seconds()
		return (after.processor - before.processor).Seconds() / seconds, (after.questions - before.questions) / seconds
	}
	usual, fast := weir(b, "usual"), weir(b, "fast", "--recheck-rate", "400")
	time.Sleep(5 * time.Second) // exclude the startup cost
	idle, _ := measure(usual)
	b.ReportMetric(100*idle, "%-of-a-core-without")
	for _, way := range []struct {
		name string
		weir *cluster.Weir
	}{{"fast", fast}, {"usual", usual}} {
		end := watch(b, way.weir, watches)
		time.Sleep(5 * time.Second)
		cores, questions := measure(way.weir)
		end()
		b.ReportMetric(100*(cores-idle), "%-of-a-core-"+way.name)
		b.ReportMetric(questions, "questions/s-"+way.name)
		if questions > 0 {
			b.ReportMetric(1000*(cores-idle)/questions, "ms-a-question-"+way.name)
		}
	}
	idle, _ = measure(usual)
	b.ReportMetric(100*idle, "%-of-a-core-without-again")
	b.ReportMetric(0, "ns/op")
}

func spending(b *testing.B, w *cluster.Weir) spent {
	b.Helper()
	metrics, err := w.Metrics(b.Context())
	if err != nil {
		b.Fatal(err)
	}
	s := spent{at: time.Now(), questions: metrics.Sum("weir_rechecks_total")}
	for _, instance := range plane.Instances {
		used, err := cluster.ProcessorTime(instance.Process().PID())
		if err != nil {
			b.Fatal(err)
		}
		s.processor += used
	}
	return s
}

// watch opens count watches with distinct selectors and returns a function that closes them.
func watch(b *testing.B, w *cluster.Weir, count int) (end func()) {
	b.Helper()
	c := client.New(w.Endpoint(0), cluster.ReaderToken, "bounds/watches")
	numbers, opened := make(chan int), make(chan *http.Response, count)
	var opening sync.WaitGroup
	for range 16 {
		opening.Go(func() {
			for number := range numbers {
				path := fmt.Sprintf("/api/v1/configmaps?watch=1&resourceVersion=0&timeoutSeconds=600&labelSelector=of%%3D%d", number)
				response, err := c.Open(b.Context(), client.Request{Path: path})
				if err != nil || response.StatusCode != http.StatusOK || !client.FromMirror(response.Header) {
					b.Errorf("watch %d: %v %v", number, err, response)
					continue
				}
				opened <- response
			}
		})
	}
	for number := range count {
		numbers <- number
	}
	close(numbers)
	opening.Wait()
	close(opened)
	return func() {
		for response := range opened {
			response.Body.Close()
		}
		c.Close()
	}
}
