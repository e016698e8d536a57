package outages

import (
	"errors"
	"fmt"
	"path"
	"strings"
	"sync"

	"weir.dev/tests/real/internal/client"
)

// namespace holds the tests' objects.
const namespace = "outages"

const (
	// pageSize is the number of objects in a page of a feed's list.
	pageSize = 500
	// firstPage ends the URI of the request with which a feed begins to load a resource.
	firstPage = "?limit=500"
)

// resource is a collection that a test reads and writes.
type resource struct {
	root      string // such as /api/v1
	plural    string
	namespace string // empty if the resource is cluster-scoped
	fields    string // JSON members that each object has besides its metadata
}

const (
	coreRoot = "/api/v1"
	rbacRoot = "/apis/rbac.authorization.k8s.io/v1"
)

var (
	namespaces      = resource{root: coreRoot, plural: "namespaces"}
	nodes           = resource{root: coreRoot, plural: "nodes"}
	clusterRoles    = resource{root: rbacRoot, plural: "clusterroles"}
	configMaps      = namespaced(coreRoot, "configmaps")
	endpoints       = namespaced(coreRoot, "endpoints")
	limitRanges     = namespaced(coreRoot, "limitranges")
	secrets         = namespaced(coreRoot, "secrets")
	serviceAccounts = namespaced(coreRoot, "serviceaccounts")
	budgets         = namespaced("/apis/policy/v1", "poddisruptionbudgets")
	roles           = namespaced(rbacRoot, "roles")
	roleBindings    = namespaced(rbacRoot, "rolebindings").with(`"roleRef":{"kind":"ClusterRole","name":"view"}`)
	podTemplates    = namespaced(coreRoot, "podtemplates").with(podTemplate("small"))
)

func namespaced(root, plural string) resource {
	return resource{root: root, plural: plural, namespace: namespace}
}

// podTemplate does not use encoding/json, which would escape the argument and make the request six times as large.
func podTemplate(argument string) string {
	return fmt.Sprintf(`"template":{"spec":{"containers":[{"name":"main","image":"none","args":[%q]}]}}`, argument)
}

func (res resource) with(fields string) resource {
	res.fields = fields
	return res
}

func (res resource) in(namespace string) resource {
	res.namespace = namespace
	return res
}

func (res resource) path() string { return client.CollectionPath(res.root, res.namespace, res.plural) }

func (res resource) object(name string) []byte {
	if res.fields == "" {
		return fmt.Appendf(nil, `{"metadata":{"name":%q}}`, name)
	}
	return fmt.Appendf(nil, `{"metadata":{"name":%q},%s}`, name, res.fields)
}

// annotation is a merge patch that changes an object whenever the value differs.
func annotation(value int) []byte {
	return fmt.Appendf(nil, `{"metadata":{"annotations":{"count":"%d"}}}`, value)
}

// mirrorFlags names resources as --mirror does.
func mirrorFlags(resources ...resource) []string {
	var flags []string
	for _, res := range resources {
		if groupVersion, named := strings.CutPrefix(res.root, "/apis/"); named {
			flags = append(flags, res.plural+"."+path.Dir(groupVersion))
		} else {
			flags = append(flags, res.plural)
		}
	}
	return flags
}

// forAll runs a function for all resources concurrently and joins the errors.
func forAll(resources []resource, run func(resource) error) error {
	failures := make([]error, len(resources))
	var group sync.WaitGroup
	for i, res := range resources {
		group.Go(func() {
			if err := run(res); err != nil {
				failures[i] = fmt.Errorf("%s: %w", res.plural, err)
			}
		})
	}
	group.Wait()
	return errors.Join(failures...)
}
