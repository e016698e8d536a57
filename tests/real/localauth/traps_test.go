// Fixed requests on either side of each rule that is easy to get wrong.

package localauth

import (
	"errors"
	"net/http"
	"slices"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/wait"
)

// decision is the expected way in which a request is decided.
type decision int

const (
	// local means that the apiserver allows the request, and weir allows it without a review.
	local decision = iota
	// reviewed means that the apiserver allows the request, and weir must ask it.
	reviewed
	// denied means that the apiserver responds with 403.
	denied
)

type trap struct {
	name       string
	credential credential
	path       string
	want       decision
}

// The namespaces of the traps.
const (
	home  = "traps"
	other = "traps-other"
)

// TestRulesAtTheirEdges runs alone, because it binds system:authenticated.
func TestRulesAtTheirEdges(t *testing.T) {
	f := newFixture(t, shared, home, other)
	traps := slices.Concat(subjectTraps(f), ruleTraps(f), nodeTraps(f))
	mirrors := f.mirrorsOfAllCollections()
	t.Run("one process, pods in JSON", func(t *testing.T) {
		checkTraps(newFixture(t, shared).startWeir(mirrors, auditNothing), traps)
	})
	t.Run("shard nodes, pods in protobuf", func(t *testing.T) {
		p := newFixture(t, shared).startProcesses(mirrors)
		// The local authorizer prefers the protobuf mirror, which this watch starts.
		admin := p.caller(p.certificate("admin", "system:masters")).through.WithAccept("application/vnd.kubernetes.protobuf")
		wait.Eventually(t, "pods are mirrored in protobuf", timeout, func() error {
			if got := p.send(admin, watch(pods.path(""))); !got.isServedByMirror() {
				return errors.New(got.String())
			}
			return nil
		})
		checkTraps(p, traps)
	})
}

func checkTraps(p proxy, traps []trap) {
	awaitReady := p.sync(home)
	for _, trap := range traps {
		c := p.caller(trap.credential)
		if trap.want == local {
			p.awaitLocal(c, trap.path)
			continue
		}
		awaitReady()
		var got outcome
		allowed := p.countLocal(func() { got = p.send(c.through, trap.path) })
		upstream := p.send(c.direct, trap.path)
		status := map[decision]int{reviewed: http.StatusOK, denied: http.StatusForbidden}[trap.want]
		if allowed > 0 || got.status != status || upstream.status != status || got.isServedByMirror() != (trap.want == reviewed) {
			p.t.Errorf("%s: %s with the %s: want %d and no local allow; weir: %s after %d local allows; apiserver: %d",
				trap.name, trap.path, c.description, status, got, allowed, upstream.status)
		}
	}
}

func subjectTraps(f fixture) []trap {
	maps, otherMaps := list(core(home, "configmaps")), list(core(other, "configmaps"))
	for _, namespace := range []string{home, other} {
		f.createNamed(core(namespace, "serviceaccounts"), "agent")
	}
	f.createPod(home, newPod("agent", ""))
	f.grant(home, "account", account("", "agent"), readRule("configmaps"))
	f.grant(home, "user", user("edith"), readRule("configmaps"))
	f.grant(home, "group", group("editors"), readRule("configmaps"))
	f.grant(home, "authenticated", group("system:authenticated"), readRule("configmaps", "public"))
	public := list(core(home, "configmaps"), named("public"))
	scoped := credential{description: "token of edith with scopes", token: webhookToken(authenticationv1.UserInfo{
		Username: "edith", Extra: map[string]authenticationv1.ExtraValue{"weir.test/scopes": {"none"}},
	})}
	return []trap{
		{"an account without a namespace has its binding's", f.accountToken(home, "agent", nil), maps, local},
		{"a pod-bound token", f.accountToken(home, "agent", boundTo("Pod", "agent")), maps, local},
		{"an account of that name elsewhere", f.accountToken(other, "agent", nil), maps, denied},
		{"a user with an account's short name", f.certificate("agent"), maps, denied},
		{"a user with an account's full name", f.certificate(accountUser(home, "agent")), maps, local},
		{"a certificate's user", f.certificate("edith"), maps, local},
		{"a token's user", opaqueToken("edith"), maps, local},
		{"a user with an unknown extra field", scoped, maps, reviewed},
		{"a user in capitals", f.certificate("Edith"), maps, denied},
		{"a group", f.certificate("anyone", "editors"), maps, local},
		{"a user with a group's name", f.certificate("editors"), maps, denied},
		{"a group with a user's name", f.certificate("anyone", "edith"), maps, denied},
		{"a binding in another namespace", f.certificate("edith"), otherMaps, denied},
		{"a binding in a namespace, for all namespaces", f.certificate("edith"), list(core("", "configmaps")), denied},
		{"a namespace in the selector", f.certificate("edith"), list(core("", "configmaps"), "metadata.namespace="+home), denied},
		{"a certificate is authenticated", f.certificate("anyone"), public, local},
		{"system:anonymous is not authenticated", f.certificate("system:anonymous"), public, denied},
		{"system:unauthenticated is not authenticated", f.certificate("anyone", "system:unauthenticated"), public, denied},
		{"system:masters", f.certificate("anyone", "system:masters"), otherMaps, local},
		{"a user named system:masters", f.certificate("system:masters"), otherMaps, denied},
	}
}

