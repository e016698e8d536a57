// The round-trips subcommand: the time of a large list over a link with a delay, directly and through weir.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/hosts"
)

const (
	roundTripsCommand = "make bench-round-trips"
	roundTripRounds   = 5

	// Config maps cost the apiserver little to encode, so the link decides the time of their list.
	farCollection   = "/api/v1/namespaces/far/configmaps"
	farObjects      = 2_000
	farPayloadBytes = 6_650
	farShards       = 4
)

var roundTrips = []time.Duration{2 * time.Millisecond, 20 * time.Millisecond, 80 * time.Millisecond}

// roundTripsRun has the apiserver on the router, and the client on a host at the other end of the link.
type roundTripsRun struct {
	*testbed
	apiserver client.Endpoint
	// revision is that of the last write to the collection.
	revision string
	figures  table
	// verdicts are printed, but not published.
	verdicts strings.Builder
}

func runRoundTrips(ctx context.Context, s settings) error {
	if err := hosts.BecomeRouter(); err != nil {
		return fmt.Errorf("cannot set up a network namespace, which needs root and iproute2: %w", err)
	}
	os.Setenv("WEIR_LOCAL_REPLICAS", "none")
	options := cluster.Options{
		SingleAPIServer: true, Unseeded: true, AuditRules: `{"level":"None"}`,
		Flags:     []string{"--bind-address", "0.0.0.0", "--advertise-address", hosts.RouterAddress},
		Addresses: []net.IP{net.ParseIP(hosts.RouterAddress), net.ParseIP(hosts.Address(0))},
		Arguments: []string{"--goaway-chance", "0"},
	}
	heading := fmt.Sprintf("`%s` on %s", roundTripsCommand, currentConditions())
	var output strings.Builder
	err := withTestbed(ctx, s, options, func(b *testbed, ctx context.Context) error {
		b.out = io.MultiWriter(b.out, &output)
		r := &roundTripsRun{testbed: b, apiserver: b.A.Direct()}
		r.apiserver.URL = strings.Replace(r.apiserver.URL, "127.0.0.1", hosts.RouterAddress, 1)
		return r.run(ctx, heading)
	})
	if err != nil || s.document == "" {
		return err
	}
	return publish(s.document, roundTripsCommand, output.String())
}

