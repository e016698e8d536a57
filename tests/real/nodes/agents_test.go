// Workloads that know nothing of weir, and what their logs show.

package nodes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"weir.dev/tests/real/internal/client"
)

const (
	routeLabel          = "weir.dev/route"
	routedAnnotation    = "weir.dev/routed"
	notRoutedAnnotation = "weir.dev/not-routed"

	// The reads that clients/go prints, without their resource.
	listFromMirror      = "list 200 mirror"
	resumeFromMirror    = "resume 200 mirror"
	listAfterSlowLoad   = "list 200 passed; mirror is loading"
	listAfterSlowReview = "list 200 passed; no permit"
	listFromAPIServer   = "list 200 apiserver"
	resumeAtAPIServer   = "resume 200 apiserver"
)

var (
	agentResources = []string{"configmaps", "namespaces", "pods", "serviceaccounts"}
	readLine       = regexp.MustCompile(`(?m)^read (\S+) (.*)\n`)
	serial         atomic.Int32
)

// workload describes a Deployment of clients in a namespace of its own.
type workload struct {
	name           string
	namespaceLabel string
	podLabel       string
	replicas       int32 // 0 means 1
	// edit changes the pods, which run clients/go.
	edit func(*corev1.PodSpec)
	// filter is a command that turns the manifest in the file $manifest into the one to create.
	filter string
}

// agents are the running pods of a workload.
type agents struct {
	namespace string
	replicas  int
	// restarts is how often the test has killed each container.
	restarts int32
	// forgotten is the length of each pod's log at the last call of forget.
	forgotten map[string]int
}

// start creates the workload, until the test ends.
func (w workload) start(t *testing.T) *agents {
	t.Helper()
	a := &agents{namespace: fmt.Sprintf("weir-%s-%d-%d", w.name, os.Getpid(), serial.Add(1)), replicas: int(max(w.replicas, 1))}
	a.createNamespace(t, w.namespaceLabel)
	deployment := w.deployment(a.namespace)
	if w.filter != "" {
		text, err := yaml.Marshal(deployment)
		check(t, err)
		manifest := filepath.Join(t.TempDir(), "agent.yaml")
		check(t, os.WriteFile(manifest, text, 0o600))
		sh(t, fmt.Sprintf("manifest=%q; %s | kubectl create --filename -", manifest, w.filter))
		return a
	}
	_, err := admin.AppsV1().Deployments(a.namespace).Create(t.Context(), deployment, metav1.CreateOptions{})
	check(t, err)
	return a
}

func (w workload) deployment(namespace string) *appsv1.Deployment {
	selector := map[string]string{"app": "agent"}
	labels := labelled(w.podLabel)
	maps.Copy(labels, selector)
	spec := corev1.PodSpec{
		TerminationGracePeriodSeconds: new(int64(1)),
		Containers:                    []corev1.Container{{Name: "agent", Image: agentImage, Env: []corev1.EnvVar{{Name: "NAMESPACE", Value: namespace}}}},
	}
	if w.edit != nil {
		w.edit(&spec)
	}
	return &appsv1.Deployment{
		TypeMeta:   metav1.TypeMeta{APIVersion: "apps/v1", Kind: "Deployment"},
		ObjectMeta: metav1.ObjectMeta{Name: "agent", Namespace: namespace},
		Spec: appsv1.DeploymentSpec{
			Replicas: new(max(w.replicas, 1)),
			Selector: &metav1.LabelSelector{MatchLabels: selector},
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: spec},
		},
	}
}

func labelled(route string) map[string]string {
	if route == "" {
		return map[string]string{}
	}
	return map[string]string{routeLabel: route}
}

