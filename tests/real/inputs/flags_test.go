// Flag values in the forms of Kubernetes' components.

package inputs

import "testing"

func TestFlagValuesOfKubernetesComponents(t *testing.T) {
	t.Parallel()
	h := newHome(t)
	h.write(defaultPath, kubeconfig(direct(), withToken))
	w := h.serve(":0", "--kubeconfig=", "--context=", "--admin", "localhost:0", "--memory-limit", "1.5Gi", "--idle", "168h",
		"--recheck-limit", "2562047h", "--audit", "namespaces", "--audit-log-path", "-", "--audit-log-maxsize", "0")
	w.assertMirrors()
	w.await(w.output, `(?m)^\{.*"audit.k8s.io/v1".*"resource":"namespaces".*\}$`)
}
