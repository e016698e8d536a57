// Running an installation's pods, and reading through them.

package deploy

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/pods"
	"weir.dev/tests/real/internal/wait"
)

// processes are the running pods of an installation: every replica of every shard, and one that serves clients.
type processes struct {
	shards []*pods.Pod
	server *pods.Pod
	nodes  []string // the shards as --node flags
	since  time.Time
}

// start runs the pods of installed manifests, and waits until they are ready.
func (p *plane) start(t *testing.T, m manifests) processes {
	t.Helper()
	return p.startAt(t, m, pods.RandomIPv4)
}

// startAt is like start, and gives each pod the address that ip returns.
func (p *plane) startAt(t *testing.T, m manifests, ip func() string) processes {
	t.Helper()
	started := processes{since: time.Now()}
	for _, w := range m.workloads(t) {
		if !w.isShard() {
			started.server = p.newPodAt(t, w, w.Name, ip())
			continue
		}
		for replica := range w.replicas {
			pod := p.newPodAt(t, w, fmt.Sprint(w.Name, "-", replica), ip())
			started.shards = append(started.shards, pod)
			started.nodes = append(started.nodes, fmt.Sprintf("--node=%s=%s", flag(pod.Args, "shard"), pod.Address("peer")))
		}
	}
	for _, pod := range started.all() {
		pod.Args = withNodes(pod.Args, started.nodes)
		pod.Start(t)
	}
	for _, pod := range started.all() {
		pod.AwaitReady(t)
		if err := pod.Probe(pod.Container.LivenessProbe); err != nil {
			t.Errorf("%s: liveness: %v", pod.Name, err)
		}
	}
	return started
}

// newPod prepares a pod of weir that does not try the address in apiserverSlice. The package guides keeps that flag.
func (p *plane) newPod(t *testing.T, w workload, name string) *pods.Pod {
	t.Helper()
	return p.newPodAt(t, w, name, pods.RandomIPv4())
}

func (p *plane) newPodAt(t *testing.T, w workload, name, ip string) *pods.Pod {
	t.Helper()
	pod := pods.NewAt(t, p.Cluster, w.Namespace, name, w.template, ip)
	pod.Args = slices.DeleteFunc(pod.Args, func(argument string) bool { return argument == "--discover-apiservers" })
	return pod
}

func (s processes) all() []*pods.Pod { return append(slices.Clone(s.shards), s.server) }

// withNodes replaces the shards' DNS name, and their number, by a list of nodes.
func withNodes(args, nodes []string) []string {
	isLookup := func(argument string) bool {
		return strings.HasPrefix(argument, "--nodes-dns=") || strings.HasPrefix(argument, "--shards=")
	}
	return append(slices.DeleteFunc(slices.Clone(args), isLookup), nodes...)
}

// forward returns an endpoint on 127.0.0.1 that leads to the pod's port for clients, as kubectl port-forward does.
func forward(t *testing.T, pod *pods.Pod, ca []byte) client.Endpoint {
	t.Helper()
	relay := must(cluster.NewRelay())(t)
	t.Cleanup(relay.Close)
	relay.SetTarget(pod.Address("https"))
	return client.Endpoint{Name: pod.Name, URL: "https://" + relay.Addr(), CA: ca, AccessLog: pod.Process.AccessLog()}
}

func adminAt(t *testing.T, endpoint client.Endpoint) *client.Client {
	admin := client.New(endpoint, cluster.AdminToken, "weir-deploy/client")
	t.Cleanup(admin.Close)
	return admin
}

// mirrored maps resources to collections that no test changes: one of the core group, one of a built-in group, and
// one of a group whose name could belong to a CRD.
var mirrored = map[string]string{
	"configmaps":                     "/api/v1/namespaces/lock/configmaps?labelSelector=app",
	"deployments.apps":               "/apis/apps/v1/namespaces/lock/deployments",
	"servicecidrs.networking.k8s.io": "/apis/networking.k8s.io/v1/servicecidrs",
}

func mirroredNames() string { return strings.Join(slices.Sorted(maps.Keys(mirrored)), ",") }

// awaitMirrored lists through weir until mirrors answer, and compares the lists with the apiserver's. This shows that
// weir's roles and certificates work.
func (p *plane) awaitMirrored(t *testing.T, weir *client.Client) {
	t.Helper()
	upstream := adminAt(t, p.B.Direct())
	for _, path := range mirrored {
		var response client.Response
		wait.Eventually(t, "a mirror serves "+path, patience, func() error {
			if response = weir.Must(t, client.Request{Path: path}); response.Status != http.StatusOK || !client.FromMirror(response.Header) {
				return fmt.Errorf("%d by %q: %s", response.Status, response.Header.Get(client.AnsweredByHeader), client.Excerpt(response.Body))
			}
			return nil
		})
		if got, wanted := keys(t, response), keys(t, upstream.Get(t, path)); !slices.Equal(got, wanted) || len(wanted) == 0 {
			t.Errorf("%s: %v, not %v", path, got, wanted)
		}
	}
}

func keys(t *testing.T, response client.Response) []string {
	t.Helper()
	var list struct{ Items []client.Object }
	if err := json.Unmarshal(response.Body, &list); err != nil {
		t.Fatalf("%v\n%s", err, client.Excerpt(response.Body))
	}
	var keys []string
	for _, object := range list.Items {
		keys = append(keys, object.Key())
	}
	return keys
}

// assertSecretsPassed asserts that Secrets are passed through, even after a watch, which would start a mirror.
func assertSecretsPassed(t *testing.T, weir *client.Client) {
	t.Helper()
	const path = "/api/v1/namespaces/lock/secrets"
	watch := weir.MustWatch(t, path+"?watch=1")
	watch.Close()
	for _, header := range []http.Header{watch.Header, weir.Get(t, path).Header} {
		if by := header.Get(client.AnsweredByHeader); !strings.HasPrefix(by, "passed; ") {
			t.Errorf("Secrets were answered by %q", by)
		}
	}
}

// assertRolesSuffice asserts that the pods used their own accounts and were never denied, since weir tolerates
// many denials. isOptional selects requests that may be denied.
func (p *plane) assertRolesSuffice(t *testing.T, s processes, isOptional func(audit.Entry) bool) {
	t.Helper()
	reads := []string{"get namespaces", "get apiservices", "get customresourcedefinitions", "watch configmaps", "watch servicecidrs"}
	serves := []string{"list rolebindings", "watch clusterroles"}
	if flag(s.server.Args, "mirror") != "" {
		// A proxy looks up only the resources in --mirror. The shards describe all others to it.
		serves = append(serves, "get apiservices", "get customresourcedefinitions")
	}
	expected := map[*pods.Pod][]string{s.server: serves}
	reader := s.all()[0]
	expected[reader] = append(expected[reader], reads...)
	log := audit.NewLog(p.B)
	for pod, permissions := range expected {
		user := userName(pod.Namespace, pod.Template.Spec.ServiceAccountName)
		wait.Eventually(t, user+" uses its permissions", patience, func() error {
			used := map[string]bool{}
			for _, entry := range must(log.Select(audit.Filter{User: user, Since: s.since}))(t) {
				if code := entry.ResponseStatus.Code; code == http.StatusForbidden && !isOptional(entry) {
					t.Fatalf("the apiserver denied %s to %s", entry.URI, user)
				}
				used[entry.Verb+" "+entry.ObjectRef.Resource] = true
			}
			if slices.ContainsFunc(permissions, func(permission string) bool { return !used[permission] }) {
				return fmt.Errorf("of %q it used %q", permissions, slices.Sorted(maps.Keys(used)))
			}
			return nil
		})
	}
}
