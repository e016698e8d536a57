// Routing by label, through the real apiserver, with a release's own webhook configuration, roles and policies.

package deploy

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"sigs.k8s.io/yaml"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/manual"
	"weir.dev/tests/real/internal/pods"
	"weir.dev/tests/real/internal/roles"
	"weir.dev/tests/real/internal/wait"
)

const (
	routeLabel    = "weir.dev/route"
	fallbackSlice = "weir-preferred-apiserver"
)

// labeled is a namespace for each value of the label, and "none" for one without it. Each is named RELEASE-VALUE.
var labeled = []string{"preferred", "required", "off", "none"}

// prepareRouting publishes the cluster's CA as kube-controller-manager would, creates the labeled namespaces, whose
// accounts may list config maps, and waits for the roles that routing needs.
func (p *plane) prepareRouting(t *testing.T, m manifests) {
	t.Helper()
	server, admin := m.server(t), adminAt(t, p.B.Direct())
	create := func(path, format string, args ...any) {
		t.Helper()
		must(admin.Write(t.Context(), http.MethodPost, path, must(yaml.YAMLToJSON(fmt.Appendf(nil, format, args...)))(t)))(t)
	}
	create("/api/v1/namespaces/"+server.Namespace+"/configmaps", "{metadata: {name: kube-root-ca.crt}, data: {ca.crt: %q}}", p.B.Direct().CA)
	for _, value := range labeled {
		name, labels := server.Namespace+"-"+value, fmt.Sprintf("{%s: %q}", routeLabel, value)
		if value == "none" {
			labels = "{}"
		}
		create("/api/v1/namespaces", "{metadata: {name: %s, labels: %s}}", name, labels)
		create("/api/v1/namespaces/"+name+"/serviceaccounts", "{metadata: {name: default}}")
		rbac := "/apis/rbac.authorization.k8s.io/v1/namespaces/" + name
		create(rbac+"/roles", `{metadata: {name: app}, rules: [{apiGroups: [""], resources: [configmaps], verbs: [list]}]}`)
		create(rbac+"/rolebindings", "{metadata: {name: app}, roleRef: {kind: Role, name: app}, subjects: [{kind: ServiceAccount, name: default}]}")
	}
	user := userName(server.Namespace, server.Spec.Template.Spec.ServiceAccountName)
	p.awaitAllowed(t, user, server.Namespace, roles.Permission{Verb: "create", Group: "discovery.k8s.io", Resource: "endpointslices", Name: fallbackSlice})
	p.awaitAllowed(t, user, "default", roles.Permission{Verb: "get", Resource: "services", Name: "kubernetes"})
}

// router is a running release whose webhook the apiserver reaches.
type router struct {
	*plane
	server *pods.Pod
	admin  *client.Client
}

// connectWebhook replaces the webhooks' Service by a URL on loopback. It limits them to the release's labeled namespaces,
// since the other releases on this control plane read the same label.
func (p *plane) connectWebhook(t *testing.T, m manifests, server *pods.Pod) router {
	t.Helper()
	relay := must(cluster.NewRelay())(t)
	t.Cleanup(relay.Close)
	relay.SetTarget(server.Address("webhook"))
	r := router{p, server, adminAt(t, p.B.Direct())}
	path := "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/" + all[admissionv1.MutatingWebhookConfiguration](m)[0].Name
	var configuration admissionv1.MutatingWebhookConfiguration
	pods.Get(t, p.Cluster, path, &configuration)
	for i := range configuration.Webhooks {
		webhook := &configuration.Webhooks[i]
		webhook.ClientConfig.URL = new("https://" + relay.Addr() + *webhook.ClientConfig.Service.Path)
		webhook.ClientConfig.Service = nil
		webhook.TimeoutSeconds = new(int32(30)) // for a busy machine
		webhook.MatchConditions = append(webhook.MatchConditions, admissionv1.MatchCondition{
			Name: "own", Expression: fmt.Sprintf("request.namespace.startsWith(%q)", server.Namespace+"-"),
		})
	}
	must(r.admin.Write(t.Context(), http.MethodPut, path, must(json.Marshal(configuration))(t)))(t)
	wait.Eventually(t, "the webhook routes a pod", patience, func() error {
		if pod, warnings := r.admit(t, "preferred", examplePod(t), "?dryRun=All"); pod.Annotations["weir.dev/routed"] == "" {
			return fmt.Errorf("annotations %v, warnings %q\n%s", pod.Annotations, warnings, server.Process.Tail())
		}
		return nil
	})
	return r
}

