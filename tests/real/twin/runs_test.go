// One client on one route.

package twin

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/wait"
)

// start says when a client starts, relative to the fault.
type start string

const (
	before start = "running"
	during start = "new"
)

type run struct {
	kind  kind
	start start
	route route
	plane *plane

	config  *rest.Config
	api     *kubernetes.Clientset
	tap     client.Tap
	journal journal
	// contents stays empty unless the client watches.
	contents *store
	stop     func()
}

// startServed starts the clients before the fault, and waits until the right server serves each. It replaces a client that weir
// has passed, as it does while a mirror loads or a review is slow: no header shows that a watch has moved to its mirror.
func startServed(p *plane, routes []route, kinds []kind) []*run {
	runs := startRuns(p, routes, kinds, before)
	wait.Eventually(p.t, "every client is served", waitTimeout, func() error {
		wait.Sleep(p.t.Context(), time.Second/2)
		var problems []error
		for i, r := range runs {
			err := r.journal.checkAdvanced()
			if err == nil {
				if err = r.checkSource(); err != nil {
					r.stop()
					runs[i] = startRun(p, r.route, r.kind, before)
				}
			}
			if err != nil {
				problems = append(problems, fmt.Errorf("%s: %w\n%s", r, err, r.lastExchanges()))
			}
		}
		return errors.Join(problems...)
	})
	return runs
}

// startRuns starts each kind of client on each route.
func startRuns(p *plane, routes []route, kinds []kind, s start) []*run {
	var runs []*run
	for _, k := range kinds {
		for _, r := range routes {
			runs = append(runs, startRun(p, r, k, s))
		}
	}
	return runs
}

func startRun(p *plane, via route, k kind, s start) *run {
	r := &run{kind: k, start: s, route: via, plane: p, config: via.config(p.token)}
	r.contents = &store{journal: &r.journal}
	r.config.Wrap(r.tap.Wrap)
	r.api = kubernetes.NewForConfigOrDie(r.config)
	r.stop = p.background(func(ctx context.Context) { k.run(ctx, r) })
	return r
}

// twins yields each direct client with the same client on the other routes.
func twins(runs []*run) iter.Seq2[*run, []*run] {
	return func(yield func(*run, []*run) bool) {
		for _, twin := range runs {
			if twin.route.name != direct {
				continue
			}
			others := slices.DeleteFunc(slices.Clone(runs), func(r *run) bool { return r == twin || r.name() != twin.name() })
			if !yield(twin, others) {
				return
			}
		}
	}
}

// name is the same for a client and its twin.
func (r *run) name() string { return string(r.start) + " " + r.kind.name }

func (r *run) String() string { return fmt.Sprintf("%s (%s)", r.name(), r.route.name) }

// objectName is the name of an object that only this client writes.
func (r *run) objectName() string { return string(r.start) + "-" + string(r.route.name) }

// checkSource returns nil if the expected server gave the client's last response.
func (r *run) checkSource() error {
	exchanges := r.tap.Exchanges()
	header := exchanges[len(exchanges)-1].Header
	source := header.Get(client.AnsweredByHeader)
	isWeir := r.route.name != direct
	if isWeir != (source != "") || isWeir && r.kind.readsMirror && !client.FromMirror(header) {
		return fmt.Errorf("%s is %q", client.AnsweredByHeader, source)
	}
	return nil
}

// lastExchanges describes the latest requests, without those that ended like the one before.
func (r *run) lastExchanges() string {
	const limit = 8
	var lines []string
	previous := ""
	for _, exchange := range r.tap.Exchanges() {
		source := exchange.Header.Get(client.AnsweredByHeader)
		if outcome := fmt.Sprint(exchange.Status, source); outcome != previous || exchange.IsWatch() {
			lines = append(lines, fmt.Sprintf("[%s] %s", source, exchange))
			previous = outcome
		}
	}
	return strings.Join(lines[max(0, len(lines)-limit):], "\n")
}
