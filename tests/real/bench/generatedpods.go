// The content of the generated upstream: pods that are computed from their revision, and not stored.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"
)

// generatedPods is a history in which revision r writes pod (r-1) mod count. The first count revisions create the pods.
// Pod n runs on node n mod nodes.
type generatedPods struct {
	count, nodes int
	workloads    []generatedWorkload

	mu       sync.Mutex
	revision int
	advanced chan struct{} // closed and replaced when revision moves
}

// generatedWorkload has the JSON that its pods share.
type generatedWorkload struct{ metadata, spec, status []byte }

func newGeneratedPods(nodes, podsOfNode int) (*generatedPods, error) {
	count := nodes * podsOfNode
	g := &generatedPods{count: count, nodes: nodes, revision: count, advanced: make(chan struct{})}
	for n := range variedWorkloads {
		pod := variedPod(n)
		pod.Name, pod.Namespace, pod.Spec.NodeName = "", variedNamespace, ""
		metadata, errMetadata := json.Marshal(pod.ObjectMeta)
		spec, errSpec := json.Marshal(pod.Spec)
		status, errStatus := json.Marshal(pod.Status)
		if err := errors.Join(errMetadata, errSpec, errStatus); err != nil {
			return nil, err
		}
		g.workloads = append(g.workloads, generatedWorkload{metadata, spec, status})
	}
	return g, nil
}

// generatedName sorts as the pods' numbers do.
const generatedName = "pod-%08d"

// lastWrite returns the revision of a pod in the snapshot at a revision.
func (g *generatedPods) lastWrite(pod, at int) int { return at - (at-1-pod)%g.count }

// nextWrite returns the first revision after this one that writes a pod of the node.
func (g *generatedPods) nextWrite(node, after int) int {
	return after + g.nodes - (after-1-node)%g.nodes
}

// appendFields appends the fields of the pod that a revision has written, without the braces around them.
func (g *generatedPods) appendFields(text []byte, revision int, isMetadataOnly bool) []byte {
	pod := (revision - 1) % g.count
	workload := g.workloads[pod*len(g.workloads)/g.count]
	text = fmt.Appendf(text, `"metadata":{"name":"`+generatedName+`","uid":"%s","resourceVersion":"%d",%s`,
		pod, newTexts(pod, 3).hex(36), revision, workload.metadata[1:])
	if isMetadataOnly {
		return text
	}
	return fmt.Appendf(text, `,"spec":{"nodeName":"node-%d",%s,"status":%s`, pod%g.nodes, workload.spec[1:], workload.status)
}

// current returns the newest revision, and a channel that is closed when there is a newer one.
func (g *generatedPods) current() (int, <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.revision, g.advanced
}

// update makes count writes, at a rate a second.
func (g *generatedPods) update(ctx context.Context, count, rate int) error {
	start := time.Now()
	for n := range count {
		if err := sleep(ctx, time.Until(start.Add(time.Duration(n)*time.Second/time.Duration(rate)))); err != nil {
			return err
		}
		g.mu.Lock()
		g.revision++
		close(g.advanced)
		g.advanced = make(chan struct{})
		g.mu.Unlock()
	}
	return nil
}

// meanBytes returns the mean size of a pod.
func (g *generatedPods) meanBytes() int {
	var sample []byte
	for n := range g.workloads {
		sample = g.appendFields(sample, 1+n*g.count/len(g.workloads), false)
	}
	return len(sample) / len(g.workloads)
}
