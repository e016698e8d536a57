// Static checks of how the objects of an installation fit together.

package deploy

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// TestInstallationsAreCoherent runs each check on the plain manifests, which are sharded, and on the chart's default.
func TestInstallationsAreCoherent(t *testing.T) {
	checks := map[string]func(*testing.T, manifests){
		"selectors": checkSelectors, "budgets": checkBudgets, "rollout": checkRollout, "probes": checkProbes,
		"resources": checkResources, "confinement": checkConfinement, "network": checkNetworkPolicies,
		"service": checkService, "image": checkImage, "audit": checkAuditContainer,
	}
	for installation, m := range map[string]manifests{"plain": plain(t), "default": render(t, namespace)} {
		for name, check := range checks {
			t.Run(installation+"/"+name, func(t *testing.T) { check(t, m) })
		}
	}
}

// selected returns the names of the workloads whose pods match the selector.
func selected(t *testing.T, m manifests, selector *metav1.LabelSelector) []string {
	t.Helper()
	parsed := must(metav1.LabelSelectorAsSelector(selector))(t)
	if parsed.Empty() {
		t.Fatal("a selector matches everything")
	}
	var names []string
	for _, w := range m.workloads(t) {
		if parsed.Matches(labels.Set(w.template.Labels)) {
			names = append(names, w.Name)
		}
	}
	return names
}

func checkSelectors(t *testing.T, m manifests) {
	for _, w := range m.workloads(t) {
		selectors := map[string]*metav1.LabelSelector{"the selector": w.selector}
		for _, spread := range w.template.Spec.TopologySpreadConstraints {
			selectors[spread.TopologyKey] = spread.LabelSelector
		}
		for _, name := range []string{"the selector", corev1.LabelHostname, corev1.LabelTopologyZone} {
			if got := selected(t, m, selectors[name]); !slices.Equal(got, []string{w.Name}) {
				t.Errorf("%s: %s matches the pods of %v", w.Name, name, got)
			}
		}
	}
}

func checkBudgets(t *testing.T, m manifests) {
	for _, w := range m.workloads(t) {
		budget := named[policyv1.PodDisruptionBudget](t, m, w.Name).Spec
		if got := selected(t, m, budget.Selector); !slices.Equal(got, []string{w.Name}) {
			t.Errorf("the budget of %s selects the pods of %v", w.Name, got)
		}
		if budget.MaxUnavailable.IntValue() != 1 || budget.MinAvailable != nil || w.replicas != 2 {
			t.Errorf("%s must have two replicas, of which one may be evicted", w.Name)
		}
	}
}

// checkRollout checks that an update can finish when every node has a pod already: the Deployment starts a new pod
// before it stops an old one, so no rule may keep the two apart.
func checkRollout(t *testing.T, m manifests) {
	server := m.server(t).Spec
	if update := server.Strategy.RollingUpdate; update.MaxUnavailable.IntValue() != 0 || update.MaxSurge.IntValue() != 1 {
		t.Errorf("an update does not start a new pod first: %v", update)
	}
	for _, w := range m.workloads(t) {
		if w.template.Spec.Affinity != nil {
			t.Errorf("%s has the affinity %v", w.Name, w.template.Spec.Affinity)
		}
		for _, spread := range w.template.Spec.TopologySpreadConstraints {
			// A StatefulSet frees a pod's node before it replaces the pod.
			isRequired := w.isShard() && spread.TopologyKey == corev1.LabelHostname
			if isRequired != (spread.WhenUnsatisfiable == corev1.DoNotSchedule) {
				t.Errorf("%s: %s has %s", w.Name, spread.TopologyKey, spread.WhenUnsatisfiable)
			}
		}
	}
}

func checkProbes(t *testing.T, m manifests) {
	for _, w := range m.workloads(t) {
		c := w.container()
		readiness := "/readyz?serving"
		if w.isShard() {
			readiness = "/readyz"
		}
		for probe, path := range map[*corev1.Probe]string{c.StartupProbe: "/livez", c.LivenessProbe: "/livez", c.ReadinessProbe: readiness} {
			if probe == nil || probe.HTTPGet.Path != path || probe.HTTPGet.Port.String() != "admin" {
				t.Errorf("%s probes %v, not %s of the admin port", w.Name, probe, path)
			}
		}
		if got := flag(c.Args, "admin"); got != fmt.Sprintf(":%d", resolvePort(c, "admin")) {
			t.Errorf("%s: --admin=%s", w.Name, got)
		}
	}
}

