// Apiserver and etcd faults.

package faults

import (
	"context"
	"errors"
	"fmt"
	"time"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// feedConnections returns the number of connections from the fleet's nodes to an apiserver.
func feedConnections(instance *cluster.Instance) int {
	open := 0
	for _, node := range fleet.Nodes {
		open += instance.Relay.Link(node.Name).Open()
	}
	return open
}

// delayUpstream adds latency between weir and one apiserver.
func (i *incident) delayUpstream() (string, error) {
	_, instance := i.feedAndUpstream()
	if instance == nil {
		return "", fmt.Errorf("%w: no node is reading", errMissed)
	}
	defer instance.Relay.Delay(0)
	before := affectedUpstreamBytes(instance)
	instance.Relay.Delay(2 * shortDelay)
	wait.Sleep(i.ctx, longDelay)
	return instance.Name, i.awaitEvidence(func(context.Context) error {
		if affectedUpstreamBytes(instance) == before {
			return errors.New("no bytes were delayed")
		}
		return nil
	})
}

func affectedUpstreamBytes(instance *cluster.Instance) int {
	affected := 0
	for _, node := range fleet.Nodes {
		affected += instance.Relay.Link(node.Name).AffectedBytes()
	}
	return affected
}

func (i *incident) cutUpstream() (string, error) {
	_, instance := i.feedAndUpstream()
	if instance == nil {
		return "", fmt.Errorf("%w: no node is reading", errMissed)
	}
	cut := 0
	for _, node := range fleet.Nodes {
		cut += instance.Relay.Link(node.Name).Cut()
	}
	if cut == 0 {
		return instance.Name, fmt.Errorf("%w: no node read from it", errMissed)
	}
	return fmt.Sprintf("%s, %d connections", instance.Name, cut), nil
}

// restartUpstream restarts instance A, after making sure that nodes read from it. The history is recorded
// from another instance.
func (i *incident) restartUpstream() (string, error) {
	if feedConnections(plane.A) == 0 {
		plane.B.Relay.Refuse(true)
		plane.B.Relay.Cut()
		err := i.awaitEvidence(func(context.Context) error {
			if feedConnections(plane.A) == 0 {
				return errors.New("no node connected to instance A")
			}
			return nil
		})
		plane.B.Relay.Refuse(false)
		if err != nil {
			return "a", err
		}
	}
	open := feedConnections(plane.A)
	return fmt.Sprintf("a, %d connections", open), plane.A.Restart(i.ctx)
}

// compact compacts etcd up to the latest acknowledged revision.
func (i *incident) compact() (string, error) {
	const recent = 50 // the revision this far back must be gone after the compaction
	now := max(i.load.acknowledged(pods), i.load.acknowledged(gauges))
	if err := plane.Compact(i.ctx, now); err != nil {
		return "", err
	}
	has, err := plane.HasRevision(i.ctx, now-recent)
	if err == nil && has {
		err = fmt.Errorf("%w: etcd still has revision %d", errMissed, now-recent)
	}
	return fmt.Sprintf("at %d", now), err
}

// recoveryTimeout is the timeout for recovery from a fault.
const recoveryTimeout = 60 * time.Second
