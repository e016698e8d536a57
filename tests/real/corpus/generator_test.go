// The random request generator.

package corpus

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strings"
)

// generator produces random valid and invalid read requests, deterministically for a seed.
type generator struct {
	random *rand.Rand
	// futures is the remaining budget of requests for a future revision, each of which blocks for 3 s.
	futures int
}

// apiResource is a resource to request.
type apiResource struct {
	path, resource string
	isNamespaced   bool
}

// The paths to request. Mirrored resources with many objects are repeated to weight them.
var (
	core          = "/api/v1"
	mirroredPaths = []apiResource{
		{core, "pods", true}, {core, "pods", true}, {core, "pods", true}, {core, "configmaps", true}, {core, "configmaps", true}, {core, "configmaps", true},
		{core, "secrets", true}, {core, "services", true}, {core, "serviceaccounts", true}, {core, "endpoints", true}, {core, "nodes", false}, {core, "nodes", false},
		{core, "namespaces", false}, {"/apis/apps/v1", "replicasets", true}, {"/apis/apps/v1", "deployments", true}, {"/apis/batch/v1", "jobs", true},
		{"/apis/rbac.authorization.k8s.io/v1", "clusterroles", false}, {"/apis/discovery.k8s.io/v1", "endpointslices", true},
		{"/apis/metering.weir.test/v1", "gauges", true}, {"/apis/metering.weir.test/v1", "gauges", true}, {"/apis/metering.weir.test/v1beta1", "gauges", true},
		{"/apis/metering.weir.test/v1", "depots", false}, {core, "events", true}, {"/apis/events.k8s.io/v1", "events", true},
	}
	unmirroredPaths = []apiResource{
		{"/apis/coordination.k8s.io/v1", "leases", true}, {core, "replicationcontrollers", true},
		{"/apis/networking.k8s.io/v1", "ingresses", true}, {"/apis/rbac.authorization.k8s.io/v1", "roles", true}, {core, "persistentvolumes", false},
		{core, "podtemplates", true}, {"/apis/scheduling.k8s.io/v1", "priorityclasses", false},
	}
	oddPaths = []string{
		"/api/v1/nothing", "/apis/nothing/v1/things", "/apis/apps/v9/deployments", "/apis/metering.weir.test/v1/nothing", "/apis/metering.weir.test/v3/gauges", "/api", "/apis",
		"/api/v1", "/apis/apps", "/apis/apps/v1", "/version", "/livez", "/api/v1/", "/api/v1//pods", "//api/v1/pods", "/api/v1/pods//", "/api/v1/namespaces//configmaps",
		"/api/v1/namespaces/orchard/", "/api/v1/namespaces/orchard%2Fpods", "/api/v1/namespaces/orch%61rd/pods", "/api/v1/namespaces/orchard/pods/web%2D1", "/api/v1/pods/web",
		"/api/v1/watch", "/api/v1/watch/nothing", "/api/v1/namespaces/orchard/nodes", "/api/v1/nodes/plot-1/pods", "/api/v1/namespaces/orchard/pods/web/status",
		"/apis/metering.weir.test/v1/namespaces/orchard/gauges/barrel-a/scale", "/api/v1/%70ods", "/api/v1/Pods", "/api/v1/namespaces/orchard/pods/%2e%2e", "/api/v1/namespaces/../pods",
		"/nothing", "/openapi/v3", "/api/v1/namespaces/orchard/pods;x=1", "/api/v1/pods.json",
	}
)