// examplePod has the volume that ServiceAccount admission would add, which is off on this control plane.
func examplePod(t *testing.T) (pod corev1.Pod) {
	t.Helper()
	if err := yaml.UnmarshalStrict([]byte(`
metadata: {generateName: app-}
spec:
  serviceAccountName: default
  containers:
    - name: app
      image: weir.test/kubectl
      volumeMounts: [{name: kube-api-access-abcde, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}]
  volumes:
    - name: kube-api-access-abcde
      projected:
        sources:
          - serviceAccountToken: {path: token, expirationSeconds: 3607}
          - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
          - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
`), &pod); err != nil {
		t.Fatal(err)
	}
	return pod
}

// admit creates a pod in the namespace that has the label's value, and returns it with the apiserver's warnings.
func (r router) admit(t *testing.T, value string, pod corev1.Pod, query string) (admitted corev1.Pod, warnings []string) {
	t.Helper()
	path := "/api/v1/namespaces/" + r.server.Namespace + "-" + value + "/pods" + query
	response := must(r.admin.Write(t.Context(), http.MethodPost, path, must(json.Marshal(pod))(t)))(t)
	if err := json.Unmarshal(response.Body, &admitted); err != nil {
		t.Fatal(err)
	}
	return admitted, response.Header.Values("Warning")
}

func (r router) service(t *testing.T, namespace, name string) (service corev1.Service) {
	t.Helper()
	pods.Get(t, r.Cluster, "/api/v1/namespaces/"+namespace+"/services/"+name, &service)
	return service
}

// assertRoutedPodReads runs kubectl as an admitted pod. A mirror must answer it, and it must trust the apiserver too.
func (r router) assertRoutedPodReads(t *testing.T, value string) {
	t.Helper()
	pod := examplePod(t)
	path := "/api/v1/namespaces/" + r.server.Namespace + "-" + value + "/configmaps?resourceVersion=0"
	pod.Spec.Containers[0].Command = []string{"kubectl", "get", "--raw", path, "-v=8", "--request-timeout=" + patience.String()}
	pod, _ = r.admit(t, value, pod, "")
	r.awaitAllowed(t, userName(pod.Namespace, "default"), pod.Namespace, roles.Permission{Verb: "list", Resource: "configmaps"})
	var running *pods.Pod
	out := must(r.server.Process.AccessLog().RepeatCommand(func() string {
		running = pods.New(t, r.Cluster, pod.Namespace, pod.Name, corev1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec})
		running.Env = append(running.Env, "HTTPS_PROXY="+pods.ServiceProxy(t, r.Cluster, r.server, pod.Spec.HostAliases...))
		running.Start(t)
		<-running.Process.Done()
		return string(must(os.ReadFile(running.Process.Log))(t))
	}))(t)
	if !strings.Contains(out, "https://"+apiserverName) || !strings.Contains(out, client.AnsweredByHeader+": mirror") {
		t.Errorf("no mirror served the %s pod:\n%s", value, out)
	}

	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(must(os.ReadFile(running.Path(pod.Spec.Containers[0].VolumeMounts[0].MountPath + "/ca.crt")))(t))
	must(tls.Dial("tcp", r.B.Address(), &tls.Config{RootCAs: trusted, ServerName: apiserverName}))(t).Close()
}

