// The rows of the defaults subcommand for a custom resource, whose objects have the content of the varied pods.

package main

import (
	"context"
	"encoding/json"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

const (
	workloadsName = "workloads.bench.weir.test"
	workloadsPath = "/apis/bench.weir.test/v1/workloads"
	openSchema    = `{"type":"object","x-kubernetes-preserve-unknown-fields":true}`
)

func customRows() []cpuRow {
	change := func(r *rowRun, ctx context.Context, number int) (string, error) {
		return annotate(ctx, r.writer, workloadsPath+"/"+variedPod(number).Name)
	}
	return []cpuRow{
		{"custom resource: JSON list", defaultList{workloadsPath, change, jsonMediaType, gzipList}, savings(0)},
		{"custom resource: streaming list", defaultList{workloadsPath, change, jsonMediaType, streamingList}, savings(0)},
	}
}

func (b *testbed) defineWorkloads(ctx context.Context, schema string) error {
	definition := json.RawMessage(`{"metadata":{"name":"` + workloadsName + `"},"spec":{"group":"bench.weir.test","scope":"Cluster",
		"names":{"plural":"workloads","kind":"Workload"},"versions":[{"name":"v1","served":true,"storage":true,
		"schema":{"openAPIV3Schema":` + schema + `}}]}}`)
	if err := b.create(ctx, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition); err != nil {
		return err
	}
	return awaitWorkloads(ctx, b.upstream)
}

// awaitWorkloads waits for an apiserver's cache, which the first request starts. Until then, lists get 429.
func awaitWorkloads(ctx context.Context, apiserver server) error {
	admin := newClient(apiserver.endpoint, cluster.AdminToken)
	defer admin.Close()
	return wait.Within(loadTimeout, func() error { _, err := get(ctx, admin, workloadsPath+"?resourceVersion=0", nil); return err })
}

func (d *defaultsRun) createWorkloads(ctx context.Context) error {
	if err := awaitWorkloads(ctx, d.targets[0].server); err != nil {
		return err
	}
	return d.createEach(d.pods, func(admin *client.Client, n int) error {
		workload := variedPod(n)
		workload.APIVersion, workload.Kind = "bench.weir.test/v1", "Workload"
		_, err := post(ctx, admin, workloadsPath, workload)
		return err
	})
}
