// The scenario that all clients share.

package unmodified

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

// The phases of the scenario, in order. No client observes the changes made during the partition.
const (
	phaseSetup     = iota // create the objects and start the clients
	phaseRestarts         // write while connections are cut and proxies restart
	phasePartition        // write while the clients are cut off, then compact
	phaseRecovery         // the clients reconnect
	phaseSteady           // write without faults
)

// noRelistPhases are the phases in which clients must see every change without relisting.
var noRelistPhases = []int{phaseRestarts, phaseSteady}

const (
	// waitTimeout is a generous timeout for any single step.
	waitTimeout = 45 * time.Second
	// scenarioTimeout is the timeout for the whole scenario.
	scenarioTimeout = 5 * time.Minute
	// changes is the minimum number of writes per phase.
	changes = 120
)

// scenario is shared by all clients. It runs once per test run.
type scenario struct {
	seed uint64
	ns   string
	// front is the clients' stable address. Like a Service, it routes to either proxy.
	front  *cluster.Relay
	writer *writer
	// ends holds the length of each resource's write log at the end of each phase.
	ends []map[string]int
	// compactedRV is the compaction revision.
	compactedRV uint64
	// last is upstream's final state.
	last state
	// waitResults holds the result of each `kubectl wait`, by phase.
	waitResults map[int]error
	waiting     *waiter
}

// sharedScenario runs the scenario on first use.
var sharedScenario = sync.OnceValues(runScenario)

func runScenario() (*scenario, error) {
	ctx, cancel := context.WithTimeout(context.Background(), scenarioTimeout)
	defer cancel()
	s := &scenario{seed: modes.Seed(), waitResults: map[int]error{}}
	var err error
	if s.front, err = cluster.NewRelay(); err != nil {
		return nil, err
	}
	defer s.front.Close()
	defer func() {
		for _, f := range testClients {
			f.stop()
		}
	}()
	for number, phase := range []func(context.Context) error{s.setUp, s.restart, s.partition, s.recover, s.change} {
		startTime := time.Now()
		if err := s.runPhase(ctx, number, phase); err != nil {
			return nil, fmt.Errorf("seed %d, phase %d: %w", s.seed, number, err)
		}
		s.nextPhase()
		fmt.Fprintf(os.Stderr, "phase %d: %.1f s\n", number, time.Since(startTime).Seconds())
	}
	s.last, err = s.list(ctx)
	return s, err
}

// runPhase runs one phase, starting and ending its `kubectl wait`.
func (s *scenario) runPhase(ctx context.Context, number int, phase func(context.Context) error) error {
	if end, isFirst := waits[number]; isFirst {
		var err error
		if s.waiting, err = s.waitFor(ctx, end); err != nil {
			return err
		}
	}
	if err := phase(ctx); err != nil {
		return err
	}
	for _, end := range waits {
		if end == number {
			s.waitResults[end] = s.endWait(ctx, s.waiting, end)
		}
	}
	return nil
}