func ruleTraps(f fixture) []trap {
	maps := core(home, "configmaps")
	f.createNamed(maps, "one")
	holder := func(name string, rules ...rbacv1.PolicyRule) credential {
		f.grant(home, name, user(name), rules...)
		return f.certificate(name)
	}
	bound := func(name string, role rbacv1.RoleRef) credential {
		f.putBinding(home, name, role, user(name))
		return f.certificate(name)
	}
	byName := holder("by-name", readRule("configmaps", "one"))
	emptyName := holder("empty-name", readRule("configmaps", ""))
	lister := holder("lister", rbacv1.PolicyRule{Verbs: []string{"list"}, APIGroups: []string{""}, Resources: []string{"configmaps"}})
	split := holder("split", readRule("configmaps", "one"), readRule("pods"))
	namespaced := holder("namespaced", readRule("namespaces"), readRule("nodes"))

	labels := map[string]string{"aggregate-to": "traps"}
	f.create(rbacRoot+"/clusterroles", rbacv1.ClusterRole{
		ObjectMeta: metav1.ObjectMeta{Name: "traps-part", Labels: labels}, Rules: []rbacv1.PolicyRule{readRule("pods")},
	})
	f.create(rbacRoot+"/clusterroles", rbacv1.ClusterRole{
		ObjectMeta: metav1.ObjectMeta{Name: "traps-whole"}, Rules: []rbacv1.PolicyRule{readRule("configmaps")},
		AggregationRule: &rbacv1.AggregationRule{ClusterRoleSelectors: []metav1.LabelSelector{{MatchLabels: labels}}},
	})
	aggregated := bound("aggregated", clusterRole("traps-whole"))
	urls := f.putRole("", "traps-urls", rbacv1.PolicyRule{Verbs: []string{"*"}, NonResourceURLs: []string{"*"}})
	return []trap{
		{"resourceNames and a get", byName, list(maps + "/one"), local},
		{"resourceNames and a list by name", byName, list(maps, named("one")), local},
		{"resourceNames and a watch by name", byName, watch(maps, named("one")), local},
		{"resourceNames and a /watch/ path with the name", byName, legacyWatch(maps + "/one"), local},
		{"resourceNames and a /watch/ path with a selector", byName, legacyWatch(maps, named("one")), denied},
		{"resourceNames and another name", byName, list(maps, named("two")), denied},
		{"resourceNames and an inequality", byName, list(maps, "metadata.name!=one"), denied},
		{"resourceNames and a whole list", byName, list(maps), denied},
		{"an empty resource name and a whole list", emptyName, list(maps), local},
		{"an empty resource name and a get", emptyName, list(maps + "/one"), denied},
		{"a star is no wildcard among names", holder("star-name", readRule("configmaps", "*")), list(maps + "/one"), denied},
		{"list", lister, list(maps), local},
		{"list does not include watch", lister, watch(maps), denied},
		{"list does not include get", lister, list(maps + "/one"), denied},
		{"rules are not combined", split, list(maps), denied},
		{"a star among resources", holder("star", readRule("*")), list(maps), local},
		{"a resource of that name in another group", f.certificate("star"), list(lookalikes("configmaps").path(home)), denied},
		{"subresources", holder("subresources", readRule("pods/status"), readRule("*/status"), readRule("pods/*")), list(core(home, "pods")), denied},
		{"non-resource URLs", bound("urls", urls), list(maps), denied},
		{"a namespace is in itself", namespaced, list("/api/v1/namespaces/" + home), local},
		{"a list of namespaces is in none", namespaced, list("/api/v1/namespaces", named(home)), denied},
		{"a binding in a namespace and a cluster-scoped resource", namespaced, list("/api/v1/nodes"), denied},
		{"an aggregated role has its stored rules", aggregated, list(maps), local},
		{"an aggregated role has no other rules", aggregated, list(core(home, "pods")), denied},
		{"a cluster role that is bound in one namespace", aggregated, list(core(other, "configmaps")), denied},
		{"a missing role with a cluster role's name", bound("no-role", role("traps-whole")), list(maps), denied},
		{"a missing cluster role with a role's name", bound("no-cluster-role", clusterRole("star")), list(maps), denied},
	}
}

