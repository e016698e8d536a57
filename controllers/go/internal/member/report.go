// The lines on standard output.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/metrics"

	"weir.dev/controllers/sharding"
)

type line map[string]any

// emit prints a line with one unbuffered write, so that SIGKILL loses nothing.
func emit(l line) { _ = json.NewEncoder(os.Stdout).Encode(l) }

// report prints each change of the status, and the memory in use on SIGUSR1.
func report(member *sharding.Member, cache client.Reader) {
	asked := make(chan os.Signal, 1)
	signal.Notify(asked, syscall.SIGUSR1)
	tick := time.Tick(50 * time.Millisecond)
	var last sharding.Status
	for {
		select {
		case <-asked:
			reportUsage(cache)
		case <-tick:
			status := member.Status()
			if status.Dropped = 0; status != last {
				last = status
				emit(line{"event": "status", "name": member.Name(), "joined": status.Joined,
					"syncing": status.Syncing, "open": status.Open, "draining": status.Draining})
			}
		}
	}
}

func reportUsage(cache client.Reader) {
	// The second collection empties the sync.Pools.
	runtime.GC()
	runtime.GC()
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)

	var objects corev1.ConfigMapList
	var children corev1.SecretList
	ctx := context.Background()
	err := errors.Join(cache.List(ctx, &objects, client.UnsafeDisableDeepCopy), cache.List(ctx, &children, client.UnsafeDisableDeepCopy))
	if err != nil {
		fmt.Fprintln(os.Stderr, "cannot count the cached objects:", err)
		return
	}
	emit(line{"event": "usage", "heap": memory.HeapAlloc, "objects": len(objects.Items), "children": len(children.Items),
		"openMetric": openMetric()})
}

// openMetric reads the series of the guide's alert from the manager's registry. It is -1 if that is missing.
func openMetric() float64 {
	families, _ := metrics.Registry.Gather()
	for _, family := range families {
		for _, series := range family.GetMetric() {
			for _, label := range series.GetLabel() {
				if family.GetName() == "weir_sharding_slots" && label.GetName() == "state" && label.GetValue() == "open" {
					return series.GetGauge().GetValue()
				}
			}
		}
	}
	return -1
}
