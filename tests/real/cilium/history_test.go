// A seeded history of changes, and the state that it leads to.

package cilium

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"weir.dev/tests/real/internal/cilium"
	"weir.dev/tests/real/internal/modes"
)

// kind is a kind of object that the history creates, changes and deletes. An object has a version, which Fill makes 0.
type kind struct {
	// state is the kind in the agent's state.
	state string
	// filled is the number of objects that Fill creates. The history uses some numbers beyond it.
	filled  int
	objects func(n, version int) []cilium.Object
	// line is the object's line in the agent's state.
	line func(n, version int) string
	// retiresNames keeps the history from creating an object under the name of a deleted one.
	retiresNames bool
}

const spareNumbers = 5

// policyKind is one of the three kinds of policy. Its version selects the port.
func policyKind(name string, filled int, policy func(n, port int) cilium.Object, namespace func(int) string) kind {
	return kind{
		state: "policies", filled: filled,
		// The agent ignores a change of Cilium's own policies that keeps the generation. So it keeps the old rules of a policy that
		// is deleted and created again before it lists anew, whichever server it reads from.
		retiresNames: strings.HasPrefix(name, "Cilium"),
		objects:      func(n, version int) []cilium.Object { return []cilium.Object{policy(n, cilium.PolicyPort+version)} },
		line: func(n, version int) string {
			return fmt.Sprintf("%s %s/policy%d %d", name, namespace(n), n, cilium.PolicyPort+version)
		},
	}
}

// endpointShape gives an endpoint another identity and node in each version.
func endpointShape(version int) cilium.Shape {
	return cilium.Shape{Nodes: shape.Nodes - version%shape.Nodes, Identities: shape.Identities - version%shape.Identities}
}

func versionLabel(version int) map[string]string {
	if version == 0 {
		return nil
	}
	return map[string]string{"version": fmt.Sprint(version)}
}

var kinds = []kind{
	{
		state: "services", filled: shape.Services,
		objects: func(n, version int) []cilium.Object {
			return []cilium.Object{cilium.Service(n), shape.Slice(n, version)}
		},
		line: func(n, version int) string {
			backends := slices.Sorted(slices.Values(cilium.Backends(n, version)))
			return fmt.Sprintf("%s/service%d 80 %s", cilium.Team(n), n, strings.Join(backends, ","))
		},
	},
	{
		// The labels of an identity never change.
		state: "identities", filled: shape.Identities,
		objects: func(n, _ int) []cilium.Object { return []cilium.Object{cilium.Identity(n)} },
		line: func(n, _ int) string {
			return fmt.Sprint(cilium.IdentityID(n), " ", strings.Join(cilium.IdentityLabels(n), ","))
		},
	},
	{
		state: "addresses", filled: shape.Endpoints,
		objects: func(n, version int) []cilium.Object { return []cilium.Object{endpointShape(version).Endpoint(n)} },
		line:    func(n, version int) string { return addressLine(endpointShape(version), n) },
	},
	{
		// These are the nodes after ownNode, whose CiliumNode the agents write.
		state: "nodes", filled: shape.Nodes - 1,
		objects: func(n, version int) []cilium.Object {
			node := cilium.CiliumNode(n + 1)
			node.Body["metadata"] = map[string]any{"name": node.Name, "labels": versionLabel(version)}
			return []cilium.Object{node}
		},
		line: func(n, version int) string {
			return fmt.Sprintf("%s %s 10.64.%d.0/24 %v", cilium.NodeName(n+1), cilium.NodeIP(n+1), n+1, versionLabel(version))
		},
	},
	policyKind("CiliumNetworkPolicy", shape.Policies, cilium.CiliumPolicy, cilium.Team),
	policyKind("NetworkPolicy", shape.Policies, cilium.NetworkPolicy, cilium.Team),
	policyKind("CiliumClusterwideNetworkPolicy", 0, cilium.ClusterwidePolicy, func(int) string { return "" }),
}

func addressLine(s cilium.Shape, n int) string {
	return fmt.Sprintf("%s/pod%d %s/32 %d %s", cilium.Team(n), n, cilium.PodIP(n), cilium.IdentityID(s.IdentityOf(n)), cilium.NodeIP(s.NodeOf(n)))
}

// history is not for concurrent use.
type history struct {
	*cilium.Installation
	random *rand.Rand
	steps  int
	// versions has the existing objects of each of kinds, by number.
	versions []map[int]int
	// numbers has those that the history chooses from, for each of kinds.
	numbers [][]int
}

func newHistory(installation *cilium.Installation) *history {
	h := &history{Installation: installation, random: rand.New(rand.NewPCG(modes.Seed(), 0))}
	for _, k := range kinds {
		versions := map[int]int{}
		var numbers []int
		for n := range k.filled + spareNumbers {
			numbers = append(numbers, n)
			if n < k.filled {
				versions[n] = 0
			}
		}
		h.versions = append(h.versions, versions)
		h.numbers = append(h.numbers, numbers)
	}
	return h
}

// step creates, changes or deletes one object. The kinds take turns.
func (h *history) step(ctx context.Context) error {
	h.steps++
	turn := h.steps % len(kinds)
	k, versions, numbers := kinds[turn], h.versions[turn], h.numbers[turn]
	chosen := h.random.IntN(len(numbers))
	n := numbers[chosen]
	_, exists := versions[n]
	versions[n] = h.steps
	write := h.Create
	if exists && h.random.IntN(3) == 0 {
		write = h.Delete
		delete(versions, n)
		if k.retiresNames {
			numbers[chosen] += len(numbers)
		}
	} else if exists {
		write = h.Patch
	}
	for _, object := range k.objects(n, h.steps) {
		if err := write(ctx, object); err != nil {
			return err
		}
	}
	return nil
}

// expected returns the lines that the history has led to.
func (h *history) expected() cilium.State {
	state := cilium.State{}
	for i, k := range kinds {
		for n, version := range h.versions[i] {
			state[k.state] = append(state[k.state], k.line(n, version))
		}
	}
	return state
}

// predictable leaves out of a state whatever the history does not decide.
func predictable(state cilium.State) cilium.State {
	kept := cilium.State{}
	for _, name := range []string{"identities", "addresses", "policies"} {
		kept[name] = state[name]
	}
	for _, line := range state["nodes"] {
		if !strings.HasPrefix(line, cilium.NodeName(ownNode)+" ") {
			kept["nodes"] = append(kept["nodes"], line)
		}
	}
	for _, line := range state["services"] {
		// The apiserver chooses the second field, the cluster IP.
		if fields := strings.Fields(line); strings.HasPrefix(line, "team") {
			kept["services"] = append(kept["services"], strings.Join(slices.Delete(fields, 1, 2), " "))
		}
	}
	return kept
}

// compare describes the differences between two states.
func compare(got, wanted cilium.State) error {
	counts := map[string]int{}
	for sign, state := range map[int]cilium.State{1: got, -1: wanted} {
		for name, lines := range state {
			for _, line := range lines {
				counts[name+": "+line] += sign
			}
		}
	}
	var differences []error
	for _, line := range slices.Sorted(maps.Keys(counts)) {
		if counts[line] > 0 {
			differences = append(differences, errors.New("has too much in "+line))
		} else if counts[line] < 0 {
			differences = append(differences, errors.New("lacks in "+line))
		}
	}
	return errors.Join(differences...)
}
