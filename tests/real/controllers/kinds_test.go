// The resources under test.

package controllers

import (
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// kind is a resource whose objects are used as owners or dependents.
type kind struct {
	schema.GroupVersionKind
	plural        string
	clusterScoped bool           // cluster-scoped
	content       map[string]any // required fields
}

func (k kind) resource() schema.GroupVersionResource { return k.GroupVersion().WithResource(k.plural) }

// path returns the collection path for all namespaces.
func (k kind) path() string {
	if k.Group == "" {
		return "/api/v1/" + k.plural
	}
	return "/apis/" + k.GroupVersion().String() + "/" + k.plural
}

// template is a pod template. No node runs the pods, so they are deleted immediately.
var template = map[string]any{
	"metadata": map[string]any{"labels": map[string]any{"app": "paper"}},
	"spec":     containers,
}

var containers = map[string]any{"containers": []any{map[string]any{"name": "main", "image": "weir.test/paper:1"}}}

var replicas = map[string]any{"spec": map[string]any{
	"replicas": int64(0),
	"selector": map[string]any{"matchLabels": map[string]any{"app": "paper"}},
	"template": template,
}}

func builtIn(group, name, plural string, content map[string]any) kind {
	version := schema.GroupVersion{Group: group, Version: "v1"}
	return kind{GroupVersionKind: version.WithKind(name), plural: plural, content: content}
}

func metering(name, plural string, cluster bool) kind {
	version := schema.GroupVersion{Group: "metering.weir.test", Version: "v1"}
	return kind{GroupVersionKind: version.WithKind(name), plural: plural, clusterScoped: cluster}
}

var (
	configMaps  = builtIn("", "ConfigMap", "configmaps", nil)
	secrets     = builtIn("", "Secret", "secrets", nil)
	services    = builtIn("", "Service", "services", map[string]any{"spec": map[string]any{"clusterIP": "None"}})
	pods        = builtIn("", "Pod", "pods", map[string]any{"spec": containers})
	deployments = builtIn("apps", "Deployment", "deployments", replicas)
	replicaSets = builtIn("apps", "ReplicaSet", "replicasets", replicas)
	roles       = builtIn("rbac.authorization.k8s.io", "Role", "roles", nil)
	gauges      = metering("Gauge", "gauges", false)
	depots      = metering("Depot", "depots", true)
)

// namespacedKinds are the namespaced kinds that the tests create.
var namespacedKinds = []kind{configMaps, secrets, services, pods, deployments, replicaSets, roles, gauges}

var namespaces = schema.GroupVersionResource{Version: "v1", Resource: "namespaces"}