func nodeTraps(f fixture) []trap {
	const own, foreign = "trap-1", "trap-2"
	pods, maps := core("", "pods"), core(home, "configmaps")
	f.createNamed("/api/v1/nodes", own)
	f.createPod(home, asMirrorPod(newPod("static", own, reference{volume, "static"}, reference{secretVolume, "static"})))
	f.createPod(home, newPod("foreign", foreign, reference{volume, "foreign"}, reference{secretVolume, "foreign"}))
	f.createPod(home, newPod("pending", "", reference{volume, "pending"}))
	kubelet := f.kubelet(own)
	traps := []trap{
		{"its Node", kubelet, list("/api/v1/nodes/" + own), local},
		{"its Node by selector", kubelet, watch("/api/v1/nodes", named(own)), local},
		{"another Node", kubelet, watch("/api/v1/nodes", named(foreign)), denied},
		{"all Nodes", kubelet, list("/api/v1/nodes"), denied},
		{"its pods", kubelet, list(pods, onNode(own)), local},
		{"its pods with a token", opaqueToken(nodePrefix+own, nodesGroup), watch(pods, onNode(own)), local},
		{"its pods on a /watch/ path", kubelet, legacyWatch(pods, onNode(own)), denied},
		{"a get with its pods' selector", kubelet, list(core(home, "pods")+"/foreign", onNode(own)), denied},
		{"its name in a label selector", kubelet, list(pods) + "&labelSelector=" + onNode(own), denied},
		{"its selector in second place", kubelet, list(pods, onNode(foreign)) + "&fieldSelector=" + onNode(own), denied},
		{"the pods of all other nodes", kubelet, list(pods, "spec.nodeName!="+own), denied},
		{"another node's pods", kubelet, list(pods, onNode(foreign)), denied},
		{"all pods", kubelet, list(pods), denied},
		{"services", kubelet, watch(core("", "services")), local},
		{"CSI drivers", kubelet, watch("/apis/storage.k8s.io/v1/csidrivers"), local},
		{"runtime classes", kubelet, watch("/apis/node.k8s.io/v1/runtimeclasses"), local},
		{"services of another group", kubelet, list(lookalikes("services").path("")), denied},
		{"a node's name without the group", f.certificate(nodePrefix + own), list(pods, onNode(own)), denied},
		{"the group without the prefix", f.certificate(own, nodesGroup), list(pods, onNode(own)), denied},
		{"an empty name and unscheduled pods", f.kubelet(""), list(pods, onNode("")), denied},
		{"an empty name and services", f.kubelet(""), list(core("", "services")), denied},
		{"an empty name and an unscheduled pod's config map", f.kubelet(""), list(maps, named("pending")), denied},
		{"a mirror pod's config map", kubelet, watch(maps, named("static")), denied},
		{"another node's config map", kubelet, watch(maps, named("foreign")), denied},
		{"its config map's name in another namespace", kubelet, watch(core(other, "configmaps"), named(string(volume))), denied},
		{"its config map's name in all namespaces", kubelet, watch(core("", "configmaps"), named(string(volume))), denied},
		{"its config map's name in another group", kubelet, watch(lookalikes("configmaps").path(home), named(string(volume))), denied},
		{"all config maps", kubelet, list(maps), denied},
		{"a mirror pod's secret", kubelet, watch(core(home, "secrets"), named("static")), denied},
		{"another node's secret", kubelet, watch(core(home, "secrets"), named("foreign")), denied},
		{"its secret's name in another namespace", kubelet, watch(core(other, "secrets"), named(string(secretVolume))), denied},
		{"its secret's name in all namespaces", kubelet, watch(core("", "secrets"), named(string(secretVolume))), denied},
		{"a get of its mirror pod", kubelet, list(core(home, "pods") + "/static"), local},
		{"a get of an unscheduled pod", kubelet, list(core(home, "pods") + "/pending"), denied},
		{"its pod's name in all namespaces", kubelet, list(pods, named("static")), denied},
		{"its resource slices", kubelet, watch(resourceSlices.path(""), onNode(own)), local},
		{"another node's resource slices", kubelet, watch(resourceSlices.path(""), onNode(foreign)), denied},
		{"its certificate requests", kubelet, watch(podCertificates.path(""), onNode(own)), local},
		{"another node's certificate requests", kubelet, watch(podCertificates.path(""), onNode(foreign)), denied},
		{"all secrets", kubelet, list(core(home, "secrets")), denied},
	}
	for _, field := range slices.Concat(configMapFields, secretFields, []field{volumeName, driverSecret}) {
		asMap, asSecret := denied, denied
		switch {
		case field == ephemeralEnv:
			asMap = reviewed
		case field == driverSecret:
			asSecret = reviewed
		case slices.Contains(configMapFields, field):
			asMap = local
		case slices.Contains(secretFields, field):
			asSecret = local
		}
		name := string(field)
		f.createPod(home, newPod(name, own, reference{field, name}))
		traps = append(traps,
			trap{"a config map's name in " + name, kubelet, watch(maps, named(name)), asMap},
			trap{"a secret's name in " + name, kubelet, watch(core(home, "secrets"), named(name)), asSecret})
	}
	return traps
}
