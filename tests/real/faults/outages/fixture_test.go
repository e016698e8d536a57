// Package outages checks that a mirror is never silently stale and that routine operations strand no client. Each test starts
// a control plane of its own and puts both topologies of weir in front of it, so that one outage hits both. The tests run in
// the long mode only.
package outages

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

const (
	// waitTimeout bounds a wait for something that weir promises within 15 s at most, with room for a busy machine.
	waitTimeout = 45 * time.Second
	// recovery bounds a wait that includes a retry backoff or a reload of files.
	recovery = 2 * time.Minute
	// pollInterval keeps repeated requests below weir's per-client limit on refused requests.
	pollInterval = 250 * time.Millisecond
)

// topology is a named way to run weir. Each has its own identity at the apiserver, and a user without permissions.
type topology struct {
	name  string
	shape cluster.Topology
}

var (
	serve      = topology{"serve", cluster.Topology{}}
	processes  = topology{"processes", cluster.Topology{Shards: 2, Replicas: 2, Proxies: 1}}
	topologies = []topology{serve, processes}
)

// identity is the name and the token of weir's own user.
func (p topology) identity() string { return "weir-" + p.name }

// user is the name and the token of a client whom RBAC allows nothing.
func (p topology) user() string { return "user-" + p.name }

// agent is the user agent of the test's requests to this weir.
func (p topology) agent() string { return "outages/" + p.name }

// weir is one running topology.
type weir struct {
	topology
	fleet  *cluster.Fleet
	client *client.Client // an administrator
}

func (w *weir) proxy() *cluster.Member { return w.fleet.Proxies[0] }

// fixture is the control plane of one test and the weirs in front of it.
type fixture struct {
	t        *testing.T
	plane    *cluster.Cluster
	upstream *client.Client // reaches the apiserver without a relay
	audit    *audit.Log
	weirs    []*weir
}

// newFixture starts a control plane with one empty namespace and no weir.
func newFixture(t *testing.T, options cluster.Options) *fixture {
	t.Helper()
	requireLong(t)
	options.NoWeir, options.Unseeded = true, true
	for _, p := range topologies {
		options.Users = append(options.Users,
			fmt.Sprintf(`%[1]s,%[1]s,%[1]s,"system:masters"`, p.identity()),
			fmt.Sprintf(`%[1]s,%[1]s,%[1]s`, p.user()))
	}
	plane, err := cluster.Start(t.Context(), options)
	if err != nil {
		t.Fatalf("start the control plane: %v", err)
	}
	t.Cleanup(plane.Close)
	t.Logf("logs in %s", plane.Dir)
	r := &fixture{t: t, plane: plane, audit: audit.NewLog(plane.Instances...)}
	r.connect()
	r.create(namespaces, namespace)
	return r
}

func requireLong(t *testing.T) {
	t.Helper()
	modes.SkipUnlessLong(t)
}

// connect points the upstream client at the apiserver's address, which changes with each restart.
func (r *fixture) connect() {
	r.upstream = r.plane.Upstream(cluster.AdminToken, "outages-direct")
	r.t.Cleanup(r.upstream.Close)
}

// must ends the test on an error of the fixture.
func (r *fixture) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// start runs both topologies with these mirrors and waits until they are ready.
func (r *fixture) start(mirroredResources ...resource) {
	r.t.Helper()
	r.startWith(cluster.Deployment{Mirrors: mirrorFlags(mirroredResources...)}, topologies...)
}

// startWith runs the topologies from one template and waits until they are ready.
func (r *fixture) startWith(template cluster.Deployment, wanted ...topology) {
	r.t.Helper()
	for _, p := range wanted {
		r.weirs = append(r.weirs, r.deploy(template, p))
	}
	r.check("weir becomes ready", func(w *weir) error { return w.fleet.AwaitReady(r.t.Context()) })
}

// deploy starts one topology. The template's name is a suffix, and its kubeconfig defaults to the topology's identity.
func (r *fixture) deploy(template cluster.Deployment, p topology) *weir {
	r.t.Helper()
	template.Name, template.Topology = p.name+template.Name, p.shape
	if template.Kubeconfig == "" {
		kubeconfig, err := r.plane.WriteKubeconfig(template.Name, r.plane.A.Relayed(), p.identity())
		r.must(err)
		template.Kubeconfig = kubeconfig
	}
	fleet, err := r.plane.Deploy(r.t.Context(), template)
	r.must(err)
	w := &weir{topology: p, fleet: fleet}
	w.client = client.New(w.proxy().Endpoint(), cluster.AdminToken, p.agent())
	r.t.Cleanup(func() {
		if r.t.Failed() {
			r.t.Logf("end of the log of %s:\n%s", template.Name, w.proxy().Process().Tail())
		}
		w.client.Close()
		fleet.Close()
	})
	return w
}

// check is verify for a step without which the test cannot go on.
func (r *fixture) check(step string, run func(*weir) error) {
	r.t.Helper()
	if !r.verify(step, run) {
		r.t.FailNow()
	}
}

// verify runs a step for all weirs concurrently, reports every failure, and returns whether there was none.
func (r *fixture) verify(step string, run func(*weir) error) bool {
	r.t.Helper()
	failures := make([]error, len(r.weirs))
	var group sync.WaitGroup
	for i, w := range r.weirs {
		group.Go(func() { failures[i] = run(w) })
	}
	group.Wait()
	for i, err := range failures {
		if err != nil {
			r.t.Errorf("%s: %s: %v", r.weirs[i].name, step, err)
		}
	}
	return errors.Join(failures...) == nil
}

