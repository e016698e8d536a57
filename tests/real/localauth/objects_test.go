// Writing the objects that decisions depend on.

package localauth

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

const rbacRoot = "/apis/rbac.authorization.k8s.io/v1"

var reads = []string{"get", "list", "watch"}

// fixture is one test's access to a control plane. Its methods fail the test on an error.
type fixture struct {
	t     *testing.T
	plane *cluster.Cluster
	admin *client.Client
}

// newFixture creates the namespaces, which no other test may use.
func newFixture(t *testing.T, plane *cluster.Cluster, namespaces ...string) fixture {
	f := fixture{t, plane, plane.Upstream(cluster.AdminToken, "localauth-admin")}
	t.Cleanup(f.admin.Close)
	for _, namespace := range namespaces {
		f.createNamed("/api/v1/namespaces", namespace)
	}
	return f
}

// write sends the object and returns the body of the response.
func (f fixture) write(method, path string, object any) []byte {
	f.t.Helper()
	body, err := json.Marshal(object)
	if err != nil {
		f.t.Fatal(err)
	}
	response, err := f.admin.Write(f.t.Context(), method, path, body)
	if err != nil {
		f.t.Fatal(err)
	}
	return response.Body
}

// create returns the new object's uid.
func (f fixture) create(collection string, object any) string {
	f.t.Helper()
	created, err := client.ParseObject(f.write(http.MethodPost, collection, object))
	if err != nil {
		f.t.Fatal(err)
	}
	return created.Metadata.UID
}

// createNamed creates an object that has only a name, and returns its uid.
func (f fixture) createNamed(collection, name string) string {
	f.t.Helper()
	return f.create(collection, map[string]any{"metadata": metav1.ObjectMeta{Name: name}})
}

// remove deletes an object, or all of a collection, without a grace period.
func (f fixture) remove(path string) {
	f.t.Helper()
	f.write(http.MethodDelete, path, metav1.DeleteOptions{GracePeriodSeconds: new(int64)})
}

// core returns the path of a collection of the core group.
func core(namespace, plural string) string {
	return client.CollectionPath("/api/v1", namespace, plural)
}

// rbacPath returns the path of a role or binding, or of its cluster-scoped counterpart if namespace is empty.
func rbacPath(namespace, plural, name string) string {
	if namespace == "" {
		plural = "cluster" + plural
	}
	return client.CollectionPath(rbacRoot, namespace, plural) + "/" + name
}

// putRole creates or replaces a Role, or a ClusterRole if namespace is empty.
func (f fixture) putRole(namespace, name string, rules ...rbacv1.PolicyRule) rbacv1.RoleRef {
	f.t.Helper()
	f.write(http.MethodPut, rbacPath(namespace, "roles", name), rbacv1.Role{ObjectMeta: metav1.ObjectMeta{Name: name}, Rules: rules})
	if namespace == "" {
		return clusterRole(name)
	}
	return role(name)
}

// putBinding creates or replaces a RoleBinding, or a ClusterRoleBinding if namespace is empty.
func (f fixture) putBinding(namespace, name string, role rbacv1.RoleRef, subjects ...rbacv1.Subject) {
	f.t.Helper()
	binding := rbacv1.RoleBinding{ObjectMeta: metav1.ObjectMeta{Name: name}, RoleRef: role, Subjects: subjects}
	f.write(http.MethodPut, rbacPath(namespace, "rolebindings", name), binding)
}

// grant writes a role and a binding, both with the name.
func (f fixture) grant(namespace, name string, subject rbacv1.Subject, rules ...rbacv1.PolicyRule) {
	f.t.Helper()
	f.putBinding(namespace, name, f.putRole(namespace, name, rules...), subject)
}

func role(name string) rbacv1.RoleRef        { return rbacv1.RoleRef{Kind: "Role", Name: name} }
func clusterRole(name string) rbacv1.RoleRef { return rbacv1.RoleRef{Kind: "ClusterRole", Name: name} }
func user(name string) rbacv1.Subject        { return rbacv1.Subject{Kind: rbacv1.UserKind, Name: name} }
func group(name string) rbacv1.Subject       { return rbacv1.Subject{Kind: rbacv1.GroupKind, Name: name} }

func account(namespace, name string) rbacv1.Subject {
	return rbacv1.Subject{Kind: rbacv1.ServiceAccountKind, Namespace: namespace, Name: name}
}

func accountUser(namespace, name string) string {
	return fmt.Sprintf("system:serviceaccount:%s:%s", namespace, name)
}

// readRule allows reading a resource of the core group, or only the named objects.
func readRule(resource string, names ...string) rbacv1.PolicyRule {
	return rbacv1.PolicyRule{Verbs: reads, APIGroups: []string{""}, Resources: []string{resource}, ResourceNames: names}
}

// newPod returns a pod of the service account "agent".
func newPod(name, node string, references ...reference) *corev1.Pod {
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:       corev1.PodSpec{NodeName: node, ServiceAccountName: "agent", Containers: []corev1.Container{newContainer("main")}},
	}
	for _, r := range references {
		r.addTo(&pod.Spec)
	}
	return pod
}

