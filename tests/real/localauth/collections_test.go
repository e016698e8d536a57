// The resources that fixed and random requests read.

package localauth

import (
	"fmt"
	"net/http"
	"strings"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/wait"
)

// lookalikeGroup has custom resources with the names of built-in ones.
const lookalikeGroup = "lookalike.weir.test"

type collection struct {
	group, plural   string
	isClusterScoped bool
}

var (
	pods            = collection{plural: "pods"}
	configMaps      = collection{plural: "configmaps"}
	secrets         = collection{plural: "secrets"}
	services        = collection{plural: "services"}
	nodes           = collection{plural: "nodes", isClusterScoped: true}
	csiDrivers      = collection{group: "storage.k8s.io", plural: "csidrivers", isClusterScoped: true}
	runtimeClasses  = collection{group: "node.k8s.io", plural: "runtimeclasses", isClusterScoped: true}
	resourceSlices  = collection{group: "resource.k8s.io", plural: "resourceslices", isClusterScoped: true}
	podCertificates = collection{group: "certificates.k8s.io", plural: "podcertificaterequests"}

	collections = []collection{
		pods, configMaps, secrets, services, nodes, csiDrivers, runtimeClasses, resourceSlices, podCertificates,
		{plural: "namespaces", isClusterScoped: true},
		{plural: "persistentvolumeclaims"},
		{group: "apps", plural: "deployments"},
		lookalikes("configmaps"), lookalikes("services"),
	}
)

func lookalikes(plural string) collection { return collection{group: lookalikeGroup, plural: plural} }

// path ignores the namespace of a cluster-scoped resource.
func (c collection) path(namespace string) string {
	if c.isClusterScoped {
		namespace = ""
	}
	if c.group == "" {
		return core(namespace, c.plural)
	}
	return client.CollectionPath("/apis/"+c.group+"/v1", namespace, c.plural)
}

func (c collection) String() string { return strings.TrimSuffix(c.plural+"."+c.group, ".") }

// mirrorsOfAllCollections defines the custom resources if necessary, and returns the values for --mirror.
func (f fixture) mirrorsOfAllCollections() []string {
	var mirrors []string
	for _, c := range collections {
		if c.group == lookalikeGroup {
			f.define(c)
		}
		mirrors = append(mirrors, c.String())
	}
	return mirrors
}

func (f fixture) define(c collection) {
	const definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
	if f.send(f.admin, definitions+"/"+c.String()).status == http.StatusOK {
		return
	}
	f.create(definitions, map[string]any{
		"metadata": map[string]any{"name": c.String()},
		"spec": map[string]any{
			"group": c.group, "scope": "Namespaced",
			"names": map[string]any{"plural": c.plural, "kind": "Like" + c.plural},
			"versions": []any{map[string]any{
				"name": "v1", "served": true, "storage": true,
				"schema": map[string]any{"openAPIV3Schema": map[string]any{"type": "object"}},
			}},
		},
	})
	wait.Eventually(f.t, "the apiserver serves "+c.String(), timeout, func() error {
		if got := f.send(f.admin, watch(c.path(""))); got.status != http.StatusOK {
			return fmt.Errorf("status %d", got.status)
		}
		return nil
	})
}