// createNamespace also grants the agents' reads, by objects that are collected with the namespace.
func (a *agents) createNamespace(t *testing.T, route string) {
	t.Helper()
	namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: a.namespace, Labels: labelled(route)}}
	namespace, err := admin.CoreV1().Namespaces().Create(t.Context(), namespace, metav1.CreateOptions{})
	check(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := shell.Run("kubectl logs --selector app=agent --prefix --tail 25 --namespace " + a.namespace)
			aliases, _ := shell.Run("kubectl get pods --output 'custom-columns=POD:.metadata.name,ALIASES:.spec.hostAliases[*].ip' --namespace " + a.namespace)
			t.Log(out, aliases)
		}
		ctx := context.Background()
		check(t, admin.CoreV1().Namespaces().Delete(ctx, a.namespace, metav1.DeleteOptions{}))
	})
	owned := metav1.ObjectMeta{
		Name:            a.namespace,
		OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Namespace", Name: a.namespace, UID: namespace.UID}},
	}
	_, err = admin.RbacV1().ClusterRoles().Create(t.Context(), &rbacv1.ClusterRole{
		ObjectMeta: owned,
		Rules:      []rbacv1.PolicyRule{{APIGroups: []string{""}, Resources: agentResources, Verbs: []string{"list", "watch"}}},
	}, metav1.CreateOptions{})
	check(t, err)
	_, err = admin.RbacV1().ClusterRoleBindings().Create(t.Context(), &rbacv1.ClusterRoleBinding{
		ObjectMeta: owned,
		RoleRef:    rbacv1.RoleRef{Kind: "ClusterRole", Name: a.namespace},
		Subjects:   []rbacv1.Subject{{Kind: "ServiceAccount", Name: "default", Namespace: a.namespace}},
	}, metav1.CreateOptions{})
	check(t, err)
}

// logs returns each pod's log. A client that has crashed fails the test.
func (a *agents) logs(t *testing.T) map[string]string {
	t.Helper()
	logs := map[string]string{}
	await(t, "the logs of "+a.namespace, func() error {
		pods := podsOf(t, a.namespace)
		if len(pods) != a.replicas {
			return fmt.Errorf("it has %d pods", len(pods))
		}
		for _, pod := range pods {
			if statuses := pod.Status.ContainerStatuses; len(statuses) > 0 && statuses[0].RestartCount > a.restarts {
				t.Fatalf("%s/%s has crashed: %v", a.namespace, pod.Name, statuses[0].LastTerminationState)
			}
			log, err := admin.CoreV1().Pods(a.namespace).GetLogs(pod.Name, &corev1.PodLogOptions{}).DoRaw(t.Context())
			if err != nil || !isReady(pod) {
				return fmt.Errorf("%s: %v, %v", pod.Name, err, pod.Status.ContainerStatuses)
			}
			logs[pod.Name] = string(log[a.forgotten[pod.Name]:])
		}
		return nil
	})
	return logs
}

// forget makes logs and reads leave out everything until now.
func (a *agents) forget(t *testing.T) {
	t.Helper()
	a.forgotten = nil
	lengths := map[string]int{}
	for pod, log := range a.logs(t) {
		lengths[pod] = len(log)
	}
	a.forgotten = lengths
}

// announce changes an object of each resource that the agents watch, and returns the line that they then print.
func (a *agents) announce(t *testing.T) string {
	t.Helper()
	news := fmt.Sprintf("news-%d", serial.Add(1))
	patch := fmt.Appendf(nil, `{"metadata": {"annotations": {"news": %q}}}`, news)
	pod := slices.Collect(maps.Keys(a.logs(t)))[0]
	ctx, core := t.Context(), admin.CoreV1()
	configMap := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: news, Annotations: map[string]string{"news": news}}}
	_, configMapErr := core.ConfigMaps(a.namespace).Create(ctx, configMap, metav1.CreateOptions{})
	_, namespaceErr := core.Namespaces().Patch(ctx, a.namespace, types.MergePatchType, patch, metav1.PatchOptions{})
	_, podErr := core.Pods(a.namespace).Patch(ctx, pod, types.MergePatchType, patch, metav1.PatchOptions{})
	_, accountErr := core.ServiceAccounts(a.namespace).Patch(ctx, "default", types.MergePatchType, patch, metav1.PatchOptions{})
	check(t, errors.Join(configMapErr, namespaceErr, podErr, accountErr))
	return "added " + news + "\n"
}