func checkResources(t *testing.T, m manifests) {
	for _, w := range m.workloads(t) {
		spec, resources := w.template.Spec, w.container().Resources
		if limit := resources.Limits.Memory(); limit.IsZero() || !limit.Equal(*resources.Requests.Memory()) {
			t.Errorf("%s does not request its memory limit: %v", w.Name, resources)
		}
		if !resources.Limits.Cpu().IsZero() {
			t.Errorf("%s has a CPU limit, which can make it miss heartbeats", w.Name)
		}
		if class := named[schedulingv1.PriorityClass](t, m, spec.PriorityClassName); class.Value <= 0 || class.GlobalDefault {
			t.Errorf("%s has the priority class %v", w.Name, class)
		}
		// Connections get 10 s to end, after a server's drain.
		needed := 20 * time.Second
		if !w.isShard() {
			needed += must(time.ParseDuration(flag(w.container().Args, "drain")))(t)
			needed += must(time.ParseDuration(flag(w.container().Args, "shutdown-delay-duration")))(t)
		}
		if grace := time.Duration(*spec.TerminationGracePeriodSeconds) * time.Second; grace < needed {
			t.Errorf("%s is killed after %s, and needs %s", w.Name, grace, needed)
		}
	}
}

// checkConfinement covers what kube-apiserver's restricted Pod Security profile does not enforce.
func checkConfinement(t *testing.T, m manifests) {
	for _, w := range m.workloads(t) {
		spec := w.template.Spec
		if len(spec.Containers) != 1 || !*w.container().SecurityContext.ReadOnlyRootFilesystem {
			t.Errorf("%s must have one container with a read-only root", w.Name)
		}
		if *named[corev1.ServiceAccount](t, m, spec.ServiceAccountName).AutomountServiceAccountToken || !*spec.AutomountServiceAccountToken {
			t.Errorf("the token of %s must be mounted by weir's pods only", spec.ServiceAccountName)
		}
		for _, volume := range spec.Volumes {
			if mode := *volume.Secret.DefaultMode; mode != 0o440 || *spec.SecurityContext.FSGroup != *spec.SecurityContext.RunAsGroup {
				t.Errorf("%s: the key in %s has the mode %o", w.Name, volume.Name, mode)
			}
		}
		for _, mount := range w.container().VolumeMounts {
			if !mount.ReadOnly || mount.SubPath != "" {
				t.Errorf("%s mounts %v", w.Name, mount)
			}
		}
	}
	for _, object := range m.objects {
		if got := object.GetNamespace(); got != "" && got != namespace && object.GetName() != "weir-apiservers" {
			t.Errorf("%s is in the namespace %s", object.GetName(), got)
		}
	}
}

// checkNetworkPolicies checks that each pod has one policy, and who may reach each of its ports.
func checkNetworkPolicies(t *testing.T, m manifests) {
	peers := map[string][]networkingv1.NetworkPolicyPeer{
		"https":   nil,
		"webhook": nil,
		"peer":    {{PodSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app.kubernetes.io/name": "weir"}}}},
		"admin":   {{NamespaceSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"weir.dev/reads-metrics": "true"}}}},
	}
	if got := selected(t, m, peers["peer"][0].PodSelector); len(got) != len(m.workloads(t)) {
		t.Errorf("only %v reach the peer port", got)
	}
	for _, w := range m.workloads(t) {
		got, wanted := map[string]string{}, map[string]string{}
		for _, port := range w.container().Ports {
			wanted[port.Name] = fmt.Sprint(peers[port.Name])
		}
		if !w.isShard() {
			wanted["admin"] = fmt.Sprint([]networkingv1.NetworkPolicyPeer{{PodSelector: w.selector}}) + wanted["admin"]
		}
		for _, policy := range all[networkingv1.NetworkPolicy](m) {
			if !slices.Contains(selected(t, m, &policy.Spec.PodSelector), w.Name) {
				continue
			}
			for _, rule := range policy.Spec.Ingress {
				if len(rule.Ports) != 1 {
					t.Fatalf("%s: a rule must have one port: %v", policy.Name, rule)
				}
				got[rule.Ports[0].Port.String()] += fmt.Sprint(rule.From)
			}
		}
		if !maps.Equal(got, wanted) {
			t.Errorf("%s admits %v, not %v", w.Name, got, wanted)
		}
	}
}

