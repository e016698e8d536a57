// Filling the cluster with nodes and workloads.

package kubemark

import (
	"context"
	"errors"
	"fmt"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/rand"
)

const (
	image = "weir.test/app:1"
	// Teams is the number of namespaces that the apps share.
	Teams = 10
	// canary names the objects in the namespace default with which the nodes are checked.
	canary = "canary"
	// proxyName is the name of kube-proxy's DaemonSet and service account.
	proxyName = "kube-proxy"
	appPort   = 8080
)

var daemonSets = []string{proxyName, "agent"}

func appName(number int) string      { return fmt.Sprint("app-", number) }
func appNamespace(number int) string { return fmt.Sprint("team-", number%Teams) }

// Pods returns the number of the cluster's pods.
func (s Shape) Pods() int { return s.Apps*s.Replicas + s.Nodes*len(daemonSets) }

// fill registers the nodes and starts their pods. The nodes have no kube-proxies yet, whose tokens are bound to these pods.
func (c *Cluster) fill(ctx context.Context) error {
	if err := c.startControllers(ctx, "--kube-api-qps=200", "--kube-api-burst=200"); err != nil {
		return err
	}
	if err := c.startHollow(time.Duration(c.Nodes) * 50 * time.Millisecond); err != nil {
		return err
	}
	if err := c.createFixedObjects(ctx); err != nil {
		return err
	}
	// The scheduler would crowd the first nodes.
	if err := c.Await(ctx, "the registration of the nodes", func() error { return c.CheckSchedulable(ctx) }); err != nil {
		return err
	}
	pods, err := c.observePods(ctx)
	if err != nil {
		return err
	}
	defer pods.stop()
	if err := c.createWorkloads(ctx); err != nil {
		return err
	}
	if _, err := c.awaitPods(ctx, pods, c.Pods(), 0); err != nil {
		return err
	}
	// The Services come last, so that each EndpointSlice is written once.
	return errors.Join(c.createAppServices(ctx), c.issueProxyTokens(ctx))
}

// CheckSchedulable fails unless all nodes are registered and can take pods.
func (c *Cluster) CheckSchedulable(ctx context.Context) error {
	nodes, err := c.Admin.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for _, node := range nodes.Items {
		if len(node.Spec.Taints) > 0 {
			return fmt.Errorf("%s has the taint %s", node.Name, node.Spec.Taints[0].Key)
		}
	}
	if len(nodes.Items) < c.Nodes {
		return fmt.Errorf("%d of %d nodes exist", len(nodes.Items), c.Nodes)
	}
	return nil
}

func (c *Cluster) createFixedObjects(ctx context.Context) error {
	core := c.Admin.CoreV1()
	errs := []error{
		create(ctx, c.Admin.RbacV1().ClusterRoleBindings().Create, &rbacv1.ClusterRoleBinding{
			ObjectMeta: named(proxyName), RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: "system:node-proxier"},
			Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: metav1.NamespaceSystem, Name: proxyName}},
		}),
		c.createPodInputs(ctx, metav1.NamespaceDefault, canary),
		create(ctx, c.Admin.DiscoveryV1().EndpointSlices(metav1.NamespaceDefault).Create,
			&discoveryv1.EndpointSlice{ObjectMeta: named(canary), AddressType: discoveryv1.AddressTypeIPv4}),
	}
	for n := range min(Teams, c.Apps) {
		errs = append(errs, create(ctx, core.Namespaces().Create, &corev1.Namespace{ObjectMeta: named(appNamespace(n))}))
	}
	return errors.Join(errs...)
}

func (c *Cluster) createWorkloads(ctx context.Context) error {
	var errs []error
	for _, name := range daemonSets {
		errs = append(errs, c.createPodInputs(ctx, metav1.NamespaceSystem, name),
			create(ctx, c.Admin.AppsV1().DaemonSets(metav1.NamespaceSystem).Create, &appsv1.DaemonSet{
				ObjectMeta: named(name), Spec: appsv1.DaemonSetSpec{Selector: selector(name), Template: podTemplate(name)},
			}))
	}
	for n := range c.Apps {
		name := appName(n)
		errs = append(errs, c.createPodInputs(ctx, appNamespace(n), name),
			create(ctx, c.Admin.AppsV1().Deployments(appNamespace(n)).Create, &appsv1.Deployment{
				ObjectMeta: named(name),
				Spec: appsv1.DeploymentSpec{
					Replicas: new(int32(c.Replicas)), RevisionHistoryLimit: new(int32(1)), Selector: selector(name), Template: podTemplate(name),
				},
			}))
	}
	return errors.Join(errs...)
}

// createPodInputs creates the objects that podTemplate refers to.
func (c *Cluster) createPodInputs(ctx context.Context, namespace, name string) error {
	core, data := c.Admin.CoreV1(), map[string]string{"settings": rand.String(1000)}
	return errors.Join(
		create(ctx, core.ServiceAccounts(namespace).Create, &corev1.ServiceAccount{ObjectMeta: named(name)}),
		create(ctx, core.ConfigMaps(namespace).Create, &corev1.ConfigMap{ObjectMeta: named(name), Data: data}),
		create(ctx, core.Secrets(namespace).Create, &corev1.Secret{ObjectMeta: named(name), StringData: data}),
	)
}

func podTemplate(name string) corev1.PodTemplateSpec {
	container := corev1.Container{
		Name: "main", Image: image, Ports: []corev1.ContainerPort{{ContainerPort: appPort}},
		Resources: corev1.ResourceRequirements{
			Requests: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("30m"), corev1.ResourceMemory: resource.MustParse("100Mi")},
		},
		VolumeMounts: []corev1.VolumeMount{{Name: "config", MountPath: "/config"}, {Name: "secret", MountPath: "/secret"}},
	}
	for n := range 8 {
		container.Env = append(container.Env, corev1.EnvVar{Name: fmt.Sprint("SETTING_", n), Value: fmt.Sprint(name, "-value-", n)})
	}
	config := corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: name}}
	return corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: selector(name).MatchLabels},
		Spec: corev1.PodSpec{ServiceAccountName: name, Containers: []corev1.Container{container}, Volumes: []corev1.Volume{
			{Name: "config", VolumeSource: corev1.VolumeSource{ConfigMap: &config}},
			{Name: "secret", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: name}}},
		}},
	}
}

func named(name string) metav1.ObjectMeta { return metav1.ObjectMeta{Name: name} }

func selector(app string) *metav1.LabelSelector {
	return &metav1.LabelSelector{MatchLabels: map[string]string{"app": app}}
}

// create calls a typed client's Create, and drops the result.
func create[T any](ctx context.Context, method func(context.Context, T, metav1.CreateOptions) (T, error), object T) error {
	_, err := method(ctx, object, metav1.CreateOptions{})
	return err
}
