// The latency and memory of passthrough.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/kubelet"
)

// passthroughLatency alternates between an apiserver and weir, with a trivial request and with a get from etcd.
func (b *testbed) passthroughLatency(ctx context.Context, results table) error {
	weir, err := b.StartMeasured(ctx, "weir", []string{"configmaps"})
	if err != nil {
		return err
	}
	defer weir.Kill()
	clients := clientPool{newClient(b.A.Direct(), cluster.AdminToken), newClient(weir.Endpoint(0), cluster.AdminToken)}
	defer clients.close()
	warmUp := scale(b.settings, 500)
	for _, path := range []string{"/version", "/api/v1/nodes/" + nodeName} {
		var measured [2]latencies
		for n := range 2 * (warmUp + scale(b.settings, 4_000)) {
			if err := measured[n%2].timeGet(ctx, clients.pick(n), path); err != nil {
				return err
			}
		}
		direct, proxied := measured[0][warmUp:], measured[1][warmUp:]
		added := proxied.p50() - direct.p50()
		results.add("passthrough of "+path, fmt.Sprintf("direct %s; through weir %s; p50 %+.2f ms", direct, proxied, added.Seconds()*1e3),
			"+0.3 ms", verdict(added <= 300*time.Microsecond))
	}
	return nil
}

// logMemory measures the growth of weir's heap while it forwards 1 GB. Resident memory would include pages
// that the allocator keeps for a second.
func (b overheadTestbed) logMemory(ctx context.Context, results table) error {
	weir, err := b.StartMeasured(ctx, "weir", []string{"configmaps"})
	if err != nil {
		return err
	}
	defer weir.Kill()
	_, path, err := b.createEndlessLog(ctx, "logs")
	if err != nil {
		return err
	}
	admin := newClient(weir.Endpoint(0), cluster.AdminToken)
	defer admin.Close()
	read := func(size int) error {
		response, err := open(ctx, admin, path, nil)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		_, err = io.CopyN(io.Discard, response.Body, int64(size))
		return err
	}
	if err := read(scale(b.settings, 1<<28)); err != nil { // warm-up
		return err
	}
	var heap []float64
	sampleHeap := func() error {
		metrics, err := weir.Metrics(ctx)
		heap = append(heap, metrics.Sum("weir_heap_bytes")/1e6)
		return err
	}
	err = sampleHeap()
	size := scale(b.settings, 1_000_000_000)
	start := time.Now()
	done := make(chan error, 1)
	go func() { done <- read(size) }()
	for err == nil && len(done) == 0 {
		err = errors.Join(sleep(ctx, 10*time.Millisecond), sampleHeap())
	}
	if err := errors.Join(err, <-done); err != nil {
		return err
	}
	growth := slices.Max(heap) - heap[0]
	results.add(fmt.Sprintf("heap growth while passing %d MB of logs", size/1e6),
		fmt.Sprintf("%.2f MB above %.1f MB, at %.0f MB/s", growth, heap[0], float64(size)/1e6/time.Since(start).Seconds()), "1 MB", verdict(growth <= 1))
	return nil
}

// stalledReaders alternates creates between a weir with 100 stalled log readers and one without.
func (b overheadTestbed) stalledReaders(ctx context.Context, results table) error {
	const readers = 100
	log, path, err := b.createEndlessLog(ctx, "stalled")
	if err != nil {
		return err
	}
	weirs, stop, err := b.startPair(ctx)
	if err != nil {
		return err
	}
	defer stop()
	for range readers {
		connection, err := client.Stall(weirs[0].Endpoint(0), cluster.AdminToken, path)
		if err != nil {
			return err
		}
		defer connection.Close()
	}
	if err := sleep(ctx, 3*time.Second); err != nil { // until all buffers are full
		return err
	}
	clients := clientPool{newClient(weirs[0].Endpoint(0), cluster.AdminToken), newClient(weirs[1].Endpoint(0), cluster.AdminToken)}
	defer clients.close()
	var measured [2]latencies
	warmUp := scale(b.settings, 300)
	// The creates must end within weir's 60 s write timeout for the stalled readers.
	for n := range 2 * (warmUp + scale(b.settings, 5_000)) {
		// The order alternates too, because each create affects the next one's etcd latency.
		side := (n + n/2) % 2
		body := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"created-%d"}}`, n)
		err := measured[side].time(func() error {
			_, err := clients[side].Write(ctx, http.MethodPost, "/api/v1/namespaces/default/configmaps", body)
			return err
		})
		if err != nil {
			return err
		}
	}
	if remaining := log.Followers(); remaining != readers {
		return fmt.Errorf("only %d of %d readers are still connected", remaining, readers)
	}
	with, without := measured[0][warmUp:], measured[1][warmUp:]
	addInterference(results, "creates next to 100 stalled log readers", fmt.Sprintf("without %s; with %s", without, with), with, without)
	return nil
}

// createEndlessLog creates a running pod, and returns its log and the path that follows it.
func (b overheadTestbed) createEndlessLog(ctx context.Context, name string) (*kubelet.Log, string, error) {
	const pods = "/api/v1/namespaces/default/pods"
	admin := newClient(b.B.Direct(), cluster.AdminToken)
	defer admin.Close()
	pod := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"Pod","metadata":{"name":%q},"spec":{"nodeName":%q,"containers":[{"name":"main","image":"none"}]}}`, name, nodeName)
	_, errCreate := admin.Write(ctx, http.MethodPost, pods, pod)
	_, errStatus := admin.Write(ctx, http.MethodPatch, pods+"/"+name+"/status", []byte(`{"status":{"phase":"Running"}}`))
	log := b.kubelet.Log("default", name)
	log.Flood(slices.Repeat([]byte("a line of a log that has no end\n"), 2_000))
	return log, pods + "/" + name + "/log?follow=true", errors.Join(errCreate, errStatus)
}
