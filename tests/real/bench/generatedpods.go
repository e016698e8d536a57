// The pods of the generated upstream.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/fakeupstream"
)

// generatedPods has pod n on node n mod nodes.
type generatedPods struct {
	*fakeupstream.Resource
	nodes     int
	workloads []generatedWorkload
}

// generatedWorkload has the JSON that its pods share.
type generatedWorkload struct{ metadata, spec, status []byte }

func newGeneratedPods(nodes, podsOfNode int) (*generatedPods, error) {
	g := &generatedPods{nodes: nodes}
	g.Resource = fakeupstream.NewResource("pods", "Pod", nodes*podsOfNode, g.appendFields)
	for n := range variedWorkloads {
		pod := variedPod(n)
		pod.Name, pod.Namespace, pod.Spec.NodeName = "", fakeupstream.Namespace, ""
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

// nextWrite returns the first revision after this one that writes a pod of the node.
func (g *generatedPods) nextWrite(node, after int) int {
	return after + g.nodes - (after-1-node)%g.nodes
}

// appendFields is the fakeupstream.Encoder of pods.
func (g *generatedPods) appendFields(text []byte, pod, revision int, isMetadataOnly bool) []byte {
	workload := g.workloads[pod*len(g.workloads)/g.Count]
	text = fmt.Appendf(text, `"metadata":{"name":"`+fakeupstream.NameFormat+`","uid":"%s","resourceVersion":"%d",%s`,
		pod, newTexts(pod, 3).hex(36), revision, workload.metadata[1:])
	if isMetadataOnly {
		return text
	}
	return fmt.Appendf(text, `,"spec":{"nodeName":"node-%d",%s,"status":%s`, pod%g.nodes, workload.spec[1:], workload.status)
}

// meanBytes returns the mean size of a pod.
func (g *generatedPods) meanBytes() int {
	var sample []byte
	for n := range g.workloads {
		sample = g.appendFields(sample, n*g.Count/len(g.workloads), g.Count, false)
	}
	return len(sample) / len(g.workloads)
}

// withGeneratedUpstream runs a benchmark on a new weir that mirrors the pods.
func withGeneratedUpstream(ctx context.Context, pods *generatedPods, topology cluster.Topology, benchmark func(*cluster.Fleet) error) error {
	topology.StartTimeout = largestTimeout
	return fakeupstream.WithWeir(ctx, fakeupstream.Handler(pods.Resource), topology, []string{pods.Name}, benchmark)
}
