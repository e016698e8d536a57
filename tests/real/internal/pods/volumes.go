// A pod's files: its volumes and its service account's token.

package pods

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

const (
	serviceAccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"
	sharedMemoryDir   = "/dev/shm"
)

// Path returns the local path of a file in the container.
func (p *Pod) Path(path string) string { return filepath.Join(p.dir, path) }

// mountVolumes writes the container's volumes, and returns the translation of their mount paths.
func (p *Pod) mountVolumes(t testing.TB, c *cluster.Cluster) *strings.Replacer {
	t.Helper()
	// Each pod has its own. No sidecar runs here, so weir writes its audit events to a file in place of their pipe.
	p.write(t, sharedMemoryDir+"/weir", nil)
	paths := []string{sharedMemoryDir, p.Path(sharedMemoryDir)}
	for _, mount := range p.Container.VolumeMounts {
		at := slices.IndexFunc(p.Template.Spec.Volumes, func(volume corev1.Volume) bool { return volume.Name == mount.Name })
		if at < 0 || mount.SubPath != "" {
			t.Fatalf("%s: the mount %s has no volume, or has a subPath", p.Name, mount.Name)
		}
		p.write(t, mount.MountPath, p.volumeFiles(t, c, p.Template.Spec.Volumes[at]))
		paths = append(paths, mount.MountPath, p.Path(mount.MountPath))
	}
	return strings.NewReplacer(paths...)
}

func (p *Pod) volumeFiles(t testing.TB, c *cluster.Cluster, volume corev1.Volume) map[string][]byte {
	t.Helper()
	files := map[string][]byte{}
	var items []corev1.KeyToPath
	switch {
	case volume.Secret != nil:
		var secret corev1.Secret
		Get(t, c, "/api/v1/namespaces/"+p.Namespace+"/secrets/"+volume.Secret.SecretName, &secret)
		files, items = secret.Data, volume.Secret.Items
	case volume.ConfigMap != nil:
		var configMap corev1.ConfigMap
		Get(t, c, "/api/v1/namespaces/"+p.Namespace+"/configmaps/"+volume.ConfigMap.Name, &configMap)
		for key, text := range configMap.Data {
			// A kubeconfig may name the pod's token file.
			files[key] = bytes.ReplaceAll([]byte(text), []byte(serviceAccountDir), []byte(p.Path(serviceAccountDir)))
		}
		items = volume.ConfigMap.Items
	case volume.Projected != nil:
		for _, source := range volume.Projected.Sources {
			maps.Copy(files, p.projectedFiles(t, c, source))
		}
	case volume.EmptyDir == nil:
		t.Fatalf("%s: the type of the volume %s is not supported", p.Name, volume.Name)
	}
	if len(items) == 0 {
		return files
	}
	selected := map[string][]byte{}
	for _, item := range items {
		if selected[item.Path] = files[item.Key]; files[item.Key] == nil {
			t.Fatalf("%s: the volume %s has no key %s", p.Name, volume.Name, item.Key)
		}
	}
	return selected
}

func (p *Pod) projectedFiles(t testing.TB, c *cluster.Cluster, source corev1.VolumeProjection) map[string][]byte {
	t.Helper()
	files := map[string][]byte{}
	switch {
	case source.ServiceAccountToken != nil:
		files[source.ServiceAccountToken.Path] = []byte(p.requestToken(t, c))
	case source.ConfigMap != nil:
		volume := corev1.ConfigMapVolumeSource{LocalObjectReference: source.ConfigMap.LocalObjectReference, Items: source.ConfigMap.Items}
		return p.volumeFiles(t, c, corev1.Volume{VolumeSource: corev1.VolumeSource{ConfigMap: &volume}})
	case source.DownwardAPI != nil:
		fields := map[string]string{"metadata.namespace": p.Namespace}
		for key, value := range p.Template.Annotations {
			fields["metadata.annotations['"+key+"']"] = value
		}
		for _, item := range source.DownwardAPI.Items {
			files[item.Path] = []byte(fields[item.FieldRef.FieldPath])
		}
	default:
		t.Fatalf("%s: the projection %v is not supported", p.Name, source)
	}
	return files
}

// mountServiceAccount writes the token and the cluster's CA, unless a volume has their directory. Clients read those from
// an absolute path, which a local process does not have, so it returns the path of a kubeconfig that says what client-go's
// InClusterConfig would.
func (p *Pod) mountServiceAccount(t testing.TB, c *cluster.Cluster, env map[string]string) string {
	t.Helper()
	hasVolume := slices.ContainsFunc(p.Container.VolumeMounts, func(mount corev1.VolumeMount) bool { return mount.MountPath == serviceAccountDir })
	if mounted := p.Template.Spec.AutomountServiceAccountToken; !hasVolume && (mounted == nil || *mounted) {
		p.write(t, serviceAccountDir, map[string][]byte{"token": []byte(p.requestToken(t, c)), "ca.crt": c.B.Direct().CA})
	}
	server := "https://" + net.JoinHostPort(env["KUBERNETES_SERVICE_HOST"], env["KUBERNETES_SERVICE_PORT"])
	p.write(t, "/", map[string][]byte{"in-cluster.kubeconfig": fmt.Appendf(nil, `apiVersion: v1
kind: Config
clusters: [{name: pod, cluster: {server: %q, certificate-authority: %q}}]
users: [{name: pod, user: {tokenFile: %q}}]
contexts: [{name: pod, context: {cluster: pod, user: pod, namespace: %q}}]
current-context: pod
`, server, p.Path(serviceAccountDir+"/ca.crt"), p.Path(serviceAccountDir+"/token"), p.Namespace)})
	return p.Path("in-cluster.kubeconfig")
}

func (p *Pod) requestToken(t testing.TB, c *cluster.Cluster) string {
	t.Helper()
	admin := c.Upstream(cluster.AdminToken, "weir-suite/pods")
	defer admin.Close()
	account := cmp.Or(p.Template.Spec.ServiceAccountName, "default")
	path := "/api/v1/namespaces/" + p.Namespace + "/serviceaccounts/" + account + "/token"
	response, err := admin.Write(t.Context(), http.MethodPost, path, []byte(`{"spec":{}}`))
	if err != nil {
		t.Fatal(err)
	}
	var request authenticationv1.TokenRequest
	if err := json.Unmarshal(response.Body, &request); err != nil {
		t.Fatal(err)
	}
	return request.Status.Token
}

func (p *Pod) write(t testing.TB, dir string, files map[string][]byte) {
	t.Helper()
	if err := os.MkdirAll(p.Path(dir), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(p.Path(dir), name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// Get reads an object from the apiserver as an administrator.
func Get(t testing.TB, c *cluster.Cluster, path string, into any) {
	t.Helper()
	admin := c.Upstream(cluster.AdminToken, "weir-suite/pods")
	defer admin.Close()
	body := admin.Get(t, path).Body
	if err := json.Unmarshal(body, into); err != nil {
		t.Fatalf("%s: %v\n%s", path, err, client.Excerpt(body))
	}
}
