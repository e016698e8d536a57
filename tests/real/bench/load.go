// Generating and measuring list requests.

package main

import (
	"context"
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"time"

	"weir.dev/tests/real/client"
)

// answerLimit is the timeout for one list.
const answerLimit = 30 * time.Second

// figures are one variant's results over all its turns.
type figures struct {
	mu       sync.Mutex
	firsts   []time.Duration // to the first byte
	ends     []time.Duration // to the end of the response
	bytes    int64           // size of the last response
	answered map[string]int  // count by response source
	failed   map[string]int

	turns []turn
}

// turn is the CPU time of all parties in one turn, including background work.
type turn struct {
	used     spent
	took     time.Duration
	requests int
}

func newFigures() *figures { return &figures{answered: map[string]int{}, failed: map[string]int{}} }

// requests returns the number of successful requests.
func (f *figures) requests() int { return len(f.ends) }

// list sends one list request. It measures latency from the intended send time, to avoid coordinated
// omission.
func (f *figures) list(ctx context.Context, c *client.Client, path string, intended time.Time) {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	response, err := c.Open(ctx, client.Request{Path: path})
	if err != nil {
		f.fail(err.Error())
		return
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		f.fail(response.Status)
		return
	}
	one, err := io.ReadFull(response.Body, make([]byte, 1))
	first := time.Since(intended)
	if err != nil {
		f.fail(err.Error())
		return
	}
	rest, err := io.Copy(io.Discard, response.Body)
	if err != nil {
		f.fail(err.Error())
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.firsts, f.ends = append(f.firsts, first), append(f.ends, time.Since(intended))
	f.bytes = int64(one) + rest
	f.answered[source(response.Header)]++
}

func (f *figures) fail(why string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failed[why]++
}

// source returns a short label for the response source: the proof used, or the passthrough reason.
func source(header http.Header) string {
	by := header.Get(client.AnsweredBy)
	if by == "" {
		return "upstream"
	}
	who, how, _ := strings.Cut(by, "; ")
	switch {
	case who != "mirror":
		return by
	case how == "":
		return "mirror"
	default:
		return how
	}
}

// asking configures one turn's requests.
type asking struct {
	clients pool
	path    string
	rate    int    // mean requests per second
	seed    uint64 // for the send times; shared by all variants in a round
}

// pace sends open-loop requests with Poisson arrivals and waits for all responses. A fixed interval would
// synchronize with upstream's 100 ms timer.
func (f *figures) pace(ctx context.Context, a asking, length time.Duration) {
	every := float64(time.Second) / float64(a.rate)
	random := rand.New(rand.NewPCG(a.seed, 0))
	var group sync.WaitGroup
	began := time.Now()
	due := time.Duration(0)
	for n := 0; ; n++ {
		due += time.Duration(random.ExpFloat64() * every)
		if due >= length || pause(ctx, time.Until(began.Add(due))) != nil {
			break
		}
		intended := began.Add(due)
		group.Go(func() { f.list(ctx, a.clients.turn(n), a.path, intended) })
	}
	group.Wait()
}

// measured runs do and records its CPU time as one turn.
func (p *plane) measured(f *figures, do func()) error {
	before, err := p.spentSoFar()
	if err != nil {
		return err
	}
	began, answered := time.Now(), f.requests()
	do()
	took := time.Since(began)
	after, err := p.spentSoFar()
	f.turns = append(f.turns, turn{after.minus(before), took, f.requests() - answered})
	return err
}

// party selects one participant's CPU time.
type party func(spent) time.Duration

// cost returns the mean and standard error of a party's CPU time per request, net of its use in the same
// round's control turn.
func (f *figures) cost(control *figures, by party) (mean, off time.Duration) {
	var each []float64
	for n, t := range f.turns {
		if t.requests == 0 || n >= len(control.turns) {
			continue
		}
		background := float64(by(control.turns[n].used)) / float64(control.turns[n].took)
		each = append(each, (float64(by(t.used))-background*float64(t.took))/float64(t.requests))
	}
	if len(each) == 0 {
		return 0, 0
	}
	sum, squares := 0.0, 0.0
	for _, one := range each {
		sum += one
	}
	average := sum / float64(len(each))
	for _, one := range each {
		squares += (one - average) * (one - average)
	}
	if len(each) > 1 {
		off = time.Duration(math.Sqrt(squares / float64(len(each)*(len(each)-1))))
	}
	return time.Duration(average), off
}

// failures returns the number of failed requests.
func (f *figures) failures() int {
	sum := 0
	for _, n := range f.failed {
		sum += n
	}
	return sum
}
