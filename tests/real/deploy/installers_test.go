// The chart under Argo CD, cert-manager's injector and `helm rollback`.

package deploy

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/manual"
	"weir.dev/tests/real/internal/pods"
)

// Argo CD prunes an object that the next render lacks, whatever its resource policy for Helm.
func TestArgoCDPrunesNothingThatHelmKeeps(t *testing.T) {
	t.Parallel()
	var kept []string
	for _, object := range render(t, namespace, withForwarder, everything, sharded, "--set=namespace.create=true").objects {
		annotations := object.GetAnnotations()
		if annotations["helm.sh/resource-policy"] != "keep" {
			continue
		}
		kept = append(kept, object.GetNamespace()+"/"+object.GetName())
		if annotations["argocd.argoproj.io/sync-options"] != "Prune=false" {
			t.Errorf("Argo CD would prune the %T %s", object, object.GetName())
		}
	}
	slices.Sort(kept)
	const wanted = "/weir kube-system/weir-forwarder kube-system/weir-forwarder kube-system/weir-forwarder-kubeconfig weir/weir weir/weir-preferred"
	if got := strings.Join(kept, " "); got != wanted {
		t.Errorf("Helm keeps %s", got)
	}
}

func TestACABundleReachesWebhooksThatCertManagerOwns(t *testing.T) {
	t.Parallel()
	must(started())(t).defineCustomResources(t)
	r := newRelease(t, "injected", chartDir, certManager)
	const path = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/weir-injected"
	present := r.provideSecret(t, "weir-serving-tls")
	var injected []string
	for _, name := range []string{"pod", "preferred", "required"} {
		injected = append(injected, fmt.Sprintf(`{"name": "%s.route.weir.dev", "clientConfig": {"caBundle": %q}}`, name, base64.StdEncoding.EncodeToString(present)))
	}
	r.patch(t, path+"?fieldManager=cainjector", "application/strategic-merge-patch+json", `{"webhooks": [`+strings.Join(injected, ",")+`]}`)

	bundle := slices.Concat(present, r.B.Direct().CA)
	// The second upgrade finds the annotation of the first.
	for range 2 {
		r.install(t, r.namespace, reuse, "--set-literal=kubeconfig.caBundle="+string(bundle))
	}
	var webhooks admissionv1.MutatingWebhookConfiguration
	pods.Get(t, r.Cluster, path, &webhooks)
	_, name, _ := strings.Cut(webhooks.Annotations["cert-manager.io/inject-ca-from-secret"], r.namespace+"/")
	if name == "" || webhooks.Annotations["cert-manager.io/inject-ca-from"] != "" || !bytes.Equal(webhooks.Webhooks[0].ClientConfig.CABundle, present) {
		t.Fatalf("the webhooks are %v", webhooks)
	}
	var source corev1.Secret
	pods.Get(t, r.Cluster, r.path("secrets/"+name), &source)
	if source.Annotations["cert-manager.io/allow-direct-injection"] != "true" || !bytes.Equal(source.Data["ca.crt"], bundle) {
		t.Errorf("the injector gets %v", source)
	}
}

// Before 4.2, Helm aborts a rollback at an object that exists but is not in the current revision.
func TestTheReadmesRollbackKeepsTheFallback(t *testing.T) {
	t.Parallel()
	r := newRelease(t, "rolled-back", chartDir, routingOff)
	r.install(t, r.namespace, "--set=routing.enabled=true")
	address := r.service(t, "weir-preferred").ClusterIP
	r.mustRun(t, "", "helm", "rollback", "weir", "1", "--namespace", r.namespace)

	blocks := must(manual.Blocks(chartDir + "/README.md"))(t)
	script := blocks[slices.IndexFunc(blocks, func(b manual.Block) bool { return strings.Contains(b.Script, "helm rollback") })].Script
	r.mustRun(t, "", "bash", "-euc", "REVISION=2\n"+strings.ReplaceAll(script, "--namespace weir", "--namespace "+r.namespace))
	for revision, isThere := range map[string]bool{"3": false, "4": true} {
		manifest := r.mustRun(t, "", "helm", "get", "manifest", "weir", "--namespace", r.namespace, "--revision", revision)
		if strings.Contains(manifest, "name: weir-preferred\n") != isThere {
			t.Errorf("revision %s has the Service: %v", revision, !isThere)
		}
	}
	if now := r.service(t, "weir-preferred").ClusterIP; now != address || r.service(t, "weir-webhook").ClusterIP == "" {
		t.Errorf("the Service has moved from %s to %s, or routing is off", address, now)
	}
}

func TestTheNotesWarnOfThePlaceholderImage(t *testing.T) {
	t.Parallel()
	r := release{must(started())(t), "noted"}
	for repository, isPlaceholder := range map[string]bool{"weir": true, "weir.test/weir": false} {
		if out := r.try(t, "", "--set=image.repository="+repository); strings.Contains(out, "NOTES:\nWARNING: image.repository") != isPlaceholder {
			t.Errorf("with %s, the notes are:\n%s", repository, out[strings.Index(out, "NOTES:"):])
		}
	}
}
