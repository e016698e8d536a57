// weir's pods, and who served the agents' reads.

package cilium

import (
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/cilium"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/pods"
	"weir.dev/tests/real/internal/wait"
)

// alwaysPassed are the resources that no mirror serves to an agent.
var alwaysPassed = []string{
	// weir may not read them.
	"secrets",
	// The agent lists them once at its start, and expects the apiserver's 403.
	"leases.coordination.k8s.io",
}

// notPreloaded are the resources whose mirrors the first agent starts. Its list of them is passed.
var notPreloaded = []string{"configmaps", "customresourcedefinitions.apiextensions.k8s.io"}

// largeKinds are those whose initial events must come from a mirror too. Unless a fleet asks, a streaming list of a small collection
// begins with a direct read, which the audit log shows as the agent's list.
var largeKinds = []string{"services", "endpointslices.discovery.k8s.io", "ciliumidentities.cilium.io", "ciliumendpoints.cilium.io"}

// weirPod is a running pod of the chart's Deployment.
type weirPod struct {
	*pods.Pod
	// allowedReasons are those for which it may pass a read of one of Cilium's kinds.
	allowedReasons []string
}

func (s *site) startWeir(t *testing.T) weirPod {
	t.Helper()
	return s.startWeirOf(t, s.chart, cluster.WeirBinary())
}

// startWeirOf returns a pod that is ready.
func (s *site) startWeirOf(t *testing.T, chart cilium.Manifests, binary string) weirPod {
	t.Helper()
	pod := pods.New(t, s.plane, weirNamespace, uniqueName("weir"), podOf(t, chart, "Deployment", "weir"))
	// With this flag, weir would try the address in apiserverSlice.
	args := slices.DeleteFunc(pod.Args, func(argument string) bool { return argument == "--discover-apiservers" })
	command := exec.Command(binary, args...)
	command.Env = pod.Env
	pod.Process = must(cluster.StartProcess(pod.Name, s.plane.Dir, command))(t)
	stopAtEnd(t, pod.Process)
	pod.AwaitReady(t)
	return weirPod{Pod: pod}
}

// series is one line of a metric.
type series struct {
	labels map[string]string
	value  int
}

var labelPattern = regexp.MustCompile(`(\w+)="([^"]*)"`)

func (w weirPod) metric(t *testing.T, name string) []series {
	t.Helper()
	var found []series
	for text, value := range must(cluster.Admin(w.Address("admin")).Metrics(t.Context()))(t) {
		if !strings.HasPrefix(text, name+"{") {
			continue
		}
		labels := map[string]string{}
		for _, match := range labelPattern.FindAllStringSubmatch(text, -1) {
			labels[match[1]] = match[2]
		}
		found = append(found, series{labels, int(value)})
	}
	return found
}

// readyMirrors returns the mirrors as `preload` names them.
func (w weirPod) readyMirrors(t *testing.T) []string {
	t.Helper()
	var ready []string
	for _, s := range w.metric(t, "weir_mirror_state") {
		if s.labels["state"] == "ready" && s.value == 1 {
			ready = append(ready, s.labels["resource"]+":"+s.labels["encoding"])
		}
	}
	slices.Sort(ready)
	return ready
}

// mirroredWatches counts the watches that mirrors have begun to serve, by resource.
func (w weirPod) mirroredWatches(t *testing.T) map[string]int {
	t.Helper()
	counts := map[string]int{}
	for _, s := range w.metric(t, "weir_requests_total") {
		if s.labels["verb"] == "watch" && s.labels["source"] == "mirror" && s.labels["code"] == "200" {
			counts[s.labels["resource"]] += s.value
		}
	}
	return counts
}

// awaitAgent waits until mirrors have served each recorded watch once more, beyond the counts in before.
func (w weirPod) awaitAgent(t *testing.T, before map[string]int) {
	t.Helper()
	wanted := map[string]int{}
	for _, request := range cilium.PlainLists.Requests(cilium.NodeName(ownNode)) {
		// An agent watches the definitions only while it starts.
		if request.IsWatch() && !slices.Contains(alwaysPassed, request.Resource()) && !strings.HasPrefix(request.Path, cilium.DefinitionsPath) {
			wanted[request.Resource()]++
		}
	}
	if len(wanted) == 0 {
		t.Fatal("the recording has no watches")
	}
	wait.Eventually(t, "mirrors serve the agent's watches", patience, func() error {
		w.assertNothingPassed(t)
		counts := w.mirroredWatches(t)
		for resource, count := range wanted {
			if got := counts[resource] - before[resource]; got < count {
				return fmt.Errorf("%d of %d watches of %s", got, count, resource)
			}
		}
		return nil
	})
}

// assertNothingPassed checks the lists and watches that have reached this pod.
func (w weirPod) assertNothingPassed(t *testing.T) {
	t.Helper()
	var passed []series
	for _, s := range w.metric(t, "weir_requests_total") {
		isPassed := isCollectionRead(s.labels["verb"]) && s.labels["source"] != "mirror" && s.labels["source"] != "canceled"
		isAllowed := strings.HasSuffix(s.labels["resource"], cilium.Group) && slices.Contains(w.allowedReasons, s.labels["source"])
		isFirstList := slices.Contains(notPreloaded, s.labels["resource"]) && s.labels["source"] == "lone request" && s.value == 1
		if isPassed && !isAllowed && !isFirstList && !slices.Contains(alwaysPassed, s.labels["resource"]) {
			passed = append(passed, s)
		}
	}
	if len(passed) > 0 {
		t.Fatalf("%s has passed %v", w.Name, passed)
	}
}

func isCollectionRead(verb string) bool { return verb == "list" || verb == "watch" }

// upstreamReads returns the agent's reads that have reached the apiserver although a mirror can serve them: its watches, and its lists
// of largeKinds.
func (s *site) upstreamReads(t *testing.T, agent *cilium.Agent) []audit.Entry {
	t.Helper()
	s.audit.Fence(t, uniqueName("fence"))
	return slices.DeleteFunc(must(s.audit.Requests(audit.Filter{AgentPrefix: agent.Name}))(t), func(e audit.Entry) bool {
		resource := strings.TrimSuffix(e.ObjectRef.Resource+"."+e.ObjectRef.APIGroup, ".")
		isWatch := e.Verb == "watch" && !slices.Contains(alwaysPassed, resource)
		isLargeList := e.Verb == "list" && slices.Contains(largeKinds, resource)
		return !isWatch && !isLargeList
	})
}

// awaitNoUpstreamWatch waits until the apiserver has ended those of the agent's watches that a mirror can serve.
func (s *site) awaitNoUpstreamWatch(t *testing.T, agent *cilium.Agent) {
	t.Helper()
	// A watch without changes reaches its mirror's floor only by a bookmark, which the apiserver sends once a minute.
	const twoBookmarks = 150 * time.Second
	wait.Eventually(t, "the end of the passed watches", twoBookmarks, func() error {
		open := map[string]audit.Entry{}
		for _, e := range must(s.audit.Select(audit.Filter{AgentPrefix: agent.Name, Verb: "watch"}))(t) {
			if e.Stage == "ResponseComplete" {
				delete(open, e.ID)
			} else if !slices.Contains(alwaysPassed, e.ObjectRef.Resource) {
				open[e.ID] = e
			}
		}
		if len(open) > 0 {
			return fmt.Errorf("%v are open", open)
		}
		return nil
	})
}