// Option values. Placeholders in braces are expanded before the request is sent.
var (
	namespaces     = []string{"orchard", "orchard", "harbor", "harbor", "orchard-a", "empty-lot", "no-such", "default", "Orchard", "a.b"}
	names          = []string{"web", "web-1", "crane-0", "settings", "n-1", "n-17", "barrel-a", "tank-1", "plot-1", "east", "nothing", "No!", "a%2Fb", "orchard"}
	recentVersions = []string{"{rv}", "{rv}", "{rv-1}", "{rv-2}", "{rv-5}", "{rv-20}", "{h}"}
	versions       = []string{"0", "0", "0", "1", "{expired}", "00", "9223372036854775807", "abc", "-1", "18446744073709551616", "9223372036854775808", "", "1.0", "%2B1", "0x10", "{expired}"}
	futureVersions = []string{"{rv+1000000}", "{rv+100000}"}
	matches        = []string{"Exact", "NotOlderThan", "NotOlderThan", "exact", "Foo", ""}
	limits         = []string{"1", "2", "3", "7", "500", "0", "-1", "", "x", "1.5", "9223372036854775807", "9223372036854775808", "03"}
	flags          = []string{"1", "true", "true", "false", "0", "", "t", "TRUE", "no", "2"}
	timeouts       = []string{"1", "1", "1", "2", "0", "", "x", "1s", "1.5", "99999999999999999999"}
	prettyValues   = []string{"1", "true", "false", "0", "", "x"}
	labels         = []string{
		"app=web", "app!=web", "app==crane", "app in (web,db)", "app in (web, db),size", "app notin (web)", "!app", "app", "odd>3", "odd<3", "color=red,odd", "color=", "color",
		"app=web,app=db", "a=b=c", "-a", "a in (b", "a,,b", "x/y/z", "a in ()", " ", "app =web", "App=web", "a>x", "app=web,", ",", "app in (web),!size", "a=" + strings.Repeat("x", 64),
		"weir.test/owner=team.1", "weir.test/owner", "exists(a)", "app=\u00fc", "app!=", "(app)", "app notin ()", "app in(web)",
	}
	fields = []string{
		"metadata.name=web", "metadata.name=n-1", "metadata.name!=web", "metadata.namespace=orchard", "metadata.namespace!=orchard", "metadata.namespace=harbor,metadata.name=crane-0",
		"spec.nodeName=plot-1", "spec.nodeName=", "spec.nodeName!=plot-1", "status.phase=Pending", "status.phase!=Running", "type=Opaque", "spec.color=red", "spec.color!=red,spec.level=55",
		"spec.armed=true", "spec.restartPolicy=Always", "status.podIP=", "metadata.uid=x", "a", "", ",", "metadata.name==settings", `metadata.name=a\,b`, "metadata.name in (a)",
		"metadata.name=web,metadata.name=db-0", "involvedObject.name=web-1", "reason=Pulled", "spec.unschedulable=false", "status.successful=0", "metadata.name=no!", "=", "a=b",
		`metadata.name=\x`, "metadata.name=web,metadata.namespace=", "spec.schedulerName=default-scheduler", "spec.hostNetwork=true", "spec.clusterIP=None",
	}
	pages = []string{
		"/api/v1/pods?limit=5", "/api/v1/namespaces/orchard/pods?limit=3", "/apis/metering.weir.test/v1/gauges?limit=3", "/api/v1/configmaps?limit=4",
		"/api/v1/namespaces/orchard-a/configmaps?limit=4", "/api/v1/nodes?limit=1", "/api/v1/pods?limit=2&labelSelector=app%3Dweb", "/api/v1/events?limit=2",
	}
	keys          = []string{"/harbor/crane-1", "orchard/web", "web", "/zzz", "n-1", "a//b", "../a", "", "/"}
	invalidTokens = []string{"garbage", "e30", "e30=", "%25", "!!!!", "eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6MCwic3RhcnQiOiJhIn0", "bnVsbA", "IiI", "W10"}
	accepts       = []string{
		"application/json", "application/json", "application/json", "application/vnd.kubernetes.protobuf", "application/vnd.kubernetes.protobuf,application/json",
		"application/json;as=Table;g=meta.k8s.io;v=v1", "application/json;as=Table;g=meta.k8s.io;v=v1,application/json", "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
		"application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1", "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
		"application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;g=meta.k8s.io;v=v1", "application/yaml", "*/*", "application/*", "text/html", "application/json;stream=watch", "application/cbor",
		"APPLICATION/JSON", "application/json;q=0.1,application/yaml", "application/json;as=Table;v=v9;g=meta.k8s.io,application/json", "application/json; charset=utf-8", ",", "",
		"application/json;pretty=1", "application/yaml,application/json", "text/*,*/*;q=0.1", "application/json;q=0", "application/json;as=Foo", "application",
		"application/json;later=1", "application/json;drop=metadata.managedFields",
	}
	shards = []string{
		"shardRange(object.metadata.uid, '0x0000000000000000', '0x8000000000000000')", "shardRange(object.metadata.uid, '0x8000000000000000', '0x10000000000000000')",
		"shardRange(object.metadata.namespace, '0x0000000000000000', '0x8000000000000000')", "shardRange(object.metadata.uid, '0x0', '0x8')", "bad", " ", "",
		"shardRange(object.metadata.uid, '0x2000000000000000', '0x4000000000000000') || shardRange(object.metadata.uid, '0xc000000000000000', '0x10000000000000000')",
		"shardRange(object.metadata.name, '0x0000000000000000', '0x8000000000000000')", "shardRange(object.metadata.uid,'0x8000000000000000','0x0000000000000000')",
	}
	agents          = []string{"curl/8", "Mozilla/5.0 (X)", "Wget/1", "kubectl/v1", "curl"}
	acceptEncodings = []string{"gzip", "gzip, deflate", "gzip;q=1.0", "identity", "*", "br", "GZIP"}
	callers         = []string{"bob", "bob", "cert:alice", "none"}
	methods         = []string{http.MethodHead, http.MethodHead, http.MethodOptions, http.MethodTrace}
)