// await is check for a condition that must hold within the limit.
func (r *fixture) await(step string, limit time.Duration, condition func(*weir) error) {
	r.t.Helper()
	r.check(step, func(w *weir) error {
		return poll(r.t.Context(), limit, func() error { return condition(w) })
	})
}

// collect is check for a step that yields a value for each weir.
func collect[T any](r *fixture, step string, run func(*weir) (T, error)) map[*weir]T {
	r.t.Helper()
	var mu sync.Mutex
	values := map[*weir]T{}
	r.check(step, func(w *weir) error {
		value, err := run(w)
		mu.Lock()
		defer mu.Unlock()
		values[w] = value
		return err
	})
	return values
}

// poll repeats an attempt until it succeeds or the limit has passed.
func poll(ctx context.Context, limit time.Duration, attempt func() error) error {
	err := wait.Within(limit, func() error {
		err := attempt()
		if err != nil {
			wait.Sleep(ctx, pollInterval)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("not within %s: %w", limit, err)
	}
	return nil
}

// write sends a request straight to the apiserver and returns the resourceVersion in the response.
func (r *fixture) write(method, path string, body []byte) uint64 {
	r.t.Helper()
	response, err := r.upstream.Write(r.t.Context(), method, path, body)
	r.must(err)
	object, err := client.ParseObject(response.Body)
	r.must(err)
	return object.RV()
}

// create makes an object at the apiserver and returns its resourceVersion.
func (r *fixture) create(res resource, name string) uint64 {
	r.t.Helper()
	return r.write(http.MethodPost, res.path(), res.object(name))
}

// fill creates many objects at the apiserver.
func (r *fixture) fill(res resource, count int) {
	r.t.Helper()
	group, ctx := errgroup.WithContext(r.t.Context())
	group.SetLimit(8)
	for i := range count {
		group.Go(func() error {
			_, err := r.upstream.Write(ctx, http.MethodPost, res.path(), res.object(fmt.Sprint("filler-", i)))
			return err
		})
	}
	r.must(group.Wait())
}

// keepBusy patches one object five times a second until the test ends, at any apiserver that responds.
func (r *fixture) keepBusy(res resource) {
	r.t.Helper()
	const name = "busy"
	r.create(res, name)
	var writers []*client.Client
	for _, instance := range r.plane.Instances {
		writer := client.New(instance.Relayed(), cluster.AdminToken, "outages-writer")
		r.t.Cleanup(writer.Close)
		writers = append(writers, writer)
	}
	r.background(func(ctx context.Context) {
		for count := 0; ctx.Err() == nil; count++ {
			for _, writer := range writers {
				if _, err := writer.Write(ctx, http.MethodPatch, res.path()+"/"+name, annotation(count)); err == nil {
					break
				}
			}
			wait.Sleep(ctx, 200*time.Millisecond)
		}
	})
}

// background runs a function whose context ends with the test, and waits for it then.
func (r *fixture) background(run func(context.Context)) {
	var group sync.WaitGroup
	group.Go(func() { run(r.t.Context()) })
	r.t.Cleanup(group.Wait)
}

// cut closes all of weir's connections to the apiservers.
func (r *fixture) cut() {
	r.t.Helper()
	closed := 0
	for _, instance := range r.plane.Instances {
		closed += instance.Relay.Cut()
	}
	if closed == 0 {
		r.t.Fatal("there was no connection to cut")
	}
}

// fence waits until the audit logs hold every request that has been answered.
func (r *fixture) fence() {
	r.t.Helper()
	r.audit.Fence(r.t, fmt.Sprint("outages-fence/", time.Now().UnixNano()))
}

// expectOneListEach checks in the audit logs that each weir has loaded each resource exactly once since a time.
func (r *fixture) expectOneListEach(since time.Time, resources ...resource) {
	r.t.Helper()
	r.fence()
	r.check("the apiserver sees one list for each mirror", func(w *weir) error {
		return forAll(resources, func(res resource) error {
			requests, err := r.audit.Requests(audit.Filter{User: w.identity(), Resource: res.plural, Verb: "list", Since: since})
			if err != nil {
				return err
			}
			lists := 0
			for _, request := range audit.From(requests, audit.Feed) {
				if strings.HasSuffix(request.URI, firstPage) && request.ResponseStatus.Code == http.StatusOK {
					lists++
				}
			}
			if lists != 1 {
				return fmt.Errorf("%d lists", lists)
			}
			return nil
		})
	})
}

// clientRequests are the requests of the test's clients that a weir has passed to an apiserver.
func (r *fixture) clientRequests(w *weir, res resource, verb string) ([]audit.Entry, error) {
	return r.audit.Requests(audit.Filter{AgentPrefix: w.agent(), Resource: res.plural, Verb: verb})
}

// startAll starts processes that have ended and waits until they are ready.
func startAll(ctx context.Context, members []*cluster.Member) error {
	for _, member := range members {
		if err := member.Start(); err != nil {
			return err
		}
	}
	for _, member := range members {
		if err := member.AwaitReady(ctx, recovery); err != nil {
			return err
		}
	}
	return nil
}

// restart shuts a process down gracefully, starts it again and waits until it is ready.
func restart(ctx context.Context, member *cluster.Member) error {
	if err := member.Terminate(); err != nil {
		return err
	}
	return startAll(ctx, []*cluster.Member{member})
}
