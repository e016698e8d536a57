// Checks of the example for Cilium that need no part of Cilium. The long job `cilium` runs its agent.

package deploy

import (
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"sigs.k8s.io/yaml"

	"weir.dev/tests/real/internal/cilium"
	"weir.dev/tests/real/internal/roles"
)

func renderCiliumExample(t *testing.T) manifests {
	t.Helper()
	return render(t, namespace, "--values", inCheckout(t, cilium.WeirValues), "--set=forwarder.apiserver=https://api.weir.test,"+someClusterCA)
}

func TestTheCiliumExampleGrantsItsKindsAndNoSecrets(t *testing.T) {
	m := renderCiliumExample(t)
	if granted := mirrorable(t, m); !slices.Contains(granted, "*."+cilium.Group) {
		t.Errorf("weir may read only %q", granted)
	}
	for _, role := range all[rbacv1.ClusterRole](m) {
		for _, p := range roles.Split(role.Rules) {
			isSecret := slices.Contains([]string{"", "*"}, p.Group) && slices.Contains([]string{"secrets", "*"}, p.Resource)
			isWrite := p.Group == cilium.Group && !slices.Contains([]string{"get", "list", "watch"}, p.Verb)
			if isSecret || isWrite {
				t.Errorf("%s allows %s", role.Name, p)
			}
		}
	}
}

func TestTheCiliumExamplePreloadsTheRecordedWatches(t *testing.T) {
	preloads := strings.Split(flag(renderCiliumExample(t).workloads(t)[0].container().Args, "preload"), ",")
	requests := cilium.PlainLists.Requests(cilium.NodeName(0))
	watches := slices.DeleteFunc(requests, func(r cilium.Request) bool { return !r.IsWatch() })
	if len(watches) == 0 {
		t.Fatal("the recording has no watches")
	}
	leftOut := []string{"configmaps", "secrets", "customresourcedefinitions.apiextensions.k8s.io"}
	for _, watch := range watches {
		name := watch.Resource() + ":" + watch.Encoding()
		if isWanted := !slices.Contains(leftOut, watch.Resource()); slices.Contains(preloads, name) != isWanted {
			t.Errorf("the preload of %s should be %t, but the preloads are %q", name, isWanted, preloads)
		}
	}
}

func TestCiliumsValuesNameTheForwardersKubeconfig(t *testing.T) {
	var values struct {
		ExtraArgs         []string
		ExtraVolumes      []corev1.Volume
		ExtraVolumeMounts []corev1.VolumeMount
		ExtraEnv          []corev1.EnvVar
	}
	if err := yaml.UnmarshalStrict(must(os.ReadFile(inCheckout(t, "deploy/examples/cilium/agent.yaml")))(t), &values); err != nil {
		t.Fatal(err)
	}
	volume, mount := values.ExtraVolumes[0], values.ExtraVolumeMounts[0]
	configMap := named[corev1.ConfigMap](t, renderCiliumExample(t), volume.ConfigMap.Name)
	dir, key := path.Split(flag(values.ExtraArgs, "k8s-kubeconfig-path"))
	if configMap.Namespace != cilium.Namespace || configMap.Data[key] == "" || mount.Name != volume.Name || path.Clean(dir) != mount.MountPath {
		t.Errorf("%+v do not lead to a key of %s/%s", values, configMap.Namespace, configMap.Name)
	}
}