func newContainer(name string) corev1.Container {
	return corev1.Container{Name: name, Image: "weir.test/pause:1"}
}

// createPod returns the pod's uid. Ephemeral containers are added afterwards, as the apiserver requires.
func (f fixture) createPod(namespace string, pod *corev1.Pod) string {
	f.t.Helper()
	initial := pod.DeepCopy()
	initial.Spec.EphemeralContainers = nil
	uid := f.create(core(namespace, "pods"), initial)
	if len(pod.Spec.EphemeralContainers) > 0 {
		patch := map[string]any{"spec": map[string]any{"ephemeralContainers": pod.Spec.EphemeralContainers}}
		f.write(http.MethodPatch, core(namespace, "pods")+"/"+pod.Name+"/ephemeralcontainers", patch)
	}
	return uid
}

// reference is one mention of a name in a pod's spec.
type reference struct {
	field field
	name  string
}

// field is a part of a pod's spec that can hold a name.
type field string

const (
	volume       field = "volume"
	projected    field = "projected"
	env          field = "env"
	envFrom      field = "env-from"
	initEnv      field = "init-env"
	ephemeralEnv field = "ephemeral-env"

	secretVolume    field = "secret-volume"
	projectedSecret field = "projected-secret"
	secretEnv       field = "secret-env"
	secretKey       field = "secret-key"
	initSecret      field = "init-secret"
	initSecretKey   field = "init-secret-key"
	pullSecret      field = "pull-secret"
	driverSecret    field = "driver-secret"
	volumeName      field = "volume-name"
)

var (
	configMapFields = []field{volume, projected, env, envFrom, initEnv, ephemeralEnv}
	secretFields    = []field{secretVolume, projectedSecret, secretEnv, secretKey, initSecret, initSecretKey, pullSecret}
)

func (r reference) addTo(spec *corev1.PodSpec) {
	object := corev1.LocalObjectReference{Name: r.name}
	main := &spec.Containers[0]
	addVolume := func(source corev1.VolumeSource) {
		spec.Volumes = append(spec.Volumes, corev1.Volume{Name: fmt.Sprint("v", len(spec.Volumes)), VolumeSource: source})
	}
	project := func(source corev1.VolumeProjection) {
		addVolume(corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{source}}})
	}
	helper := newContainer(fmt.Sprint("c", len(spec.InitContainers)+len(spec.EphemeralContainers)))
	helper.EnvFrom = []corev1.EnvFromSource{{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: object}}}
	switch r.field {
	case volume:
		addVolume(corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: object}})
	case projected:
		project(corev1.VolumeProjection{ConfigMap: &corev1.ConfigMapProjection{LocalObjectReference: object}})
	case env:
		source := corev1.EnvVarSource{ConfigMapKeyRef: &corev1.ConfigMapKeySelector{LocalObjectReference: object, Key: "key"}}
		main.Env = append(main.Env, corev1.EnvVar{Name: fmt.Sprint("E", len(main.Env)), ValueFrom: &source})
	case envFrom:
		main.EnvFrom = append(main.EnvFrom, helper.EnvFrom...)
	case initEnv:
		spec.InitContainers = append(spec.InitContainers, helper)
	case ephemeralEnv:
		spec.EphemeralContainers = append(spec.EphemeralContainers, corev1.EphemeralContainer{EphemeralContainerCommon: corev1.EphemeralContainerCommon(helper)})
	case secretVolume:
		addVolume(corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: r.name}})
	case projectedSecret:
		project(corev1.VolumeProjection{Secret: &corev1.SecretProjection{LocalObjectReference: object}})
	case secretEnv, secretKey, initSecret, initSecretKey:
		if r.field == initSecret || r.field == initSecretKey {
			spec.InitContainers = append(spec.InitContainers, newContainer(helper.Name))
			main = &spec.InitContainers[len(spec.InitContainers)-1]
		}
		if r.field == secretEnv || r.field == initSecret {
			main.EnvFrom = append(main.EnvFrom, corev1.EnvFromSource{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: object}})
			return
		}
		source := corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{LocalObjectReference: object, Key: "key"}}
		main.Env = append(main.Env, corev1.EnvVar{Name: fmt.Sprint("E", len(main.Env)), ValueFrom: &source})
	case pullSecret:
		spec.ImagePullSecrets = append(spec.ImagePullSecrets, object)
	case driverSecret:
		addVolume(corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{Driver: "disk.weir.test", NodePublishSecretRef: &object}})
	case volumeName:
		if !slices.ContainsFunc(spec.Volumes, func(v corev1.Volume) bool { return v.Name == r.name }) {
			spec.Volumes = append(spec.Volumes, corev1.Volume{Name: r.name})
		}
	}
}

// asMirrorPod marks the pod as a kubelet's copy of a static pod. The annotation counts even if it is empty.
func asMirrorPod(pod *corev1.Pod) *corev1.Pod {
	pod.Annotations = map[string]string{corev1.MirrorPodAnnotationKey: ""}
	pod.Spec.EphemeralContainers = nil
	return pod
}