func checkService(t *testing.T, m manifests) {
	service, server := named[corev1.Service](t, m, "weir").Spec, m.server(t)
	if got := selected(t, m, &metav1.LabelSelector{MatchLabels: service.Selector}); !slices.Equal(got, []string{server.Name}) {
		t.Errorf("the Service selects %v", got)
	}
	container := server.Spec.Template.Spec.Containers[0]
	target := fmt.Sprintf(":%d", resolvePort(container, service.Ports[0].TargetPort.String()))
	if len(service.Ports) != 1 || flag(container.Args, "listen") != target {
		t.Errorf("the Service has the ports %v, and weir the arguments %q", service.Ports, container.Args)
	}
	siblings := named[corev1.Service](t, m, "weir-siblings").Spec
	if siblings.ClusterIP != corev1.ClusterIPNone || siblings.PublishNotReadyAddresses || !maps.Equal(siblings.Selector, service.Selector) {
		t.Errorf("the siblings' Service must be headless, and have the ready pods: %v", siblings)
	}
	if got := flag(container.Args, "siblings"); got != fmt.Sprint("weir-siblings.weir.svc:", resolvePort(container, "admin")) {
		t.Errorf("--siblings=%s", got)
	}
}

func TestShardsFindEachOther(t *testing.T) {
	m := plain(t)
	service := named[corev1.Service](t, m, "weir-shards")
	if service.Spec.ClusterIP != corev1.ClusterIPNone || !service.Spec.PublishNotReadyAddresses {
		t.Error("the Service must be headless and publish not-ready addresses")
	}
	sets, port := all[appsv1.StatefulSet](m), service.Spec.Ports[0]
	if got := selected(t, m, &metav1.LabelSelector{MatchLabels: service.Spec.Selector}); len(got) != 4 || slices.Contains(got, "weir-proxy") {
		t.Errorf("the Service selects %v", got)
	}
	for index, w := range m.workloads(t) {
		number := fmt.Sprint(port.Port)
		wanted := map[string]string{"shards": fmt.Sprint(len(sets)), "nodes-dns": net.JoinHostPort("weir-shards.weir.svc", number)}
		if w.isShard() {
			wanted["shard"] = fmt.Sprintf("%d/%d", index, len(sets))
			wanted["listen"], wanted["advertise"] = ":"+number, "$(POD_IP):"+number
			if resolvePort(w.container(), port.TargetPort.String()) != port.Port {
				t.Errorf("%s does not have the Service's port %v", w.Name, port)
			}
			if spec := sets[index].Spec; spec.ServiceName != service.Name || spec.PodManagementPolicy != appsv1.ParallelPodManagement {
				t.Errorf("%s has the Service %s and the policy %s", w.Name, spec.ServiceName, spec.PodManagementPolicy)
			}
		}
		for name, value := range wanted {
			if got := flag(w.container().Args, name); got != value {
				t.Errorf("%s: --%s=%s, not %s", w.Name, name, got, value)
			}
		}
	}
}

// TestReleasedSelectorsAreKept checks what `kubectl apply` cannot change in an existing installation.
func TestReleasedSelectorsAreKept(t *testing.T) {
	released := map[string]string{"weir-proxy": "app.kubernetes.io/component=proxy,app.kubernetes.io/name=weir"}
	for index := range 4 {
		released[fmt.Sprint("weir-shard-", index)] = fmt.Sprint("app.kubernetes.io/component=shard,app.kubernetes.io/name=weir,weir.dev/shard=", index)
	}
	got := map[string]string{}
	for _, w := range plain(t).workloads(t) {
		got[w.Name] = metav1.FormatLabelSelector(w.selector)
	}
	if !maps.Equal(got, released) {
		t.Errorf("the selectors are %v", got)
	}
}

func TestNamespaceIsRestricted(t *testing.T) {
	for _, level := range []string{"enforce", "warn", "audit"} {
		if got := named[corev1.Namespace](t, plain(t), namespace).Labels["pod-security.kubernetes.io/"+level]; got != "restricted" {
			t.Errorf("the namespace's level for %s is %q", level, got)
		}
	}
}