func newGenerator(seed uint64, futures int) *generator {
	return &generator{rand.New(rand.NewPCG(seed, 0)), futures}
}

// next returns the next random request.
func (g *generator) next(number int) row {
	r := row{id: fmt.Sprint("random-", number), method: http.MethodGet, header: http.Header{"Accept": nil}, auth: "admin"}
	var query []string
	switch form := g.random.IntN(20); {
	case form == 0:
		r.path = pickOne(g, oddPaths)
		query = g.listOptions()
	case form < 4:
		r.path = g.collection("") + "/" + pickOne(g, names)
		query = g.getOptions()
	case form < 13:
		r.path = g.collection("")
		query = g.listOptions()
	case form < 19:
		r.path = g.collection("")
		query = g.watchOptions()
	default:
		r.path = g.collection("/watch")
		if query = g.watchOptions()[1:]; g.oneIn(3) {
			r.path += "/" + pickOne(g, names)
		}
	}
	if g.oneIn(40) {
		r.path += "/"
	}
	r.path += g.encodeQuery(query)
	g.randomizeEnvelope(&r)
	return r
}

// randomizeEnvelope randomizes the request's headers, user and method.
func (g *generator) randomizeEnvelope(r *row) {
	if g.oneIn(3) {
		r.header["Accept"] = []string{pickOne(g, accepts)}
	}
	if g.oneIn(10) {
		r.header["User-Agent"] = []string{pickOne(g, agents)}
	}
	if g.oneIn(12) {
		r.header["Accept-Encoding"] = []string{pickOne(g, acceptEncodings)}
	}
	if g.oneIn(15) {
		r.auth = pickOne(g, callers)
	}
	if g.oneIn(50) {
		r.method = pickOne(g, methods)
	}
}

// collection returns a random collection path. prefix is "/watch" for the deprecated watch paths.
func (g *generator) collection(prefix string) string {
	k := pickOne(g, mirroredPaths)
	if g.oneIn(12) {
		k = pickOne(g, unmirroredPaths)
	}
	path := k.path + prefix
	if k.isNamespaced && !g.oneIn(3) {
		path += "/namespaces/" + pickOne(g, namespaces)
	}
	return path + "/" + k.resource
}

func (g *generator) listOptions() []string {
	var query []string
	g.maybe(&query, 3, "limit", limits)
	if g.oneIn(2) {
		query = append(query, g.version())
		g.maybe(&query, 3, "resourceVersionMatch", matches)
	}
	if g.oneIn(8) {
		query = append(query, "continue="+g.token())
	}
	g.selectors(&query)
	g.maybe(&query, 30, "resourceVersionMatch", matches)
	g.maybe(&query, 40, "sendInitialEvents", flags)
	g.maybe(&query, 60, "watch", []string{"0", "false", "False"})
	g.maybe(&query, 20, "includeObject", []string{"None", "Object", "Metadata", "x"})
	g.maybe(&query, 30, "allowWatchBookmarks", flags)
	g.maybe(&query, 30, "timeoutSeconds", []string{"5", "x", "", "60"})
	g.common(&query)
	return query
}

