// Generators of random callers and requests.

package rights

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

// perCaller is the number of requests per random caller. Its permissions are created once, beforehand.
const perCaller = 8

// randomCallers returns the number of random callers.
func randomCallers() int { return modes.Pick(400, 5_000) / perCaller }

func randomToken(number int) string { return fmt.Sprint("random-", number) }

// randomGroup returns a group that contains only this caller.
func randomGroup(number int) string { return fmt.Sprint("random-group-", number) }

// sharesName reports whether the caller is a kubelet. Several kubelets share each node name.
func sharesName(number int) bool { return number%10 == 0 }

// randomUser returns a random caller's user name and groups.
func randomUser(number int) (name, groups string) {
	groups = randomGroup(number)
	if sharesName(number) {
		return fmt.Sprintf("system:node:gate-%d", 1+number/10%3), groups + ",system:nodes"
	}
	switch number % 10 {
	case 1:
		return fmt.Sprint("system:serviceaccount:lock:random-", number), groups + ",system:serviceaccounts"
	case 2:
		return fmt.Sprintf("r ö/%%2f\"%d", number), groups
	default:
		return fmt.Sprint("random-", number), groups
	}
}

func randomTokens() []string {
	var lines []string
	for number := range randomCallers() {
		name, groups := randomUser(number)
		lines = append(lines, tokenLine(randomToken(number), name, fmt.Sprint("random-", number), groups))
	}
	return lines
}

// generator is the random source for one caller.
type generator struct{ *rand.Rand }

func newGenerator(number int) generator {
	return generator{rand.New(rand.NewPCG(modes.Seed(), uint64(number)))}
}

func (d generator) chance(percent int) bool { return d.IntN(100) < percent }

func pick[T any](d generator, from ...T) T { return from[d.IntN(len(from))] }

// pickSome picks one or more values.
func pickSome(d generator, from ...string) []string {
	taken := []string{pick(d, from...)}
	for d.chance(40) {
		taken = append(taken, pick(d, from...))
	}
	return taken
}

var (
	namespaces = []string{"lock", "lock-a", "dry"}
	resources  = []string{"configmaps", "secrets", "pods", "gauges", "nodes", "depots", "services", "namespaces", "pods/log", "pods/status", "*"}
)

// caller returns a caller with random permissions.
func (d generator) caller(number int) caller {
	name, _ := randomUser(number)
	c := caller{name: name, token: randomToken(number), isRBACOnly: true}
	for range d.IntN(5) {
		c.grants = append(c.grants, d.grant(number, name))
	}
	if d.chance(50) {
		for range 1 + d.IntN(3) {
			c.webhookRules = append(c.webhookRules, d.webhookRule())
		}
	}
	return c
}

func (d generator) grant(number int, name string) grant {
	g := grant{Subject: group(randomGroup(number)), Namespace: pick(d, "", "", "lock", "lock", "lock-a", "dry"), IsBorrowed: d.chance(30)}
	if d.chance(50) && !strings.HasPrefix(name, "system:node:") {
		g.Subject = user(name)
	}
	for range 1 + d.IntN(3) {
		verbs := pickSome(d, "get", "list", "watch", "*")
		if d.chance(50) {
			verbs = reads
		}
		rule := policyRule(verbs, pickSome(d, "", "", "metering.weir.test", "*", "*"), append(pickSome(d, resources...), pickSome(d, resources...)...))
		if d.chance(20) {
			rule.ResourceNames = pickSome(d, "levels", "names", "pump", "pump-1", "key", "north", "gate-1", "east", "lock")
		}
		g.Rules = append(g.Rules, rule)
	}
	if d.chance(10) {
		g.Rules = append(g.Rules, rbacv1.PolicyRule{Verbs: []string{"impersonate"}, APIGroups: core, Resources: []string{"users", "groups"}})
	}
	return g
}

