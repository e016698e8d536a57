// Tests what `weir doctor` says about the nodes that have the chart's forwarder.

package names

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

func TestDoctorNamesNodesThatDoNotReadFromWeir(t *testing.T) {
	r := newRelease(t, "forwarded")
	server := startWeir(t, false, cluster.AdminToken, "nodes")
	r.addWeir(t, "serve", adminAddress(t, server.reader))
	const (
		labels = `"app.kubernetes.io/name": "weir", "app.kubernetes.io/component": "forwarder"`
		name   = "weir-forwarder"
		spec   = `"containers": [{"name": "haproxy", "image": "haproxy"}]`
		pods   = "/api/v1/namespaces/kube-system/pods"
	)
	createUntilEnd(t, "/apis/apps/v1/namespaces/kube-system/daemonsets", name, labels,
		`"spec": {"selector": {"matchLabels": {%[1]s}}, "template": {"metadata": {"labels": {%[1]s}}, "spec": {%s}}}`, labels, spec)
	config := kubeconfig(t, cluster.AdminToken)
	const description = "all nodes read from weir"
	doctor(t, config).expect(t, "warning", description, "lacks a valid annotation weir.dev/namespace")

	annotation := []byte(`{"metadata": {"annotations": {"weir.dev/namespace": "forwarded"}}}`)
	if _, err := admin.Write(t.Context(), http.MethodPatch, "/apis/apps/v1/namespaces/kube-system/daemonsets/"+name, annotation); err != nil {
		t.Fatal(err)
	}
	for _, node := range []string{"one", "two"} {
		post(t, pods, json.RawMessage(fmt.Sprintf(`{"metadata": {"name": %[1]q, "labels": {%[2]s},
			"ownerReferences": [{"apiVersion": "apps/v1", "kind": "DaemonSet", "name": %[3]q, "uid": "1"}]},
			"spec": {"nodeName": %[1]q, %[4]s}}`, node, labels, name, spec)))
		t.Cleanup(func() {
			if _, err := admin.Write(context.Background(), http.MethodDelete, pods+"/"+node, []byte(`{"gracePeriodSeconds": 0}`)); err != nil {
				t.Error(err)
			}
		})
	}
	watchOwnNode := func(agent, node string) {
		program := client.New(server.Endpoint, cluster.AdminToken, agent)
		t.Cleanup(program.Close)
		program.MustWatch(t, "/api/v1/nodes?watch=1&fieldSelector=metadata.name%3D"+node)
	}

	watchOwnNode("kube-proxy/v1", "one")
	watchOwnNode("routed-pod/v1", "two")
	doctor(t, config).expect(t, "warning", description, "kube-proxy is direct on two; the forwarder is not ready on two")
	watchOwnNode("kubelet/v1", "two")
	watchOwnNode("kube-proxy/v1", "two")
	problems := doctor(t, config, "--only-problems")
	problems.expect(t, "warning", description, "kubelet is direct on one")
	if slices.ContainsFunc(problems, func(c check) bool { return c.Result == "success" }) {
		t.Errorf("not only problems: %+v", problems)
	}
	createUntilEnd(t, pods, "kube-apiserver-one", `"component": "kube-apiserver"`, `"spec": {"nodeName": "one", %s}`, spec)
	doctor(t, config).expect(t, "success", description, "2 of 2 (kube-proxy on 2, kubelet on 1)")
	server.reader.Kill()
	doctor(t, config).expect(t, "warning", description, "connection refused")
	if _, err := admin.Write(t.Context(), http.MethodPatch, r.path("pods/weir-serve/status"), []byte(`{"status": {"conditions": []}}`)); err != nil {
		t.Fatal(err)
	}
	doctor(t, config).expect(t, "warning", description, "weir is down")
}