// watchOptions returns random watch options, with the watch parameter first.
func (g *generator) watchOptions() []string {
	query := []string{"watch=" + pickOne(g, []string{"1", "true", "true", "", "t", "TRUE", "yes"})}
	if !g.oneIn(4) {
		query = append(query, g.version())
	}
	if g.oneIn(4) {
		query = append(query, "sendInitialEvents="+pickOne(g, []string{"true", "true", "true", "false", "", "1"}))
		query = append(query, "resourceVersionMatch="+pickOne(g, []string{"NotOlderThan", "NotOlderThan", "NotOlderThan", "Exact", ""}))
	}
	g.maybe(&query, 2, "timeoutSeconds", timeouts)
	g.maybe(&query, 2, "allowWatchBookmarks", flags)
	g.selectors(&query)
	g.maybe(&query, 30, "limit", limits)
	g.maybe(&query, 40, "continue", invalidTokens)
	g.maybe(&query, 40, "resourceVersionMatch", matches)
	g.common(&query)
	return query
}

func (g *generator) getOptions() []string {
	var query []string
	if !g.oneIn(3) {
		query = append(query, g.version())
	}
	g.maybe(&query, 20, "export", flags)
	g.maybe(&query, 15, "watch", flags)
	g.maybe(&query, 10, "labelSelector", labels)
	g.maybe(&query, 20, "limit", limits)
	g.common(&query)
	return query
}

func (g *generator) selectors(query *[]string) {
	g.maybe(query, 3, "labelSelector", labels)
	g.maybe(query, 3, "fieldSelector", fields)
	// Frequent, because weir cannot leave the edge cases of a sharded read to the apiserver.
	g.maybe(query, 6, "shardSelector", shards)
}

func (g *generator) common(query *[]string) {
	g.maybe(query, 10, "pretty", prettyValues)
	g.maybe(query, 40, "timeout", []string{"5s", "0", "x", "100s", "-1s", ""})
	g.maybe(query, 40, "unknown", []string{"1", ""})
}

// version returns a random resourceVersion parameter, most often one inside the window.
func (g *generator) version() string {
	switch {
	case g.futures > 0 && g.oneIn(60):
		g.futures--
		return "resourceVersion=" + pickOne(g, futureVersions)
	case g.oneIn(2):
		return "resourceVersion=" + pickOne(g, recentVersions)
	default:
		return "resourceVersion=" + pickOne(g, versions)
	}
}

func (g *generator) token() string {
	switch g.random.IntN(6) {
	case 0:
		return pickOne(g, invalidTokens)
	case 1:
		return fmt.Sprintf("{token:%s:%s}", pickOne(g, []string{"-1", "{rv}", "{rv-3}", "{h}", "{expired}", "-7", "0"}), pickOne(g, keys))
	case 2, 3:
		return "{weir:" + pickOne(g, pages) + "}"
	default:
		return "{continue:" + pickOne(g, pages) + "}"
	}
}

// encodeQuery builds the query string in random order, sometimes with a duplicate or malformed parameter.
func (g *generator) encodeQuery(query []string) string {
	g.random.Shuffle(len(query), func(i, j int) { query[i], query[j] = query[j], query[i] })
	if len(query) > 0 && g.oneIn(12) {
		query = append(query, pickOne(g, query))
	}
	if g.oneIn(20) {
		query = append(query, pickOne(g, []string{"a=%zz", "%", "&", "=", "limit=%", "a;b=1", "labelSelector=%ff", "watch", "pretty", "resourceVersion=%zz", "%6cimit=1", "limit=+1", "LIMIT=1"}))
	}
	if len(query) == 0 {
		return ""
	}
	return "?" + strings.Join(query, "&")
}

// maybe adds the option with probability 1/n.
func (g *generator) maybe(query *[]string, n int, name string, values []string) {
	if !g.oneIn(n) {
		return
	}
	value := url.QueryEscape(pickOne(g, values))
	if g.oneIn(3) {
		value = strings.ReplaceAll(value, "+", "%20")
	}
	*query = append(*query, name+"="+value)
}

func (g *generator) oneIn(n int) bool { return g.random.IntN(n) == 0 }

func pickOne[T any](g *generator, values []T) T { return values[g.random.IntN(len(values))] }
