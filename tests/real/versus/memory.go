// The memory benchmark.

package main

import (
	"context"
	"fmt"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/wait"
)

// The writes last longer than the window's minimum age of 75 s, so that the window fills.
const memoryRate, memoryWrites = 100, 10_000

// holder is a weir that mirrors pods in one encoding, and its resident memory before loading them.
type holder struct {
	*cluster.Weir
	encoding string
	before   int64
}

// memory measures the growth of resident memory per mirrored pod.
func (p *plane) memory(ctx context.Context) error {
	var holders []holder
	for n, encoding := range []string{"application/json", client.Protobuf} {
		weir, err := p.StartMeasured(ctx, fmt.Sprint("holder-", n), nil)
		if err != nil {
			return err
		}
		defer weir.Kill()
		h := holder{Weir: weir, encoding: encoding}
		if err := h.load(ctx); err != nil {
			return err
		}
		holders = append(holders, h)
	}
	// The allocator releases the temporary memory from loading within a second.
	wait.Pause(ctx, 4*time.Second)
	if err := p.printResident(holders, "at rest", 9, false); err != nil {
		return err
	}
	void, err := p.write(ctx, memoryRate, memoryWrites)
	if err != nil {
		return err
	}
	return p.printResident(holders, "at 100 updates/s", 14, void)
}

// load starts the pod mirror. It mirrors a small resource first, so that shared code is already resident.
func (h *holder) load(ctx context.Context) (err error) {
	admin := client.New(h.Endpoint(0), cluster.AdminToken, "weir-bench/memory").Accepting(h.encoding)
	defer admin.Close()
	for _, kind := range []string{"namespaces", "pods"} {
		if h.before, err = cluster.Resident(h.Process().PID()); err != nil {
			return err
		}
		// A watch waits for its mirror to load. Selecting by node also builds the index that kubelets need.
		field := map[string]string{"namespaces": "status.phase", "pods": "spec.nodeName"}[kind]
		path := "/api/v1/" + kind + "?watch=1&resourceVersion=0&timeoutSeconds=1&fieldSelector=" + field + "%3Dnone"
		answer, err := admin.Send(ctx, client.Request{Path: path})
		if err != nil || !client.FromMirror(answer.Header) {
			return fmt.Errorf("no mirror of %s: %d, %v", kind, answer.Status, err)
		}
	}
	return nil
}

func (p *plane) printResident(holders []holder, when string, goal float64, void bool) error {
	for _, h := range holders {
		resident, err := cluster.Resident(h.Process().PID())
		if err != nil {
			return err
		}
		each := float64(resident-h.before) / float64(p.pods) / 1e3
		fmt.Fprintf(p.out, "| memory for a pod %s, %s | %.1f KB | %g KB | %s |\n", when, h.encoding, each, goal, verdict(each <= goal, void))
	}
	return nil
}
