// What an upgrade keeps of another topology or shard count, given the pods that run. The package nodes runs them.

package deploy

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/cluster"
)

// setPods replaces the release's pods by ready ones, written as serve-REPLICA, proxy-REPLICA/COUNT or shard-INDEX-REPLICA/COUNT.
func (r release) setPods(t *testing.T, names string) {
	t.Helper()
	r.write(t, http.MethodDelete, r.path("pods"), struct{}{})
	for word := range strings.FieldsSeq(names) {
		name, count, _ := strings.Cut(word, "/")
		parts := strings.Split(name, "-")
		pod := examplePod(t)
		pod.Name, pod.Spec.Containers[0].Args = "weir-"+name, []string{"--shards=" + count}
		pod.Labels = map[string]string{"app.kubernetes.io/name": "weir", "app.kubernetes.io/component": parts[0]}
		if parts[0] == "shard" {
			pod.Labels["weir.dev/shard"] = parts[1]
		}
		r.write(t, http.MethodPost, r.path("pods"), pod)
		r.patch(t, r.path("pods/"+pod.Name+"/status"), "application/merge-patch+json", `{"status": {"conditions": [{"type": "Ready", "status": "True"}]}}`)
	}
}

// layout names the component that has the clients, the Deployments, and each shard with the number of its kept replicas.
func layout(t *testing.T, m manifests) string {
	t.Helper()
	text := named[corev1.Service](t, m, "weir-preferred").Spec.Selector["app.kubernetes.io/component"] + ":"
	for _, deployment := range all[appsv1.Deployment](m) {
		text += " " + deployment.Name
	}
	for _, set := range all[appsv1.StatefulSet](m) {
		text += fmt.Sprintf(" %s+%d", flag(set.Spec.Template.Spec.Containers[0].Args, "shard"), *set.Spec.UpdateStrategy.RollingUpdate.Partition)
	}
	return text
}

func TestOldPodsStayUntilTheirSuccessorsServe(t *testing.T) {
	t.Parallel()
	r := newRelease(t, "grown", cluster.ReleasedChart)
	const halfway = " shard-0-0/1 shard-0-1/2 shard-1-0/2"
	for _, c := range []struct{ name, pods, set, want string }{
		{"a proxy is missing", "serve-0 proxy-0/1", "shard.count=1", "serve: weir-proxy weir 0/1+0"},
		{"all proxies are ready", "serve-0 proxy-0/1 proxy-1/1", "shard.count=1", "proxy: weir-proxy 0/1+0"},
		{"the count changes too", "serve-0 proxy-0/1 proxy-1/1 shard-0-0/1", "shard.count=2", "serve: weir-proxy weir 0/2+1 1/2+0"},
		{"an old proxy runs", "proxy-0/1 proxy-1/2" + halfway, "shard.count=2", "proxy: weir-proxy 0/2+1 1/2+0"},
		{"a new shard is missing", "proxy-0/2 shard-0-0/1 shard-0-1/2", "shard.count=2", "proxy: weir-proxy 0/2+1 1/2+0"},
		{"a stuck change is undone", "proxy-0/1" + halfway, "shard.count=1", "proxy: weir-proxy 0/1+0"},
		{"all has rolled out", "proxy-0/2" + halfway, "shard.count=2", "proxy: weir-proxy 0/2+0 1/2+0"},
	} {
		r.setPods(t, c.pods)
		_, text, _ := strings.Cut(r.try(t, "", sharded, "--set", c.set), "MANIFEST:\n")
		text, _, _ = strings.Cut(text, "NOTES:\n")
		if got := layout(t, parse(t, text)); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
	r.try(t, "First upgrade with --set shard.count=2", sharded, "--set=shard.count=3")
}

func TestValuesKeepOldPodsWithoutACluster(t *testing.T) {
	for set, want := range map[string]string{
		"transition.keepTopology=true":                 "proxy: weir weir-proxy 0/1+0",
		"topology=sharded,transition.keepShardCount=2": "proxy: weir-proxy 0/1+1 1/2+1",
	} {
		if got := layout(t, render(t, namespace, "--set=shard.count=1,"+set)); got != want {
			t.Errorf("%s: got %q, want %q", set, got, want)
		}
	}
}
