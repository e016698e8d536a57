// The noisy client benchmark.

package bounds

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// Environment variables that turn this binary into a noisy client: the server's URL, its CA, and a key of
// noises.
const (
	noisy     = "BOUNDS_NOISY"
	noisyCA   = "BOUNDS_NOISY_CA"
	noisyKind = "BOUNDS_NOISY_KIND"
)

const everything = "/api/v1/configmaps?resourceVersion=0"

// noises are the requests that a noisy client repeats on each connection. No limit rejects these lists, and
// no two share a compressed body.
var noises = map[string]func() client.Request{
	"lists": func() client.Request { return client.Request{Path: everything} },
	"gzip": func() client.Request {
		path := fmt.Sprintf("%s&labelSelector=!none-%d", everything, rand.Uint64())
		return client.Request{Path: path, Header: http.Header{"Accept-Encoding": {"gzip"}}}
	},
	"scans":    func() client.Request { return client.Request{Path: everything + "&labelSelector=none"} },
	"refusals": func() client.Request { return client.Request{Path: everything + "&fieldSelector=spec.none%3D1"} },
}

const (
	rounds = 8
	// round is the duration of one measurement under noise.
	round = 3 * time.Second
	// pause is the gap between a measured client's requests.
	pause = 3 * time.Millisecond
)

// BenchmarkOthersBesideANoisyIdentity measures how much one noisy client raises other clients' p99 (target:
// 10%). Two weirs get the same requests simultaneously while the noise alternates between them, so the
// difference excludes general CPU contention.
func BenchmarkOthersBesideANoisyIdentity(b *testing.B) {
	fillConfigMaps(b, 3_000)
	for _, kind := range slices.Sorted(maps.Keys(noises)) {
		b.Run(kind, func(b *testing.B) { othersBeside(b, kind) })
	}
}

func othersBeside(b *testing.B, kind string) {
	weirs := [2]client.Endpoint{weir(b, "one").Endpoint(0), weir(b, "other").Endpoint(0)}
	askers := [2]*client.Client{}
	for i, endpoint := range weirs {
		askers[i] = caller(b, endpoint, cluster.ReaderToken)
	}
	var alone, elsewhere, beside times
	lists, refusals := 0, 0
	for number := range rounds {
		quiet := askFor(b, round/2, askers)
		alone = append(alone, append(quiet[0], quiet[1]...)...)
		noise := startNoise(b, weirs[number%2], kind)
		heard := askFor(b, round, askers)
		beside = append(beside, heard[number%2]...)
		elsewhere = append(elsewhere, heard[1-number%2]...)
		l, r := noise.end(b)
		lists, refusals = lists+l, refusals+r
	}
	report(b, "alone", alone)
	report(b, "noise-elsewhere", elsewhere)
	report(b, "beside", beside)
	reportMore(b, beside, elsewhere)
	seconds := (rounds * round).Seconds()
	b.ReportMetric(float64(lists)/seconds, "noisy-lists/s")
	b.ReportMetric(float64(refusals)/seconds, "noisy-refusals/s")
}

// askFor measures request latencies against two servers concurrently.
func askFor(b *testing.B, length time.Duration, askers [2]*client.Client) [2]times {
	var took [2]times
	var asking sync.WaitGroup
	deadline := time.Now().Add(length)
	for i, asker := range askers {
		asking.Go(func() {
			for time.Now().Before(deadline) {
				err := took[i].ask(func() error {
					return get(b.Context(), asker, "/api/v1/namespaces/lock/configmaps?resourceVersion=0")
				})
				if err != nil {
					b.Error(err)
					return
				}
				time.Sleep(pause)
			}
		})
	}
	asking.Wait()
	return took
}

// noise is a noisy client. It runs in its own process, so that it does not load the measuring Go runtime.
type noise struct {
	command *exec.Cmd
	stdin   io.Closer
	says    *bufio.Reader
}

func startNoise(b *testing.B, at client.Endpoint, kind string) noise {
	b.Helper()
	command := exec.CommandContext(b.Context(), os.Args[0])
	command.Env = append(os.Environ(), noisy+"="+at.URL, noisyCA+"="+string(at.CA), noisyKind+"="+kind)
	command.Stderr = os.Stderr
	stdin, err := command.StdinPipe()
	if err != nil {
		b.Fatal(err)
	}
	stdout, err := command.StdoutPipe()
	if err != nil {
		b.Fatal(err)
	}
	if err := command.Start(); err != nil {
		b.Fatal(err)
	}
	n := noise{command, stdin, bufio.NewReader(stdout)}
	if _, err := n.says.ReadString('\n'); err != nil {
		b.Fatal("the noise does not begin: ", err)
	}
	return n
}

// end stops the noisy client and returns its counts of successful and rejected requests.
func (n noise) end(b *testing.B) (lists, refusals int) {
	b.Helper()
	n.stdin.Close()
	if _, err := fmt.Fscan(n.says, &lists, &refusals); err != nil {
		b.Fatal(err)
	}
	if err := n.command.Wait(); err != nil {
		b.Fatal(err)
	}
	return lists, refusals
}

// beNoisy sends requests on many connections without any backoff until stdin closes.
func beNoisy(url string) int {
	const connections = 64
	endpoint := client.Endpoint{URL: url, CA: []byte(os.Getenv(noisyCA))}
	ctx, cancel := context.WithCancel(context.Background())
	var lists, refusals atomic.Int64
	var begun, all sync.WaitGroup
	begun.Add(connections)
	request := noises[os.Getenv(noisyKind)]
	for range connections {
		all.Go(func() {
			c := client.New(endpoint, cluster.AdminToken, "noise")
			for first := true; ctx.Err() == nil; first = false {
				count(ctx, c, request(), &lists, &refusals)
				if first {
					begun.Done()
				}
			}
		})
	}
	begun.Wait()
	fmt.Println("begun")
	_, _ = io.Copy(io.Discard, os.Stdin)
	fmt.Println(lists.Load(), refusals.Load())
	cancel()
	all.Wait()
	return 0
}

func count(ctx context.Context, c *client.Client, request client.Request, lists, refusals *atomic.Int64) {
	response, err := c.Open(ctx, request)
	if err != nil {
		return
	}
	defer response.Body.Close()
	if _, err = io.Copy(io.Discard, response.Body); err != nil {
		return
	}
	if response.StatusCode == http.StatusOK {
		lists.Add(1)
	} else {
		refusals.Add(1)
	}
}

// fillConfigMaps creates count ConfigMaps of 1 KiB each.
func fillConfigMaps(b *testing.B, count int) {
	b.Helper()
	admin := caller(b, plane.B.Direct(), cluster.AdminToken)
	numbers := make(chan int)
	var writers sync.WaitGroup
	for range 8 {
		writers.Go(func() {
			for number := range numbers {
				body := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"fill-%d"},"data":{"a":%q}}`, number, strings.Repeat("x", 1<<10))
				if _, err := admin.Write(b.Context(), http.MethodPost, "/api/v1/namespaces/"+space+"/configmaps", body); err != nil {
					b.Error(err)
				}
			}
		})
	}
	for number := range count {
		numbers <- number
	}
	close(numbers)
	writers.Wait()
}
