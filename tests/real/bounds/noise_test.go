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

// noisy is the variable that makes this program a noisy identity, which asks the server that it names; its CA comes in noisyCA,
// and one of the noises in noisyKind.
const (
	noisy     = "BOUNDS_NOISY"
	noisyCA   = "BOUNDS_NOISY_CA"
	noisyKind = "BOUNDS_NOISY_KIND"
)

const everything = "/api/v1/configmaps?resourceVersion=0"

// noises are what is asked for on each connection, again and again. No limit refuses these lists, and no two are compressed
// together.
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
	// round is how long each way is measured in one.
	round = 3 * time.Second
	// pause is between two requests of somebody whose times are taken.
	pause = 3 * time.Millisecond
)

// BenchmarkOthersBesideANoisyIdentity is about the bound of 10 % by which one noisy identity may move the p99 of others. Two weirs are
// asked the same at the same moments, and the noise is at one of them, in turns: the difference is what this one adds to
// processors that are busy for all.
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

// askFor asks two servers side by side.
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

// noise is a noisy identity in a process of its own, so that the times are not those of a busy Go runtime.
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

// end returns how many lists the noise was given, and how many refusals.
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

// beNoisy asks on many connections without a pause, whatever it is told, until stdin ends.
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

// fillConfigMaps makes so many of 1 KiB.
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
