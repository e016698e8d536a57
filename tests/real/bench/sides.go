// Measuring the apiserver of the direct clients and that of weir, under background writes.

package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

const (
	writtenMaps     = "/api/v1/namespaces/kube-public/configmaps"
	writtenMapCount = 50
)

// writePace selects the background writes.
type writePace int

const (
	// quiet is 5 writes a second to config maps, which move the revision but change no pod.
	quiet writePace = iota
	// busy is 20 writes a second to pods.
	busy
	// starting is 60 writes a second to pods, and 20 to config maps.
	starting
)

// side is an apiserver that takes no writes, and the weir in front of it, if there is one.
type side struct {
	apiserver *cluster.Instance
	weir      *cluster.Weir
}

// endpoint returns the server that the side's clients use.
func (s *side) endpoint() client.Endpoint {
	if s.weir == nil {
		return s.apiserver.Direct()
	}
	return s.weir.Endpoint(0)
}

// cost is the work of one side over an interval.
type cost struct {
	elapsed time.Duration
	// cpu is the apiserver's CPU time.
	cpu     time.Duration
	weirCPU time.Duration
	// requests counts the requests that reached the apiserver, except its own.
	requests int
	// completed counts the requests that ended, the apiserver's own included, by verb and resource.
	completed map[string]int
}

// pids returns the processes of the apiserver and those of weir.
func (s *side) pids() [][]int {
	groups := [][]int{{s.apiserver.Process().PID()}, nil}
	if s.weir != nil {
		groups[1] = s.weir.PIDs()
	}
	return groups
}

// measureSides runs load and returns the cost of each side, less the CPU time that the reference used meanwhile.
func (b *offloadTestbed) measureSides(ctx context.Context, sides []*side, load func() error) ([]cost, error) {
	costs, err := measureGross(ctx, append([]*side{b.reference}, sides...), load)
	if err != nil {
		return nil, err
	}
	idle := costs[0]
	b.idleCores = append(b.idleCores, idle.cpu.Seconds()/idle.elapsed.Seconds())
	costs = costs[1:]
	for n := range costs {
		costs[n].cpu = max(0, costs[n].cpu-idle.cpu)
	}
	return costs, nil
}

// measureGross includes the idle cost. The apiservers first collect their garbage: a collection that earlier work
// made due would cost more than most loads through weir.
func measureGross(ctx context.Context, sides []*side, load func() error) ([]cost, error) {
	var collections errgroup.Group
	for _, s := range sides {
		collections.Go(func() error { return s.apiserver.CollectGarbage(ctx) })
	}
	if err := collections.Wait(); err != nil {
		return nil, err
	}
	before, err := scrape(ctx, sides)
	if err != nil {
		return nil, err
	}
	costs := make([]cost, len(sides))
	var groups [][]int
	for _, s := range sides {
		groups = append(groups, s.pids()...)
	}
	used, elapsed, errLoad := meterCPU(groups, load)
	after, err := scrape(ctx, sides)
	if err := errors.Join(errLoad, err); err != nil {
		return nil, err
	}
	for n := range sides {
		c := &costs[n]
		c.elapsed, c.cpu, c.weirCPU = elapsed, used[2*n], used[2*n+1]
		c.requests = max(0, requestsBetween(before[n].Metrics, after[n].Metrics)-1-after[n].preceding)
		c.completed = completedBetween(before[n].Metrics, after[n].Metrics)
	}
	return costs, nil
}

// settledScrape is a scrape during which none of the apiserver's requests to itself ended. The apiserver reads its
// counters one after the other, so such a request could appear in only one of them.
type settledScrape struct {
	cluster.Metrics
	// preceding is the number of scrapes just before it. One more follows it.
	preceding int
}

func scrape(ctx context.Context, sides []*side) ([]settledScrape, error) {
	scrapes := make([]settledScrape, len(sides))
	var group errgroup.Group
	for n, s := range sides {
		group.Go(func() (err error) {
			scrapes[n], err = scrapeUntilSettled(func() (cluster.Metrics, error) { return s.apiserver.Metrics(ctx) })
			return err
		})
	}
	return scrapes, group.Wait()
}

// scrapeUntilSettled returns the middle one of three scrapes with the same count of the apiserver's own requests.
func scrapeUntilSettled(read func() (cluster.Metrics, error)) (settledScrape, error) {
	const maxScrapes = 30
	var all []cluster.Metrics
	for n := range maxScrapes {
		current, err := read()
		if err != nil {
			return settledScrape{}, err
		}
		if !current.Has(endedMetric) {
			return settledScrape{}, fmt.Errorf("the apiserver has no metric %s", endedMetric)
		}
		if n >= 2 && current.Sum(selfMetric) == all[n-2].Sum(selfMetric) {
			return settledScrape{all[n-1], n - 1}, nil
		}
		all = append(all, current)
	}
	return settledScrape{}, fmt.Errorf("%s kept changing during %d scrapes", selfMetric, maxScrapes)
}

// selfMetric counts the apiserver's requests to itself when they end.
const selfMetric = "apiserver_selfrequest_total"

// endedMetric counts every request when it ends, also on the paths that apiserver_request_total leaves out.
const endedMetric = "authentication_attempts"

// requestsBetween returns the requests that arrived between two scrapes, without the scrapes and the
// apiserver's requests to itself.
func requestsBetween(before, after cluster.Metrics) int {
	increase := func(name string) int { return int(after.Sum(name) - before.Sum(name)) }
	arrived := increase(endedMetric) + increase("apiserver_longrunning_requests")
	return max(0, arrived-increase(selfMetric)-1)
}

var requestSeries = regexp.MustCompile(`^apiserver_request_total\{.*,resource="([^"]*)".*,subresource="([^"]*)".*,verb="([^"]*)"`)

func completedBetween(before, after cluster.Metrics) map[string]int {
	counts := map[string]int{}
	for series, value := range after {
		if value == before[series] {
			continue
		}
		if labels := requestSeries.FindStringSubmatch(series); labels != nil {
			counts[labels[3]+" "+labels[1]+labels[2]] += int(value - before[series])
		}
	}
	return counts
}

// withPace runs load during background writes. A slow write does not delay the next.
func (b *offloadTestbed) withPace(ctx context.Context, p writePace, load func() error) error {
	interval := time.Second / map[writePace]time.Duration{quiet: 5, busy: 20, starting: 80}[p]
	path := func(n int) string {
		if p == quiet || p == starting && n%4 == 0 {
			return fmt.Sprint(writtenMaps, "/written-", n%writtenMapCount)
		}
		return b.agents[n%len(b.agents)].podPath()
	}
	admin := newClient(b.upstream.endpoint, cluster.AdminToken)
	defer admin.Close()
	writing, stop := context.WithCancel(ctx)
	writes := newSamples()
	var writers sync.WaitGroup
	writers.Go(func() {
		start := time.Now()
		for n := 0; sleep(writing, time.Until(start.Add(time.Duration(n)*interval))) == nil; n++ {
			writers.Go(func() {
				patch := fmt.Appendf(nil, `{"metadata":{"annotations":{"written":"%d"}}}`, time.Now().UnixNano())
				_, err := admin.Write(ctx, http.MethodPatch, path(n), patch)
				writes.record(start, nil, err)
			})
		}
	})
	err := load()
	stop()
	writers.Wait()
	return errors.Join(err, writes.err("background writes"))
}