// assertLabelsSelect tries each label of a pod in each namespace, and a pod that routing would break.
func (r router) assertLabelsSelect(t *testing.T) {
	t.Helper()
	addresses := map[string][]string{
		"required":  {r.service(t, r.server.Namespace, "weir").Spec.ClusterIP},
		"preferred": {r.service(t, r.server.Namespace, "weir-preferred").Spec.ClusterIP, r.service(t, "default", "kubernetes").Spec.ClusterIP},
	}
	for _, ofNamespace := range labeled {
		for _, ofPod := range labeled {
			pod, mode := examplePod(t), ofNamespace
			if ofPod != "none" {
				pod.Labels, mode = map[string]string{routeLabel: ofPod}, ofPod
			}
			pod, warnings := r.admit(t, ofNamespace, pod, "?dryRun=All")
			var aliased []string
			for _, alias := range pod.Spec.HostAliases {
				aliased = append(aliased, alias.IP)
			}
			isChanged := len(pod.Annotations)+len(pod.Spec.Containers[0].Env) > 0
			if !slices.Equal(aliased, addresses[mode]) || isChanged != (addresses[mode] != nil) || len(warnings) > 0 {
				t.Errorf("namespace %s, pod %s: the aliases %v, not %v; warnings %q; %v", ofNamespace, ofPod, aliased, addresses[mode], warnings, pod)
			}
		}
	}

	pod := examplePod(t)
	pod.Spec.HostNetwork = true
	pod, warnings := r.admit(t, "preferred", pod, "?dryRun=All")
	if pod.Annotations["weir.dev/not-routed"] == "" || len(warnings) != 1 || len(pod.Spec.HostAliases) > 0 {
		t.Errorf("a pod with hostNetwork got the warnings %q and became %v", warnings, pod)
	}
}

// assertTheGuideShowsTheChange routes the guide's first pod, and compares the result with its second.
func (r router) assertTheGuideShowsTheChange(t *testing.T) {
	t.Helper()
	page := strings.NewReplacer(
		"10.96.41.7", r.service(t, r.server.Namespace, "weir-preferred").Spec.ClusterIP,
		"10.96.0.1", r.service(t, "default", "kubernetes").Spec.ClusterIP,
	).Replace(must(manual.Read("docs/reference/routed-pods.md"))(t))
	blocks := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(page, -1)
	if len(blocks) != 2 {
		t.Fatalf("the guide has %d blocks of YAML, want a pod before and after routing", len(blocks))
	}
	admit := func(value, text string) (pod corev1.Pod) {
		if err := yaml.UnmarshalStrict([]byte(text), &pod); err != nil {
			t.Fatal(err)
		}
		pod, _ = r.admit(t, value, pod, "?dryRun=All")
		return pod
	}
	routed := admit("preferred", blocks[0][1])
	// Without the label, the pod only gets the apiserver's defaults.
	shown := admit("none", strings.Replace(blocks[1][1], "CERTIFICATES", fmt.Sprintf("%q", routed.Annotations["weir.dev/ca-bundle"]), 1))
	if !reflect.DeepEqual(routed.Spec, shown.Spec) || !reflect.DeepEqual(routed.Annotations, shown.Annotations) {
		t.Errorf("the guide shows\n%s\nbut the pod becomes\n%s", must(yaml.Marshal(shown))(t), must(yaml.Marshal(routed))(t))
	}
}

func (r router) slices() string {
	return "/apis/discovery.k8s.io/v1/namespaces/" + r.server.Namespace + "/endpointslices"
}

func (r router) assertFallbackWritten(t *testing.T) {
	t.Helper()
	var slice discoveryv1.EndpointSlice
	wait.Eventually(t, "weir writes the fallback", patience, func() error {
		response := r.admin.Must(t, client.Request{Path: r.slices() + "/" + fallbackSlice})
		if response.Status != http.StatusOK {
			return fmt.Errorf("%s\n%s", response.Body, r.server.Process.Tail())
		}
		return json.Unmarshal(response.Body, &slice)
	})
	service := r.service(t, r.server.Namespace, "weir-preferred")
	endpoints := string(must(json.Marshal(slice.Endpoints))(t))
	if endpoints != `[{"addresses":["192.0.2.1"],"conditions":{"ready":false,"serving":true,"terminating":true}}]` ||
		slice.Labels[discoveryv1.LabelServiceName] != service.Name || slice.OwnerReferences[0].UID != service.UID ||
		*slice.Ports[0].Name != service.Spec.Ports[0].Name || *slice.Ports[0].Port != 6443 {
		t.Errorf("the fallback is %v", slice)
	}
}

// awaitResponse repeats a dry run until it gets the status and the text, since policies take effect through an informer.
func awaitResponse(t *testing.T, caller *client.Client, method, path, body string, status int, text string) {
	t.Helper()
	contentType := map[string]string{http.MethodPatch: "application/merge-patch+json", http.MethodPost: "application/json"}[method]
	request := client.Request{Method: method, Path: path + "?dryRun=All", Header: http.Header{"Content-Type": {contentType}}, Body: []byte(body)}
	wait.Eventually(t, path+" "+body, patience, func() error {
		if response := caller.Must(t, request); response.Status != status || !strings.Contains(string(response.Body), text) {
			return fmt.Errorf("%d %s", response.Status, response.Body)
		}
		return nil
	})
}

