// Resident memory per mirrored pod.

package main

import (
	"context"
	"fmt"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// memoryPerPod measures one weir for each encoding, at rest and under writes.
func (b *testbed) memoryPerPod(ctx context.Context, results table) error {
	encodings := []string{"application/json", client.Protobuf}
	pids := make([]int, len(encodings))
	baselines := make([]int64, len(encodings))
	for n, encoding := range encodings {
		weir, err := b.StartMeasured(ctx, fmt.Sprint("memory-", n), nil)
		if err != nil {
			return err
		}
		defer weir.Kill()
		pids[n] = weir.Process().PID()
		admin := newClient(weir.Endpoint(0), cluster.AdminToken).WithAccept(encoding)
		// Mirroring a small resource first makes the shared code resident.
		if err := loadMirror(ctx, admin, "namespaces", "status.phase"); err != nil {
			return err
		}
		if baselines[n], err = cluster.ResidentBytes(pids[n]); err != nil {
			return err
		}
		// Selecting by node also builds the index that kubelets need.
		if err := loadMirror(ctx, admin, "pods", "spec.nodeName"); err != nil {
			return err
		}
		admin.Close()
	}
	addRows := func(state string, goal float64, void bool) error {
		for n, encoding := range encodings {
			resident, err := cluster.ResidentBytes(pids[n])
			if err != nil {
				return err
			}
			perPod := float64(resident-baselines[n]) / float64(b.pods) / 1e3
			results.add("memory for a pod "+state+", "+encoding, fmt.Sprintf("%.1f KB", perPod), fmt.Sprint(goal, " KB"), verdictUnlessVoid(perPod <= goal, void))
		}
		return nil
	}
	// The allocator releases the temporary memory of the load within a second.
	if err := sleep(ctx, 4*time.Second); err != nil {
		return err
	}
	if err := addRows("at rest", 9, false); err != nil {
		return err
	}
	// The writes outlast the window's minimum age of 75 s, so that the window fills.
	void, err := b.writePods(ctx, 100, scale(b.settings, 10_000))
	if err != nil {
		return err
	}
	return addRows("at 100 updates/s", 14, void)
}

// loadMirror sends a short watch, which waits until its mirror has loaded.
func loadMirror(ctx context.Context, c *client.Client, resource, field string) error {
	response, err := c.Send(ctx, client.Request{Path: "/api/v1/" + resource + "?watch=1&resourceVersion=0&timeoutSeconds=1&fieldSelector=" + field + "%3Dnone"})
	if err != nil || !client.FromMirror(response.Header) {
		return fmt.Errorf("%s are not mirrored: status %d, %v", resource, response.Status, err)
	}
	return nil
}
