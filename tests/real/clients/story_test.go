// The scenario that all clients share.

package clients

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

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/modes"
)

// The chapters of the scenario, in order. No client observes the changes made during the partition.
const (
	beginning  = iota // create the objects and start the clients
	restarts          // write while connections are cut and proxies restart
	partition         // write while the clients are cut off, then compact
	recovery          // the clients reconnect
	afterwards        // write without faults
)

// watched are the chapters in which clients must see every change without relisting.
var watched = []int{restarts, afterwards}

const (
	// patience is a generous timeout for any single step.
	patience = 45 * time.Second
	// storyLimit is the timeout for the whole scenario.
	storyLimit = 5 * time.Minute
	// changes is the minimum number of writes per chapter.
	changes = 120
)

// story is the scenario that all clients share. It runs once per test run.
type story struct {
	seed  uint64
	space string
	// front is the clients' stable address. Like a Service, it routes to either proxy.
	front  *cluster.Relay
	writer *writer
	// ends holds the length of each resource's write log at the end of each chapter.
	ends []map[string]int
	// forgotten is the compaction revision.
	forgotten uint64
	// last is upstream's final state.
	last state
	// waited holds the result of each `kubectl wait`, by chapter.
	waited  map[int]error
	waiting *waiter
}

// told runs the scenario on first use.
var told = sync.OnceValues(tell)

func tell() (*story, error) {
	ctx, cancel := context.WithTimeout(context.Background(), storyLimit)
	defer cancel()
	s := &story{seed: modes.Seed(), waited: map[int]error{}}
	var err error
	if s.front, err = cluster.NewRelay(); err != nil {
		return nil, err
	}
	defer s.front.Close()
	defer func() {
		for _, f := range followers {
			f.stop()
		}
	}()
	for number, chapter := range []func(context.Context) error{s.begin, s.restart, s.part, s.recover, s.change} {
		began := time.Now()
		if err := s.live(ctx, number, chapter); err != nil {
			return nil, fmt.Errorf("seed %d, chapter %d: %w", s.seed, number, err)
		}
		s.turn()
		fmt.Fprintf(os.Stderr, "chapter %d: %.1f s\n", number, time.Since(began).Seconds())
	}
	s.last, err = s.list(ctx)
	return s, err
}

// live runs one chapter, starting and ending its `kubectl wait`.
func (s *story) live(ctx context.Context, number int, chapter func(context.Context) error) error {
	if end, isFirst := waits[number]; isFirst {
		var err error
		if s.waiting, err = s.waitFor(ctx, end); err != nil {
			return err
		}
	}
	if err := chapter(ctx); err != nil {
		return err
	}
	for _, end := range waits {
		if end == number {
			s.waited[end] = s.endWait(ctx, s.waiting, end)
		}
	}
	return nil
}

