// Command bench measures consistent reads: lists without a resourceVersion, and kubelets' WatchLists. It
// starts a real etcd, apiserver and weir, and alternates between weir and the apiserver every two seconds, so
// that background load affects both equally. It prints Markdown.
//
// A violated latency bound is only reported as missed, because it depends on the machine. A violated
// count-based bound is an error. The load generator, weir and upstream share the CPUs and contend at high
// rates, so the results include each one's CPU time.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"syscall"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// plane is the cluster and weir under test.
type plane struct {
	*cluster.Cluster
	settings settings
	stock    stock
	near     []string // paths of the ConfigMaps in the kubelets' namespaces
	weir     *cluster.Weir
}

// errBroken marks a violated count-based bound.
var errBroken = errors.New("a bound in counts is broken")

func main() {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	s, err := readSettings()
	if err != nil {
		return err
	}
	began, ofKubelets := time.Now(), s
	ofKubelets.objects = s.mountable
	var failed []error
	if s.parts.String() != "kubelets" {
		failed = append(failed, measure(ctx, s, measureLists))
	}
	if s.parts.MatchString("kubelets") {
		failed = append(failed, measure(ctx, ofKubelets, measureKubelets))
	}
	fmt.Printf("\nLoad at the end: %s. All of it took %s.\n", loadAverage(), time.Since(began).Round(time.Second))
	return errors.Join(failed...)
}

// measure runs one part, on a control plane of its own.
func measure(ctx context.Context, s settings, part func(context.Context, *plane) ([]error, error)) error {
	began := time.Now()
	p, err := start(ctx, s)
	if err != nil {
		return err
	}
	defer p.Close()
	p.introduce(time.Since(began))
	broken, err := part(ctx, p)
	return errors.Join(append(broken, err)...)
}

// introduce prints the date, the machine's load and the weir binary.
func (p *plane) introduce(ready time.Duration) {
	program, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", p.weir.PIDs()[0]))
	if err != nil {
		program = "unknown"
	}
	fmt.Printf("%s, %d processors, load %s; weir is %s. Ready after %s.\n", time.Now().UTC().Format("2006-01-02 15:04 UTC"),
		runtime.NumCPU(), loadAverage(), program, ready.Round(time.Second))
}

// start starts and populates the control plane before weir, so that weir begins with a list and an empty
// window.
func start(ctx context.Context, s settings) (*plane, error) {
	const reads = `{"level":"Metadata","verbs":["get","list","watch"]}`
	c, err := cluster.Start(ctx, cluster.Options{Bare: true, DefaultHistory: true, Lone: s.servers == 1, AuditRules: reads})
	if err != nil {
		return nil, err
	}
	p := &plane{Cluster: c, settings: s}
	if err := p.fill(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return p, nil
}

func (p *plane) fill(ctx context.Context) error {
	var err error
	if p.stock, err = seed(ctx, p.Cluster, p.settings.objects); err != nil {
		return err
	}
	if p.near = near(p.stock[configMaps.plural]); len(p.near) == 0 {
		return fmt.Errorf("%d config maps are too few for kubelets", p.settings.objects)
	}
	var mirrors []string
	for _, k := range kinds {
		mirrors = append(mirrors, k.resource)
	}
	p.weir, err = p.StartMeasuredAs(ctx, p.settings.topology, mirrors)
	return err
}

// Close stops weir and then the control plane.
func (p *plane) Close() {
	if p.weir != nil {
		p.weir.Kill()
	}
	p.Cluster.Close()
}

// endpoints are those of the apiservers, or weir's.
func (p *plane) endpoints(atWeir bool) []client.Endpoint {
	if atWeir {
		return p.weir.Endpoints
	}
	var all []client.Endpoint
	for _, instance := range p.Instances[:min(p.settings.servers, len(p.Instances))] {
		all = append(all, instance.Direct())
	}
	return all
}

// clients returns count clients, each with its own connection, spread over the endpoints.
func (p *plane) clients(atWeir bool, agent string, count int) pool {
	endpoints := p.endpoints(atWeir)
	made := make(pool, count)
	for i := range made {
		made[i] = client.New(endpoints[i%len(endpoints)], cluster.ReaderToken, agent)
	}
	return made
}

// pool is a set of clients used round-robin.
type pool []*client.Client

func (p pool) turn(n int) *client.Client { return p[n%len(p)] }

// Close drops the connections.
func (p pool) Close() {
	for _, c := range p {
		c.Close()
	}
}

// loadAverage returns the 1, 5 and 15 minute load averages.
func loadAverage() string {
	raw, err := os.ReadFile("/proc/loadavg")
	if err != nil || len(raw) < len("0.00 0.00 0.00") {
		return "unknown"
	}
	var one, five, fifteen string
	if _, err := fmt.Sscan(string(raw), &one, &five, &fifteen); err != nil {
		return "unknown"
	}
	return one + " " + five + " " + fifteen
}

// pause sleeps for length or until ctx is done.
func pause(ctx context.Context, length time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(length):
		return nil
	}
}