func (r *roundTripsRun) run(ctx context.Context, heading string) error {
	listBytes, err := r.createObjects(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintf(r.out, "%s; %s config maps, whose list has %.1f MB.\n", heading, thousands(scale(r.settings, farObjects)), float64(listBytes)/1e6)
	r.figures = newTable(r.out, "", "round trip in ms", "ms for the list: direct", "from a mirror", "passed through",
		"in pages: direct", "from shard nodes")
	for _, roundTrip := range roundTrips {
		if err := r.addRow(ctx, roundTrip); err != nil {
			return fmt.Errorf("a round trip of %v: %w", roundTrip, err)
		}
	}
	fmt.Print("\n", r.verdicts.String())
	return nil
}

func (r *roundTripsRun) createObjects(ctx context.Context) (listBytes int, err error) {
	if err := r.create(ctx, "/api/v1/namespaces", corev1.Namespace{ObjectMeta: named("far")}); err != nil {
		return 0, err
	}
	err = r.createEach(scale(r.settings, farObjects), func(admin *client.Client, n int) error {
		data := map[string]string{farPayloadKey: newTexts(n, 0).hex(farPayloadBytes)}
		_, err := post(ctx, admin, farCollection, corev1.ConfigMap{ObjectMeta: named(fmt.Sprint("map-", n)), Data: data})
		return err
	})
	if err != nil {
		return 0, err
	}
	admin := newClient(r.apiserver, cluster.AdminToken)
	defer admin.Close()
	if r.revision, err = annotate(ctx, admin, farCollection+"/map-0"); err != nil {
		return 0, err
	}
	list, err := admin.Send(ctx, client.Request{Path: farCollection})
	return len(list.Body), err
}

// addRow starts new processes, because a TCP connection keeps what it has learned about its link.
func (r *roundTripsRun) addRow(ctx context.Context, roundTrip time.Duration) error {
	host, err := hosts.New("client", hosts.Address(0), r.Dir)
	if err != nil {
		return err
	}
	defer host.Close()
	disconnect, err := host.ConnectDelayed(roundTrip)
	if err != nil {
		return err
	}
	defer disconnect()
	kubeconfig, err := r.WriteKubeconfig("routed", r.apiserver, cluster.WeirToken)
	if err != nil {
		return err
	}
	weirs := map[string]client.Endpoint{}
	for name, d := range farDeployments(host) {
		d.Name, d.Kubeconfig, d.HasOneAddress = fmt.Sprint(name, "-", roundTrip), kubeconfig, true
		fleet, err := r.Deploy(ctx, d)
		if err != nil {
			return err
		}
		defer fleet.Close()
		if err := fleet.AwaitReady(ctx); err != nil {
			return err
		}
		weirs[name] = fleet.Proxies[0].Endpoint()
	}
	return r.compare(ctx, farClient{host, scale(r.settings, farObjects), r.revision}, roundTrip, weirs)
}

// farDeployments put the link on each hop in turn: to the client, to the apiserver, and to the shard nodes.
func farDeployments(clientHost hosts.Host) map[string]cluster.Deployment {
	// The namespaces are new, and the fixture takes higher ports.
	port := 1_000
	on := func(h hosts.Host) cluster.Placement {
		port += 2
		return cluster.Placement{Launcher: h.Launcher, Listen: fmt.Sprint(h.Address, ":", port), Admin: fmt.Sprint(h.Address, ":", port+1)}
	}
	serveOn := func(h hosts.Host) cluster.Topology {
		return cluster.Topology{Placements: map[string]cluster.Placement{"serve": on(h)}}
	}
	sharded := cluster.Topology{Shards: farShards, Replicas: 1, Proxies: 1, Placements: map[string]cluster.Placement{"proxy-0": on(clientHost)}}
	for shard := range farShards {
		sharded.Placements[fmt.Sprintf("node-%d-0", shard)] = on(hosts.Router)
	}
	return map[string]cluster.Deployment{
		"mirroring": {Topology: serveOn(hosts.Router), Mirrors: []string{"configmaps"}},
		"passing":   {Topology: serveOn(clientHost), Mirrors: []string{"services"}},
		"sharded":   {Topology: sharded, Mirrors: []string{"configmaps"}},
	}
}

func (r *roundTripsRun) compare(ctx context.Context, c farClient, roundTrip time.Duration, weirs map[string]client.Endpoint) error {
	direct := &farList{server: r.apiserver}
	mirrored := &farList{server: weirs["mirroring"], source: "mirror"}
	passed := &farList{server: weirs["passing"], source: "passed"}
	directPages := &farList{server: r.apiserver, isPaged: true}
	shardPages := &farList{server: weirs["sharded"], source: "mirror", isPaged: true}
	lists := []*farList{direct, mirrored, passed, directPages, shardPages}
	var handshakes latencies
	for range scale(r.settings, roundTripRounds) {
		handshake, err := c.timeHandshake(ctx, r.apiserver)
		handshakes = append(handshakes, handshake)
		for _, list := range lists {
			err = errors.Join(err, c.timeList(ctx, list))
		}
		if err != nil {
			return err
		}
	}
	row := []any{fmt.Sprintf("%d (measured: %s)", roundTrip.Milliseconds(), millis(handshakes.p50()))}
	for _, list := range lists {
		row = append(row, millis(list.times.p50()))
	}
	r.figures.add(row...)
	if roundTrip == roundTrips[len(roundTrips)-1] {
		r.addVerdict("from a mirror", mirrored, direct, 1)
		r.addVerdict("passed through", passed, direct, 1.5)
		r.addVerdict("pages from shard nodes", shardPages, directPages, 2)
	}
	return nil
}

func (r *roundTripsRun) addVerdict(title string, weir, direct *farList, maxRatio float64) {
	ratio := weir.times.p50().Seconds() / direct.times.p50().Seconds()
	fmt.Fprintf(&r.verdicts, "* %s, at the longest round trip: %.2f times the direct time; at most %v: %s; rounds %v and %v\n",
		title, ratio, maxRatio, verdict(ratio <= maxRatio), weir.times, direct.times)
}