// begin makes the objects, and then starts the clients.
func (s *story) begin(ctx context.Context) error {
	admin := plane.Upstream(cluster.AdminToken, "clients-suite")
	defer admin.Close()
	s.space = "story"
	body := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"Namespace","metadata":{"name":%q}}`, s.space)
	if _, err := admin.Write(ctx, http.MethodPost, "/api/v1/namespaces", body); err != nil {
		return err
	}
	if _, err := admin.Write(ctx, http.MethodPost, "/api/v1/namespaces/"+s.space+"/configmaps", []byte(`{"metadata":{"name":"mark"}}`)); err != nil {
		return err
	}
	s.writer = newWriter(s.space, s.seed)
	if err := s.writer.populate(ctx); err != nil {
		return err
	}
	s.leadTo(0)
	for _, f := range followers {
		if err := f.start(s); err != nil {
			return fmt.Errorf("%s: %w", f.name, err)
		}
	}
	s.settle()
	return nil
}

// restart writes while connections are cut and each proxy restarts: one gracefully, one with SIGKILL. The
// clients are routed to the other proxy meanwhile.
func (s *story) restart(ctx context.Context) error {
	group, sub := errgroup.WithContext(ctx)
	over := make(chan struct{})
	group.Go(func() error { return s.writer.until(sub, over, changes) })
	group.Go(func() error {
		defer close(over)
		s.awaitShown() // client-go relists after a watch that ends without any event
		if err := s.disturb(func() error { s.front.Cut(); return nil }); err != nil || plane.Weir.Plain {
			return err
		}
		for number, proxy := range plane.Weir.Fleet.Proxies {
			s.leadTo(1 - number)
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
			if err := proxy.AwaitReady(sub, patience); err != nil {
				return err
			}
		}
		return nil
	})
	if err := group.Wait(); err != nil {
		return err
	}
	s.settle()
	return nil
}

// disturb injects a fault that disconnects the clients, and waits until each reports a later write.
func (s *story) disturb(harm func() error) error {
	if s.front.Link("").Open() == 0 {
		return errors.New("no client is connected, so nothing can be disturbed")
	}
	if err := harm(); err != nil {
		return err
	}
	s.awaitShown()
	return nil
}

// awaitShown waits until each client reports a write made after this call.
func (s *story) awaitShown() {
	for _, k := range kinds {
		newest := s.writer.newest(k)
		for _, f := range followers {
			f.awaitLater(k, newest)
		}
	}
}

// part cuts the clients off, keeps writing, compacts etcd, and restarts weir and the apiservers to clear
// their history.
func (s *story) part(ctx context.Context) error {
	s.front.Stall(true)
	done := make(chan struct{})
	close(done)
	if err := s.writer.until(ctx, done, changes); err != nil {
		return err
	}
	var err error
	if s.forgotten, err = s.revision(ctx); err != nil {
		return err
	}
	if err := plane.Compact(ctx, s.forgotten); err != nil {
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
func (s *story) recover(context.Context) error {
	s.leadTo(0)
	s.front.Cut()
	s.front.Stall(false)
	s.settle()
	return nil
}

// change writes without injecting faults.
func (s *story) change(ctx context.Context) error {
	done := make(chan struct{})
	close(done)
	err := s.writer.until(ctx, done, changes)
	s.settle()
	return err
}

// settle waits until every client has the expected state. One that times out fails and is skipped from then
// on.
func (s *story) settle() {
	want := s.writer.state()
	var group sync.WaitGroup
	for _, f := range followers {
		group.Go(func() { f.settle(want) })
	}
	group.Wait()
}

// turn ends the chapter for all clients.
func (s *story) turn() {
	ends := map[string]int{}
	for plural, log := range s.writer.logged() {
		ends[plural] = len(log)
	}
	s.ends = append(s.ends, ends)
	for _, f := range followers {
		f.tale.turn()
	}
}

// written are the changes of a chapter.
func (s *story) written(chapter int, k kind) []change {
	return s.writer.logged()[k.plural][s.ends[chapter-1][k.plural]:s.ends[chapter][k.plural]]
}

// leadTo routes new connections to a proxy, or to the substitute apiserver.
func (s *story) leadTo(proxy int) {
	to, err := url.Parse(plane.Weir.Endpoint(proxy).URL)
	if err != nil {
		panic(err) // the harness built this URL
	}
	s.front.SetTarget(to.Host)
}

// endpoint returns the endpoint that the clients connect to.
func (s *story) endpoint() client.Endpoint {
	return client.Endpoint{Name: "front", URL: "https://" + s.front.Addr(), CA: plane.Weir.Endpoint(0).CA}
}

// revision returns upstream's current revision.
func (s *story) revision(ctx context.Context) (uint64, error) {
	list, err := s.ask(ctx, configMaps)
	return list.RV(), err
}

// list returns upstream's current state of the objects that the clients select.
func (s *story) list(ctx context.Context) (state, error) {
	held := state{}
	for _, k := range kinds {
		list, err := s.ask(ctx, k)
		if err != nil {
			return nil, err
		}
		held[k.plural] = map[string]uint64{}
		for _, item := range list.Items {
			object, err := client.ParseObject(item)
			if err != nil {
				return nil, err
			}
			held[k.plural][object.Key()] = object.RV()
		}
	}
	return held, nil
}

func (s *story) ask(ctx context.Context, k kind) (client.List, error) {
	admin := plane.Upstream(cluster.AdminToken, "clients-suite")
	defer admin.Close()
	answer, err := admin.Send(ctx, client.Request{Path: k.path(s.space)})
	if err != nil {
		return client.List{}, err
	}
	return client.ParseList(answer.Body)
}
