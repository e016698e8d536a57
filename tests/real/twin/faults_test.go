// The table of faults.

package twin

import "time"

type fault struct {
	name string
	// isQuick selects it for the short mode too. Such a fault brings no client near a timeout, even on a busy machine.
	isQuick bool
	// isOfInstances is set if it matters which apiserver a request reaches.
	isOfInstances bool
	// isOfBalancer is set if only a weir behind the load balancer can have it.
	isOfBalancer bool
	// isOfShards is set if only shard nodes can have it.
	isOfShards    bool
	user          user
	weirArguments []string
	// prepare runs before weir starts. It may be nil.
	prepare func(*plane)
	inject  injection
	// check returns nil once the fault has taken hold.
	check func(*plane) error
}

// injection starts a fault, and returns the function that ends it.
type injection func(*plane) (heal func())

var faults = []fault{
	{name: "apiserver-shuts-down", isOfInstances: true, inject: shutDownA, check: balancerAvoidsA},
	{name: "apiserver-freezes", isOfInstances: true, inject: freezeA, check: balancerAvoidsA},
	{name: "apiserver-loses-etcd", isOfInstances: true, inject: cutAFromEtcd, check: balancerAvoidsA},
	{name: "apiservers-restart", isOfInstances: true, inject: killBoth, check: noneIsReady},

	{name: "balancer-refuses", isOfBalancer: true, inject: refuseConnections, check: balancerRefuses},

	{name: "etcd-is-slow", inject: slowEtcdDown, check: writesAreSlow},
	{name: "etcd-pauses", inject: pauseEtcd, check: noneIsReady},

	{name: "fairness-rejects-weir", isQuick: true, inject: overload(weirSubject), check: weirIsRejected},
	{name: "fairness-rejects-clients", inject: overload(clientSubject), check: clientsAreRejected},

	{name: "admission-hangs", prepare: admitEverything("Ignore"), inject: hang(admission), check: webhookStops(dryRun)},
	{name: "admission-fails", prepare: admitEverything("Fail"), inject: fail(admission), check: webhookStops(dryRun)},
	{name: "authentication-hangs", user: authenticatedByWebhook, inject: hang(authentication), check: webhookStops(getConfigMap)},
	{name: "authentication-fails", user: authenticatedByWebhook, inject: fail(authentication), check: webhookStops(getConfigMap)},
	{name: "authorization-hangs", user: authorizedByWebhook, inject: hang(authorization), check: webhookStops(getConfigMap)},
	{name: "authorization-fails", user: authorizedByWebhook, inject: fail(authorization), check: webhookStops(getConfigMap)},
	{name: "conversion-hangs", prepare: convertByWebhook, inject: hang(conversion), check: webhookStops(getWidget)},
	{name: "conversion-fails", prepare: convertByWebhook, inject: fail(conversion), check: webhookStops(getWidget)},

	{name: "shard-has-no-node", isQuick: true, isOfShards: true, inject: killShard, check: shardIsMissing},
	{name: "mirror-outgrows-memory", weirArguments: []string{"--memory-limit", "16Mi"}, inject: addBallast, check: mirrorIsAbandoned},
}

// weirs are the routes through weir that the fault concerns.
func (f fault) weirs() []routeName {
	switch {
	case f.isOfInstances:
		return []routeName{single, sharded, balanced}
	case f.isOfBalancer:
		return []routeName{balanced, balancedSharded}
	case f.isOfShards:
		return []routeName{sharded}
	default:
		return []routeName{single, sharded}
	}
}

// bound is how long a client of weir may be behind its twin.
func (f fault) bound(r routeName) time.Duration {
	switch {
	case !f.isOfInstances:
		return 10 * time.Second
	case r == balanced:
		return 30 * time.Second
	default:
		return 20 * time.Second
	}
}

// duration is how long the fault lasts after it has taken hold. A client that waits for its end exceeds the bound, and a leader
// that cannot renew its lease loses it.
func (f fault) duration() time.Duration {
	if f.isOfBalancer {
		return 35 * time.Second // the fault shows only once weir tries to replace its connections
	}
	return f.bound(balanced) + 8*time.Second
}