func (d generator) webhookRule() webhookRule {
	maybe := func(values ...string) string {
		if d.chance(50) {
			return ""
		}
		return pick(d, values...)
	}
	return webhookRule{
		Effect: pick(d, allow, allow, allow, deny, deny, muddle), Verb: maybe("get", "list", "watch"),
		Resource: maybe("configmaps", "secrets", "pods", "gauges", "nodes", "services"), Namespace: maybe(namespaces...),
		Name: maybe("", "levels", "pump", "key", "north"), Field: maybe("any", "none", "spec.nodeName=gate-1", "metadata.name=pump", "spec.color=red"),
		Label: maybe("any", "none", "app=pump", "app!=lamp", "tier Exists "),
	}
}

// request returns a random request, which may be malformed.
func (d generator) request() readRequest {
	c := pick(d, collections...)
	ns := c.ns
	if c.ns != "" {
		ns = pick(d, append(namespaces, "", "lock", "absent")...)
	}
	path := c.path(ns)
	query := pick(d, "resourceVersion=0", "resourceVersion=0", "resourceVersion=0", "", "resourceVersion=0&resourceVersionMatch=NotOlderThan")
	switch d.IntN(10) {
	case 0, 1:
		path += "/" + pick(d, c.name, c.name, "absent")
	case 2:
		path += "/" + c.name + pick(d, "/status", "/log", "/scale", "/nothing")
	case 3:
		path = c.legacyWatchPath(ns) + pick(d, "", "/"+c.name)
	case 4, 5:
		query += shortWatch
	case 6:
		query = "resourceVersion=0" + shortWatchList
	}
	// Add a timeout in case the request is a watch.
	query = strings.Trim(query+d.selectors(c), "&") + "&timeoutSeconds=1"
	return readRequest{path: d.nonCanonical(path) + "?" + strings.TrimPrefix(query, "&"), header: d.header(), source: sourceEither}
}

func (d generator) selectors(c collection) string {
	var text string
	if d.chance(35) {
		text += "&fieldSelector=" + url.QueryEscape(pick(d, c.field, "metadata.name="+c.name, "metadata.name!="+c.name,
			"metadata.namespace=lock", "metadata.name="+c.name+","+c.field, "a=b=c", "spec.nodeName=gate-1", "metadata.name in (a)", ""))
	}
	if d.chance(30) {
		text += "&labelSelector=" + url.QueryEscape(pick(d, c.label, "app=pump", "app!=lamp", "tier", "!tier", "app in (pump)", "a b", "x,,y", ""))
	}
	if d.chance(10) {
		text += "&" + pick(d, "limit=1", "limit=x", "pretty=1", "fieldSelector=metadata.name%3Dother", "x=%zz", "watch=false", "timeout=30s", "sendInitialEvents=true")
	}
	return text
}

// nonCanonical occasionally rewrites a path into a non-canonical form.
func (d generator) nonCanonical(path string) string {
	if !d.chance(12) {
		return path
	}
	return pick(d, strings.Replace(path, "/v1/", "//v1/", 1), path+"/", strings.Replace(path, "lock", "%6cock", 1),
		strings.Replace(path, "/namespaces/", "/namespaces/./", 1), strings.Replace(path, "/v1/", "/v1/watch/", 1), "/"+path,
		strings.Replace(path, "/namespaces/lock/", "/namespaces/dry/../lock/", 1), strings.Replace(path, "/v1/", "/v2/", 1))
}

func (d generator) header() http.Header {
	header := http.Header{}
	if d.chance(15) {
		header["Accept"] = []string{pick(d, encodings...)}
	}
	if d.chance(8) {
		header["Impersonate-User"] = []string{pick(d, "reader", "bob", "admin", "system:node:gate-1", "")}
		if d.chance(50) {
			header["Impersonate-Group"] = []string{pick(d, "readers", "system:masters", "devs")}
		}
	}
	if d.chance(3) {
		header["Authorization"] = []string{pick(d, "", "Bearer ", "Bearer wrong", "Basic x", "Bearer "+cluster.BobToken)}
	}
	if d.chance(3) {
		header["X-Remote-User"] = []string{"admin"}
	}
	return header
}