// assertFallbackPinned writes with weir's own token.
func (r router) assertFallbackPinned(t *testing.T) {
	t.Helper()
	token := must(os.ReadFile(r.server.Path("/var/run/secrets/kubernetes.io/serviceaccount/token")))(t)
	weir := r.Upstream(string(token), "weir-deploy/fallback")
	defer weir.Close()
	path := r.slices() + "/" + fallbackSlice
	endpoint := func(conditions string) string {
		return `{"endpoints":[{"addresses":["192.0.2.2"],"conditions":{` + conditions + `}}]}`
	}
	for patch, message := range map[string]string{
		`{"metadata":{"labels":{"kubernetes.io/service-name":"weir"}}}`:              "must belong to the Service",
		`{"metadata":{"labels":{"endpointslice.kubernetes.io/managed-by":"other"}}}`: "must belong to the Service",
		`{"metadata":{"labels":{"service.kubernetes.io/headless":""}}}`:              "must belong to the Service",
		`{"metadata":{"labels":null}}`:                                               "must belong to the Service",
		endpoint(`"ready":true,"serving":true,"terminating":true`):                   "and not ready",
		endpoint(`"serving":true,"terminating":true`):                                "and not ready",
		endpoint(`"ready":false,"serving":true`):                                     "and not ready",
	} {
		awaitResponse(t, weir, http.MethodPatch, path, patch, http.StatusForbidden, message)
	}
	for _, patch := range []string{endpoint(`"ready":false,"serving":true,"terminating":true`), `{"endpoints":null}`} {
		awaitResponse(t, weir, http.MethodPatch, path, patch, http.StatusOK, fallbackSlice)
	}
	awaitResponse(t, weir, http.MethodPost, r.slices(), `{"metadata":{"name":"other"},"addressType":"IPv4"}`, http.StatusForbidden, "cannot create")

	// weir may have created the slice before the policy took effect.
	must(r.admin.Write(t.Context(), http.MethodDelete, path, nil))(t)
	r.assertFallbackWritten(t)
}

func (r router) assertBundleKept(t *testing.T) {
	t.Helper()
	routed, _ := r.admit(t, "preferred", examplePod(t), "")
	path := "/api/v1/namespaces/" + routed.Namespace + "/pods/" + routed.Name
	for _, target := range []string{path, path + "/status"} {
		for _, annotations := range []string{`null`, `{"weir.dev/ca-bundle":null}`, `{"weir.dev/ca-bundle":""}`} {
			patch := `{"metadata":{"annotations":` + annotations + `}}`
			awaitResponse(t, r.admin, http.MethodPatch, target, patch, http.StatusForbidden, "is this pod's ca.crt")
		}
		awaitResponse(t, r.admin, http.MethodPatch, target, `{"metadata":{"annotations":{"other":"a"}}}`, http.StatusOK, `"other"`)
	}
	binding := func(annotation string) string {
		return fmt.Sprintf(`{"metadata":{"name":%q,"annotations":{%q:"a"}},"target":{"kind":"Node","name":"node"}}`, routed.Name, annotation)
	}
	for _, target := range []string{path + "/binding", "/api/v1/namespaces/" + routed.Namespace + "/bindings"} {
		awaitResponse(t, r.admin, http.MethodPost, target, binding("weir.dev/ca-bundle"), http.StatusForbidden, "is this pod's ca.crt")
	}
	awaitResponse(t, r.admin, http.MethodPost, path+"/binding", binding("other"), http.StatusCreated, "Success")
}

// assertPodsStartWithoutWeir kills weir.
func (r router) assertPodsStartWithoutWeir(t *testing.T) {
	t.Helper()
	r.server.Process.Kill()
	withLabel := examplePod(t)
	withLabel.Labels = map[string]string{routeLabel: "required"}
	for value, pod := range map[string]corev1.Pod{"preferred": examplePod(t), "required": examplePod(t), "none": withLabel} {
		if pod, _ = r.admit(t, value, pod, ""); len(pod.Annotations)+len(pod.Spec.HostAliases) > 0 {
			t.Errorf("without weir, a pod became %v", pod)
		}
	}
	r.assertFallbackWritten(t)
}
