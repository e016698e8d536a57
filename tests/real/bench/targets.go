// The servers that the defaults subcommand compares, and the checks of who answered.

package main

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// The names of the sides.
const (
	apiserverSide    = "apiserver"
	floorSide        = "baseline"
	serveSide        = "one process"
	replicaSide      = "local replica"
	shardsSide       = "over shards"
	serveBeforeSide  = "before: one process"
	shardsBeforeSide = "before: over shards"
)

// loadTimeout limits the wait for a mirror or a local replica.
const loadTimeout = 90 * time.Second

// target is the server of one side.
type target struct {
	server
	weir  *cluster.Weir // nil for the apiserver and the baseline
	floor *floorProcess // nil unless it is the baseline
	// startErr voids the side in every row.
	startErr error
}

func (s settings) selects(name string) bool {
	// The baseline also goes by the name of its program.
	isSelected := s.sides.MatchString(name) || name == floorSide && s.sides.MatchString("floor")
	return isSelected && (s.before != "" || name != serveBeforeSide && name != shardsBeforeSide)
}

// startTargets starts the selected sides, in the order apiserver, weirs, floor. The measured apiserver is a second one,
// so that it handles neither the writes nor weir's feeds.
func (b *testbed) startTargets(ctx context.Context, further ...string) ([]*target, error) {
	second, err := b.AddInstance(ctx, "measured")
	if err != nil {
		return nil, err
	}
	targets := []*target{{server: server{apiserverSide, second.Direct(), []int{second.Process().PID()}}}}
	for _, name := range []string{serveSide, replicaSide, shardsSide, serveBeforeSide, shardsBeforeSide} {
		if b.selects(name) {
			targets = append(targets, b.startWeirTarget(ctx, name, append([]string{"pods", "configmaps"}, further...)))
		}
	}
	if !b.selects(floorSide) {
		return targets, nil
	}
	floor, err := startFloor(ctx, b.floor, b.Dir)
	if err != nil {
		return targets, err
	}
	return append(targets, &target{server: server{name: floorSide, pids: []int{floor.process.PID()}}, floor: floor}), nil
}

func (b *testbed) startWeirTarget(ctx context.Context, name string, mirrors []string, arguments ...string) *target {
	const memory = "--local-replica-memory"
	v := map[string]cluster.Variant{
		serveSide:        {},
		replicaSide:      {Shards: 4, Arguments: []string{memory, "1Gi"}},
		shardsSide:       {Shards: 4, Arguments: []string{memory, "0"}},
		serveBeforeSide:  {Binary: b.before},
		shardsBeforeSide: {Binary: b.before, Shards: 4, Arguments: []string{memory, "0"}},
	}[name]
	// A GOAWAY would add a handshake to a measured list.
	v.Arguments = append(append(v.Arguments, "--goaway-chance", "0"), arguments...)
	weir, err := b.StartVariant(ctx, fileName(name), v, mirrors)
	if err != nil {
		return &target{server: server{name: name}, startErr: err}
	}
	return &target{server: server{name, weir.Endpoint(0), weir.PIDs()}, weir: weir}
}

func stopTargets(targets []*target) {
	for _, t := range targets {
		t.stop()
	}
}

func (t *target) stop() {
	if t.weir != nil {
		t.weir.Shutdown()
	}
	if t.floor != nil {
		t.floor.process.Kill()
	}
}

// checkSource fails unless a mirror answered a request to weir, and the apiserver any other.
func (t *target) checkSource(header http.Header) error {
	source := header.Get(client.AnsweredByHeader)
	if t.weir != nil && !client.FromMirror(header) || t.weir == nil && source != "" {
		return fmt.Errorf("answered by %q", cmp.Or(source, "the apiserver"))
	}
	return nil
}

// replicaReads are the object bytes that a proxy has read from its local replicas and from shard nodes.
type replicaReads struct{ local, nodes float64 }

func (t *target) replicaReads(ctx context.Context) (reads replicaReads, err error) {
	metrics, err := t.weir.Metrics(ctx)
	for series, value := range metrics {
		if !strings.HasPrefix(series, "weir_replica_read_bytes_total{") {
			continue
		}
		if strings.Contains(series, `replica="local"`) {
			reads.local += value
		} else {
			reads.nodes += value
		}
	}
	return reads, err
}

// checkSince fails unless the bytes read since earlier came from the place that the side's name promises. A list can arrive when
// only the nodes have reached its revision, and a proxy with a local replica then reads from them. That is part of its cost, so two
// of a row's 24 lists may.
func (r replicaReads) checkSince(earlier replicaReads, side string) error {
	local, nodes := r.local-earlier.local, r.nodes-earlier.nodes
	if side == replicaSide && nodes < local/10 || side != replicaSide && local == 0 && nodes > 0 {
		return nil
	}
	return fmt.Errorf("the proxy read %.0f bytes from its local replica and %.0f from the nodes", local, nodes)
}

// hasReplicaMetrics reports whether the side is a proxy of the binary under test.
func (t *target) hasReplicaMetrics() bool {
	return t.name == replicaSide || t.name == shardsSide
}

// awaitMirror waits until weir serves a resource in an encoding from a mirror, and from the local replica if the
// side has one. The resource is one of the core group, or a path.
func (t *target) awaitMirror(ctx context.Context, resource, accept string) error {
	c := newClient(t.endpoint, cluster.AdminToken).WithAccept(accept)
	defer c.Close()
	if !strings.HasPrefix(resource, "/") {
		resource = "/api/v1/" + resource
	}
	all := resource + "?resourceVersion=1&resourceVersionMatch=NotOlderThan"
	list := func(path string) error {
		header, err := get(ctx, c, path, nil)
		if err != nil {
			return err
		}
		return t.checkSource(header)
	}
	err := wait.Within(loadTimeout, func() error { return list(all + "&limit=1") })
	if err != nil || t.name != replicaSide {
		return err
	}
	return wait.Within(loadTimeout, func() error {
		before, errBefore := t.replicaReads(ctx)
		errList := list(all + "&limit=1")
		after, errAfter := t.replicaReads(ctx)
		err := cmp.Or(errBefore, errList, errAfter, after.checkSince(before, t.name))
		if err == nil {
			return nil
		}
		// A proxy replicates the mirrors that it serves most, and chooses them once a second.
		return cmp.Or(list(all), sleep(ctx, time.Second), err)
	})
}
