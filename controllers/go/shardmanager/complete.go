// The one call that makes a controller sharded.
//
// It gives controller-runtime's builder a stand-in for the manager, and adds the controller to the real
// manager only when the controller has all its watches. Otherwise a running manager would start the
// controller's workers before those watches exist.

package shardmanager

import (
	"context"
	"errors"
	"fmt"

	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/config"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
)

// Complete takes the place of the builder's Complete for a sharded controller. Primary is the kind in the builder's For.
//
// It gives the controller [Group.Opened] and [Group.Gate], has it run in every replica even if the manager elects a leader,
// and adds the group to the manager. Before the manager starts it also adds the readiness check [Group.Ready]. A running
// manager takes no more checks, so a program that builds its controllers late adds that one itself, before the start.
//
// It refuses a raw source that is not an informer's, unless the group has [SourcesInEveryReplica].
func (g *Group) Complete(mgr manager.Manager, b *builder.Builder, primary client.Object, reconciler reconcile.Reconciler) error {
	_, err := g.Build(mgr, b, primary, reconciler)
	return err
}

// Build is [Group.Complete] for a program that adds watches to the controller later. Their sources are checked like the builder's.
// A later watch of a sharded kind that looks for owners has the replica cache that kind whole, since it may match every owner.
func (g *Group) Build(mgr manager.Manager, b *builder.Builder, primary client.Object, reconciler reconcile.Reconciler) (controller.Controller, error) {
	k, err := g.checkComplete(mgr, primary, reconciler)
	if err != nil {
		return nil, err
	}
	if err := g.checkRawSources(b); err != nil {
		return nil, err
	}
	source := g.newSource(primary)
	if source.owns, err = mgr.GetCache().(*shardedCache).inspectOwns(b); err != nil {
		return nil, err
	}
	buildersManager, err := exposed[manager.Manager](b, "mgr")
	if err != nil {
		return nil, err
	}
	// The program may have given the builder a wrapper of mgr.
	target := *buildersManager
	*buildersManager = building{target}
	built, err := b.WatchesRawSource(source).Build(g.gate(k, reconciler))
	*buildersManager = target
	if err != nil {
		return nil, err
	}
	if c, ok := built.(manager.LeaderElectionRunnable); ok && g.electsLeader && c.NeedLeaderElection() {
		return nil, fmt.Errorf("sharding: the controller of %T would run in the leader only; give it the option NeedLeaderElection: false", primary)
	}
	g.mu.Lock()
	k.gates++
	g.sources = append(g.sources, source)
	g.mu.Unlock()
	g.readyOnce.Do(func() {
		// The error only says that the manager runs, which is no mistake.
		if mgr.AddReadyzCheck("sharding", g.Ready) != nil {
			g.logger.Info("a running manager takes no readiness check; make sure that the program adds group.Ready before the start")
		}
	})
	if err := errors.Join(target.Add(built), mgr.Add(completed{source})); err != nil {
		return nil, err
	}
	return checkedController{built, g}, nil
}

func (g *Group) checkComplete(mgr manager.Manager, primary client.Object, reconciler reconcile.Reconciler) (*kind, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	k, err := g.primaryKind(primary)
	if err != nil {
		return nil, err
	} else if c, isSharded := mgr.GetCache().(*shardedCache); !isSharded || c.group != g {
		return nil, errNoOptions
	} else if reconciler == nil {
		return nil, errors.New("sharding: the reconciler is nil; pass it to Complete, not in the controller's options")
	}
	return k, nil
}

// building is the manager as the builder of a sharded controller sees it.
type building struct{ manager.Manager }

// Add leaves the controller to Complete. A running manager would start its workers before it has its watches.
func (building) Add(manager.Runnable) error { return nil }

// GetControllerOptions changes a default, because WithOptions would discard the builder's other options.
func (b building) GetControllerOptions() config.Controller {
	options := b.Manager.GetControllerOptions()
	options.NeedLeaderElection = new(false)
	return options
}

// completed runs the group for Complete. If the group runs already, it checks its own controller, which may be new to it.
type completed struct{ source *opened }

func (completed) NeedLeaderElection() bool { return false }

func (c completed) Start(ctx context.Context) error {
	g := c.source.group
	if !g.hasRun.Swap(true) {
		return g.run(ctx)
	}
	err := c.source.check(ctx)
	if err != nil {
		g.fail(err)
	}
	return err
}
