// The state that the agent has learned from the cluster.

package main

import (
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/cilium/hive/cell"
	"github.com/cilium/statedb"

	cmtypes "github.com/cilium/cilium/pkg/clustermesh/types"
	identitycell "github.com/cilium/cilium/pkg/identity/cache/cell"
	"github.com/cilium/cilium/pkg/ipcache"
	"github.com/cilium/cilium/pkg/k8s/synced"
	"github.com/cilium/cilium/pkg/k8s/tables"
	"github.com/cilium/cilium/pkg/loadbalancer"
	"github.com/cilium/cilium/pkg/node/manager"
	"github.com/cilium/cilium/pkg/policy"
	policytypes "github.com/cilium/cilium/pkg/policy/types"
)

// knowledge is what the agent would program into the datapath.
type knowledge struct {
	cell.In

	DB         *statedb.DB
	Frontends  statedb.Table[*loadbalancer.Frontend]
	Pods       statedb.Table[tables.LocalPod]
	Namespaces statedb.Table[tables.Namespace]
	Addresses  *ipcache.IPCache
	Identities identitycell.CachingIdentityAllocator
	Nodes      manager.NodeManager
	Policies   policy.PolicyRepository
	Caches     synced.CacheStatus
}

// lines describes each object in one line, by kind. The fields of a line have spaces between them.
type lines map[string][]string

func (l lines) add(kind string, parts ...any) {
	l[kind] = append(l[kind], strings.TrimSpace(fmt.Sprintln(parts...)))
}

// OnIPIdentityCacheChange receives the dump of the IP cache.
func (l lines) OnIPIdentityCacheChange(_ ipcache.CacheModification, prefix cmtypes.PrefixCluster, _, host net.IP, _ *ipcache.Identity, id ipcache.Identity, _ uint8, pod *ipcache.K8sMetadata, _ uint8) {
	if pod != nil {
		l.add("addresses", pod.Namespace+"/"+pod.PodName, prefix, id.ID, host)
	}
}

func (k knowledge) state() lines {
	all, txn := lines{}, k.DB.ReadTxn()
	for frontend := range k.Frontends.All(txn) {
		var backends []string
		for backend := range frontend.Backends {
			backends = append(backends, backend.Address.AddrCluster().String())
		}
		slices.Sort(backends)
		all.add("services", frontend.ServiceName, frontend.Address.AddrCluster(), frontend.Address.Port(), strings.Join(backends, ","))
	}
	for pod := range k.Pods.All(txn) {
		all.add("pods", pod.Namespace+"/"+pod.Name, pod.Labels)
	}
	for namespace := range k.Namespaces.All(txn) {
		all.add("namespaces", namespace.Name, namespace.Labels)
	}
	for id, labels := range k.Identities.GetIdentityCache() {
		if !id.IsReservedIdentity() && !id.HasLocalScope() {
			all.add("identities", id, strings.Join(labels.Labels().GetPrintableModel(), ","))
		}
	}
	for _, node := range k.Nodes.GetNodes() {
		all.add("nodes", node.Name, node.GetNodeIP(false), node.IPv4AllocCIDR, node.Labels)
	}
	k.Policies.Iterate(func(rule *policytypes.PolicyEntry) {
		var ports []string
		for _, portRule := range rule.L4 {
			for _, port := range portRule.Ports {
				ports = append(ports, port.Port)
			}
		}
		origin := func(key string) string { return rule.Labels.Get("k8s:io.cilium.k8s.policy." + key) }
		all.add("policies", origin("derived-from"), origin("namespace")+"/"+origin("name"), strings.Join(ports, ","))
	})
	k.Addresses.DumpToListener(all)
	for _, kind := range all {
		slices.Sort(kind)
	}
	return all
}

func (k knowledge) isSynced() bool {
	services, _ := k.Frontends.Initialized(k.DB.ReadTxn())
	return services && k.Caches.Synchronized()
}
