// Rendering a chart, and applying its objects.

package cilium

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"weir.dev/tests/real/internal/cluster"
)

// The example's files, relative to the checkout.
const (
	WeirValues             = "deploy/examples/cilium.yaml"
	agentValues            = "deploy/examples/cilium/agent.yaml"
	withoutKubeProxyValues = "deploy/examples/cilium/without-kube-proxy.yaml"
)

// kubeVersion is the release for which charts are rendered.
const kubeVersion = "1.37.0"

const separator = "\n---\n"

// Manifests are the YAML documents of a rendered chart.
type Manifests []string

// Render runs `helm template` in the checkout, with these further arguments.
func (i *Installation) Render(ctx context.Context, release, chart, namespace string, args ...string) (Manifests, error) {
	args = append([]string{"template", release, chart, "--namespace", namespace, "--kube-version", kubeVersion}, args...)
	helm := exec.CommandContext(ctx, filepath.Join(i.tools, "helm"), args...)
	helm.Dir = i.checkout
	out, err := output(helm)
	return strings.Split(out, separator), err
}

// Decode reads the object with this kind and name.
func (m Manifests) Decode(kind, name string, into any) error {
	for _, document := range m {
		if object := metadataOf(document); object.Kind == kind && object.Name == name {
			return yaml.Unmarshal([]byte(document), into)
		}
	}
	return fmt.Errorf("the chart has no %s %s", kind, name)
}

// metadataOf returns no kind for a document that is not an object.
func metadataOf(document string) metav1.PartialObjectMetadata {
	var object metav1.PartialObjectMetadata
	_ = yaml.Unmarshal([]byte(document), &object)
	return object
}

// Apply applies the namespaces, permissions and ConfigMaps among the manifests, and the objects of the further kinds.
func (i *Installation) Apply(ctx context.Context, m Manifests, kinds ...string) error {
	kinds = append([]string{"Namespace", "ServiceAccount", "ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding", "ConfigMap"}, kinds...)
	selected := slices.DeleteFunc(slices.Clone(m), func(document string) bool { return !slices.Contains(kinds, metadataOf(document).Kind) })
	kubectl := i.plane.Kubectl(ctx, i.kubeconfig, "apply", "--server-side", "--force-conflicts", "--validate=false", "--filename=-")
	kubectl.Stdin = strings.NewReader(strings.Join(selected, separator))
	_, err := output(kubectl)
	return err
}

// Preloads returns `preload` of the example's values for weir.
func Preloads() ([]string, error) {
	checkout, err := checkout()
	if err != nil {
		return nil, err
	}
	text, err := os.ReadFile(filepath.Join(checkout, WeirValues))
	if err != nil {
		return nil, err
	}
	var values struct{ Preload []string }
	err = yaml.Unmarshal(text, &values)
	return values.Preload, err
}

func checkout() (string, error) {
	root, err := cluster.Root()
	return filepath.Join(root, "../.."), err
}

// output returns the command's stdout, or an error with its stderr.
func output(command *exec.Cmd) (string, error) {
	var stderr bytes.Buffer
	command.Stderr = &stderr
	out, err := command.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", filepath.Base(command.Path), err, &stderr)
	}
	return string(out), nil
}