// awaitLine waits until every pod has printed the text.
func (a *agents) awaitLine(t *testing.T, text string) {
	t.Helper()
	await(t, fmt.Sprintf("%q in %s", text, a.namespace), func() error {
		for pod, log := range a.logs(t) {
			if !strings.Contains(log, text) {
				return fmt.Errorf("%s has not printed it", pod)
			}
		}
		return nil
	})
}

// awaitCurrent waits until every informer has seen a new change, so that no relist can be pending.
func (a *agents) awaitCurrent(t *testing.T) {
	t.Helper()
	a.awaitLine(t, a.announce(t))
}

// assertReads fails unless the agents become current, and have made reads of the first kind and none but the given kinds.
func (a *agents) assertReads(t *testing.T, kinds ...string) {
	t.Helper()
	a.awaitCurrent(t)
	a.assertReadsOf(t, agentResources, kinds...)
}

func (a *agents) assertReadsOf(t *testing.T, resources []string, kinds ...string) {
	t.Helper()
	counts := map[string]int{}
	for _, log := range a.logs(t) {
		for _, read := range readLine.FindAllStringSubmatch(log, -1) {
			if slices.Contains(resources, read[1]) {
				counts[read[2]]++
			}
		}
	}
	t.Logf("%s: %v", a.namespace, counts)
	hasFirst := counts[kinds[0]] > 0
	maps.DeleteFunc(counts, func(kind string, _ int) bool { return slices.Contains(kinds, kind) })
	if !hasFirst || len(counts) > 0 {
		t.Errorf("%s: want %q; the other reads are %v", a.namespace, kinds, counts)
	}
}

// served starts a workload, asserts that mirrors answer it, and forgets those reads.
func (w workload) served(t *testing.T) *agents {
	t.Helper()
	a := w.start(t)
	a.assertServed(t)
	return a
}

func (a *agents) assertServed(t *testing.T) {
	t.Helper()
	check(t, client.Repeat(func() ([]client.SlowPass, error) { return a.replaceAfterSlowLoads(t), nil }))
	a.assertReads(t, listFromMirror, resumeFromMirror)
	a.forget(t)
}

// replaceAfterSlowLoads replaces the pods if weir has passed one of their first reads for a slow load or review, and returns those
// reads. The chart's weir has no access log, so only the response header names the cause.
func (a *agents) replaceAfterSlowLoads(t *testing.T) (passes []client.SlowPass) {
	t.Helper()
	a.awaitCurrent(t)
	for pod, log := range a.logs(t) {
		for _, read := range readLine.FindAllStringSubmatch(log, -1) {
			switch request := pod + " lists " + read[1]; read[2] {
			case listAfterSlowLoad:
				passes = append(passes, client.SlowPass{Request: request, Cause: client.SlowLoad})
			case listAfterSlowReview:
				passes = append(passes, client.SlowPass{Request: request, Cause: client.SlowReview})
			}
		}
	}
	if len(passes) > 0 {
		sh(t, "kubectl delete pods --all --namespace "+a.namespace)
	}
	return passes
}

// assertDirect asserts that the apiserver answers, and that the pods have no alias.
func (a *agents) assertDirect(t *testing.T) {
	t.Helper()
	a.assertReads(t, listFromAPIServer, resumeAtAPIServer)
	for _, pod := range podsOf(t, a.namespace) {
		if len(pod.Spec.HostAliases) > 0 || pod.Annotations[routedAnnotation] != "" {
			t.Errorf("%s/%s was changed: %v, %v", a.namespace, pod.Name, pod.Spec.HostAliases, pod.Annotations)
		}
	}
}