// setUp makes the objects, and then starts the clients.
func (s *scenario) setUp(ctx context.Context) error {
	admin := plane.Upstream(cluster.AdminToken, "clients-suite")
	defer admin.Close()
	s.ns = "story"
	body := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"Namespace","metadata":{"name":%q}}`, s.ns)
	if _, err := admin.Write(ctx, http.MethodPost, "/api/v1/namespaces", body); err != nil {
		return err
	}
	if _, err := admin.Write(ctx, http.MethodPost, "/api/v1/namespaces/"+s.ns+"/configmaps", []byte(`{"metadata":{"name":"mark"}}`)); err != nil {
		return err
	}
	s.writer = newWriter(s.ns, s.seed)
	if err := s.writer.populate(ctx); err != nil {
		return err
	}
	s.routeTo(0)
	for _, f := range testClients {
		if err := f.start(s); err != nil {
			return fmt.Errorf("%s: %w", f.name, err)
		}
	}
	s.awaitState()
	return nil
}

// restart writes while connections are cut and each proxy restarts: one gracefully, one with SIGKILL. The
// clients are routed to the other proxy meanwhile.
func (s *scenario) restart(ctx context.Context) error {
	group, sub := errgroup.WithContext(ctx)
	done := make(chan struct{})
	group.Go(func() error { return s.writer.writeUntil(sub, done, changes) })
	group.Go(func() error {
		defer close(done)
		s.awaitDelivery() // client-go relists after a watch that ends without any event
		if err := s.disturb(func() error { s.front.Cut(); return nil }); err != nil || plane.Weir.Plain {
			return err
		}
		for number, proxy := range plane.Weir.Fleet.Proxies {
			s.routeTo(1 - number)
			end := proxy.Terminate
			if number == 1 {
				end = func() error { proxy.Kill(); return nil }
			}
			if err := s.disturb(end); err != nil {
				return err
			}
			if err := proxy.Start(); err != nil {
				return err
			}
			if err := proxy.AwaitReady(sub, waitTimeout); err != nil {
				return err
			}
		}
		return nil
	})
	if err := group.Wait(); err != nil {
		return err
	}
	s.awaitState()
	return nil
}

// disturb injects a fault that disconnects the clients, and waits until each reports a later write.
func (s *scenario) disturb(inject func() error) error {
	if s.front.Link("").Open() == 0 {
		return errors.New("no client is connected, so the fault would have no effect")
	}
	if err := inject(); err != nil {
		return err
	}
	s.awaitDelivery()
	return nil
}

// awaitDelivery waits until each client reports a write made after this call.
func (s *scenario) awaitDelivery() {
	for _, k := range resources {
		newest := s.writer.newest(k)
		for _, f := range testClients {
			f.awaitRevisionAfter(k, newest)
		}
	}
}

// partition cuts the clients off, keeps writing, compacts etcd, and restarts weir and the apiservers to clear
// their history.
func (s *scenario) partition(ctx context.Context) error {
	s.front.Stall(true)
	done := make(chan struct{})
	close(done)
	if err := s.writer.writeUntil(ctx, done, changes); err != nil {
		return err
	}
	var err error
	if s.compactedRV, err = s.revision(ctx); err != nil {
		return err
	}
	if err := plane.Compact(ctx, s.compactedRV); err != nil {
		return err
	}
	if plane.Weir.Fleet != nil {
		plane.Weir.Fleet.Kill()
	}
	group, sub := errgroup.WithContext(ctx)
	for _, instance := range plane.Instances {
		group.Go(func() error { return instance.Restart(sub) })
	}
	if err := group.Wait(); err != nil {
		return err
	}
	s.writer.connect()
	if plane.Weir.Fleet == nil {
		return nil
	}
	for _, member := range plane.Weir.Fleet.Members() {
		if err := member.Start(); err != nil {
			return err
		}
	}
	return plane.Weir.Fleet.AwaitReady(ctx)
}

// recover ends the partition. The clients' connections are cut, and they resume from compacted revisions.
func (s *scenario) recover(context.Context) error {
	s.routeTo(0)
	s.front.Cut()
	s.front.Stall(false)
	s.awaitState()
	return nil
}

// change writes without injecting faults.
func (s *scenario) change(ctx context.Context) error {
	done := make(chan struct{})
	close(done)
	err := s.writer.writeUntil(ctx, done, changes)
	s.awaitState()
	return err
}

// awaitState waits until every client has the expected state. One that times out fails and is skipped from then
// on.
func (s *scenario) awaitState() {
	want := s.writer.state()
	var group sync.WaitGroup
	for _, f := range testClients {
		group.Go(func() { f.awaitState(want) })
	}
	group.Wait()
}

// nextPhase ends the phase for all clients.
func (s *scenario) nextPhase() {
	ends := map[string]int{}
	for plural, log := range s.writer.logged() {
		ends[plural] = len(log)
	}
	s.ends = append(s.ends, ends)
	for _, f := range testClients {
		f.events.nextPhase()
	}
}

// changesIn are the changes of a phase.
func (s *scenario) changesIn(phase int, k resource) []change {
	return s.writer.logged()[k.plural][s.ends[phase-1][k.plural]:s.ends[phase][k.plural]]
}

// routeTo routes new connections to a proxy, or to the substitute apiserver.
func (s *scenario) routeTo(proxy int) {
	to, err := url.Parse(plane.Weir.Endpoint(proxy).URL)
	if err != nil {
		panic(err) // the harness built this URL
	}
	s.front.SetTarget(to.Host)
}

// endpoint returns the endpoint that the clients connect to.
func (s *scenario) endpoint() client.Endpoint {
	return client.Endpoint{Name: "front", URL: "https://" + s.front.Addr(), CA: plane.Weir.Endpoint(0).CA}
}

// revision returns upstream's current revision.
func (s *scenario) revision(ctx context.Context) (uint64, error) {
	list, err := s.listUpstream(ctx, configMaps)
	return list.RV(), err
}

// list returns upstream's current state of the objects that the clients select.
func (s *scenario) list(ctx context.Context) (state, error) {
	cached := state{}
	for _, k := range resources {
		list, err := s.listUpstream(ctx, k)
		if err != nil {
			return nil, err
		}
		cached[k.plural] = map[string]uint64{}
		for _, item := range list.Items {
			object, err := client.ParseObject(item)
			if err != nil {
				return nil, err
			}
			cached[k.plural][object.Key()] = object.RV()
		}
	}
	return cached, nil
}

func (s *scenario) listUpstream(ctx context.Context, k resource) (client.List, error) {
	admin := plane.Upstream(cluster.AdminToken, "clients-suite")
	defer admin.Close()
	response, err := admin.Send(ctx, client.Request{Path: k.path(s.ns)})
	if err != nil {
		return client.List{}, err
	}
	return client.ParseList(response.Body)
}
