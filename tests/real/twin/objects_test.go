// The objects that the clients read, and the stamps that show how recent a client's copy is.

package twin

import (
	"context"
	"fmt"
	"hash/fnv"
	"net/http"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/wait"
)

const (
	namespace = "twin"
	node      = "worker"
	// stamped names the object of each resource whose annotation of that name has the time of its last write.
	stamped = "stamped"
	// transient begins the names of the objects that are created and deleted during a trial.
	transient = "transient-"
	// pages is the number of pages of pageSize config maps, without the transient ones.
	pages    = 3
	pageSize = 4

	inNamespace = "/api/v1/namespaces/" + namespace
	definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
	rbac        = "/apis/rbac.authorization.k8s.io/v1"
	// Widgets are stored and written as v1, and read as v2, so that only readers depend on a conversion.
	storedWidgets    = "/apis/twin.weir.test/v1/namespaces/" + namespace + "/widgets"
	convertedWidgets = "/apis/twin.weir.test/v2/namespaces/" + namespace + "/widgets"
)

const widgetDefinition = `{"metadata":{"name":"widgets.twin.weir.test"},"spec":{
	"group":"twin.weir.test","scope":"Namespaced","names":{"plural":"widgets","kind":"Widget"},"versions":[
	{"name":"v1","served":true,"storage":true,"schema":{"openAPIV3Schema":{"type":"object"}}},
	{"name":"v2","served":true,"storage":false,"schema":{"openAPIV3Schema":{"type":"object"}}}]}}`

func named(name string) string { return fmt.Sprintf(`{"metadata":{"name":%q}}`, name) }

func widget(name string) string {
	return fmt.Sprintf(`{"apiVersion":"twin.weir.test/v1","kind":"Widget","metadata":{"name":%q}}`, name)
}

func (p *plane) createObjects() {
	p.create(definitions, widgetDefinition)
	p.create("/api/v1/namespaces", named(namespace))
	p.create(inNamespace+"/serviceaccounts", named("client"))
	p.grant("weir", `{"kind":"User","name":"`+weirUser+`"}`,
		`{"apiGroups":["*"],"resources":["*"],"verbs":["get","list","watch"]},{"nonResourceURLs":["*"],"verbs":["get"]}`)
	p.grant("clients", `{"kind":"Group","name":"clients"},{"kind":"Group","name":"system:serviceaccounts:`+namespace+`"}`,
		`{"apiGroups":["","coordination.k8s.io","twin.weir.test"],"verbs":["get","list","watch","create","update","patch"],
		"resources":["configmaps","secrets","pods","pods/log","podtemplates","leases","widgets"]}`)

	configMap, err := client.ParseObject(p.create(inNamespace+"/configmaps", named(stamped)))
	p.must(err)
	p.shardSelector = halfWith(configMap.Metadata.UID)
	for i := range pages*pageSize - 1 {
		p.create(inNamespace+"/configmaps", named(fmt.Sprint("filler-", i)))
	}
	p.create(inNamespace+"/secrets", named(stamped))
	p.create("/api/v1/nodes", p.kubelet.Node(node))
	p.create(inNamespace+"/pods", fmt.Sprintf(
		`{"metadata":{"name":%q},"spec":{"nodeName":%q,"containers":[{"name":"main","image":"none"}]}}`, stamped, node))
	p.create(storedWidgets, widget(stamped))
}

func (p *plane) grant(name, subjects, rules string) {
	p.create(rbac+"/clusterroles", fmt.Sprintf(`{"metadata":{"name":%q},"rules":[%s]}`, name, rules))
	p.create(rbac+"/clusterrolebindings", fmt.Sprintf(
		`{"metadata":{"name":%[1]q},"roleRef":{"kind":"ClusterRole","name":%[1]q},"subjects":[%s]}`, name, subjects))
}

// halfWith returns the shard selector for that half of the hash space which has the uid.
func halfWith(uid string) string {
	hash := fnv.New64a()
	hash.Write([]byte(uid))
	if hash.Sum64() < 1<<63 {
		return "shardRange(object.metadata.uid, '0x0000000000000000', '0x8000000000000000')"
	}
	return "shardRange(object.metadata.uid, '0x8000000000000000', '0x10000000000000000')"
}

// changeObjects keeps changing everything that the clients read. It ignores errors, because some faults hit its writes too.
func (p *plane) changeObjects(ctx context.Context) {
	var group sync.WaitGroup
	for _, collection := range []string{inNamespace + "/configmaps", inNamespace + "/secrets", inNamespace + "/pods", storedWidgets} {
		group.Go(func() { p.stamp(ctx, collection) })
	}
	group.Go(func() { p.churn(ctx, inNamespace+"/configmaps", named) })
	group.Go(func() { p.churn(ctx, inNamespace+"/secrets", named) })
	group.Go(func() { p.churn(ctx, storedWidgets, widget) })
	repeat(ctx, time.Second, func() { p.kubelet.Log(namespace, stamped).Write(newStamp() + "\n") })
	group.Wait()
}

// stamp writes the time to the stamped object, every second.
func (p *plane) stamp(ctx context.Context, collection string) {
	repeat(ctx, time.Second, func() {
		patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%q}}}`, stamped, newStamp())
		_, _ = p.admin.Write(ctx, http.MethodPatch, collection+"/"+stamped, patch)
	})
}

// churn creates and deletes objects. The next stamp hides a missed update, but a missed deletion stays in an informer.
func (p *plane) churn(ctx context.Context, collection string, manifest func(name string) string) {
	const lifetime = 2 * time.Second
	for i := 0; ctx.Err() == nil; i++ {
		name := fmt.Sprint(transient, i)
		_, _ = p.admin.Write(ctx, http.MethodPost, collection, []byte(manifest(name)))
		wait.Sleep(ctx, lifetime)
		_, _ = p.admin.Write(ctx, http.MethodDelete, collection+"/"+name, nil)
	}
}

func newStamp() string { return time.Now().Format(time.RFC3339Nano) }

// parseStamp returns the zero time for any other text.
func parseStamp(text string) time.Time {
	stamp, _ := time.Parse(time.RFC3339Nano, text)
	return stamp
}

func stampOf(object any) time.Time {
	return parseStamp(object.(metav1.Object).GetAnnotations()[stamped])
}
