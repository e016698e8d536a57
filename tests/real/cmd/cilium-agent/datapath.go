// The stand-ins for the kernel.

package main

import (
	"context"
	"log/slog"

	"github.com/cilium/hive/cell"
	"github.com/cilium/hive/job"
	"github.com/cilium/statedb"
	"github.com/cilium/statedb/reconciler"

	"github.com/cilium/cilium/api/v1/server"
	"github.com/cilium/cilium/daemon/cmd/cni"
	fakecni "github.com/cilium/cilium/daemon/cmd/cni/fake"
	fakedatapath "github.com/cilium/cilium/pkg/datapath/fake"
	routes "github.com/cilium/cilium/pkg/datapath/linux/route/reconciler"
	"github.com/cilium/cilium/pkg/datapath/neighbor"
	"github.com/cilium/cilium/pkg/datapath/prefilter"
	"github.com/cilium/cilium/pkg/k8s/client"
	"github.com/cilium/cilium/pkg/k8s/synced"
	"github.com/cilium/cilium/pkg/loadbalancer"
	"github.com/cilium/cilium/pkg/maps/ctmap"
	"github.com/cilium/cilium/pkg/maps/policymap"
	"github.com/cilium/cilium/pkg/maps/subnet"
	monitor "github.com/cilium/cilium/pkg/monitor/agent"
	"github.com/cilium/cilium/pkg/promise"
)

// withoutKernel stands for what the agent would take from the kernel or write to the node.
var withoutKernel = cell.Group(
	fakedatapath.Cell, neighbor.ForwardableIPCell, routes.TableCell, prefilter.Cell, monitor.Cell,
	cell.Provide(
		neighbor.NewCommonTestConfig(true, false, 100),
		ctmap.NewFakeGCRunner,
		func() cni.CNIConfigManager { return &fakecni.FakeCNIConfigManager{} },
		func() *loadbalancer.TestConfig { return &loadbalancer.TestConfig{} },
		func() (_ reconciler.Reconciler[*routes.DesiredRoute], _ policymap.Factory, _ *server.Server, _ statedb.RWTable[subnet.SubnetTableEntry]) {
			return
		},
	),
)

// awaitCRDs runs the agent's wait for its definitions, which its own cell skips in dry mode.
func awaitCRDs(logger *slog.Logger, jobs job.Group, clients client.Clientset, resources *synced.Resources, groups *synced.APIGroups) promise.Promise[synced.CRDSync] {
	resolver, found := promise.New[synced.CRDSync]()
	jobs.Add(job.OneShot("sync-crds", func(ctx context.Context, _ cell.Health) error {
		err := synced.SyncCRDs(ctx, logger, clients, synced.AgentCRDResourceNames(), resources, groups, synced.DefaultCRDSyncConfig)
		if err == nil {
			resolver.Resolve(synced.CRDSync{})
		}
		return err
	}))
	return found
}
