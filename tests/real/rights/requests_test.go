// The fixed set of requests.

package rights

import (
	"net/http"
	"net/url"

	"weir.dev/tests/real/internal/client"
)

// responseSource is the expected response source for an authorized request.
type responseSource int

const (
	sourceUpstream responseSource = iota
	sourceMirror
	// sourceEither allows both sources, for example because a proof may time out.
	sourceEither
)

// readRequest is a request without a caller.
type readRequest struct {
	path   string
	header http.Header
	source responseSource
	// isSharded is set if the request has a shard selector, which this upstream ignores.
	isSharded bool
}

// collection is a resource under test, with sample objects and selectors.
type collection struct {
	root, plural string
	ns, other    string         // namespaces; "" if cluster-scoped
	name         string         // an existing object
	field, label string         // selectors that match some objects
	source       responseSource // expected response source
}

var collections = []collection{
	{root: "/api/v1", plural: "configmaps", ns: "lock", other: "lock-a", name: "levels", field: "metadata.namespace!=dry", label: "app=pump", source: sourceMirror},
	{root: "/api/v1", plural: "secrets", ns: "lock", other: "lock-a", name: "key", field: "type=Opaque", label: "app=pump", source: sourceMirror},
	{root: "/api/v1", plural: "pods", ns: "lock", other: "lock-a", name: "pump", field: "spec.nodeName=gate-1", label: "app in (pump,lamp),tier", source: sourceMirror},
	{root: "/apis/metering.weir.test/v1", plural: "gauges", ns: "lock", other: "lock-a", name: "north", field: "spec.color=red", label: "app!=lamp", source: sourceMirror},
	{root: "/api/v1", plural: "nodes", name: "gate-1", field: "spec.unschedulable=true", label: "bank", source: sourceMirror},
	{root: "/apis/metering.weir.test/v1", plural: "depots", name: "east", field: "metadata.name!=west", label: "bank=right", source: sourceMirror},
	{root: "/api/v1", plural: "services", ns: "lock", other: "lock-a", name: "pump", field: "spec.clusterIP=None", label: "app", source: sourceUpstream},
}

// path returns the collection path for a namespace, or for all namespaces if it is empty.
func (c collection) path(ns string) string {
	return client.CollectionPath(c.root, ns, c.plural)
}

// legacyWatchPath returns the deprecated /watch/ path.
func (c collection) legacyWatchPath(ns string) string {
	return client.CollectionPath(c.root+"/watch", ns, c.plural)
}

const (
	shortWatch = "&watch=1&timeoutSeconds=1"
	// shortWatchList requests a streaming list.
	shortWatchList = shortWatch + "&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"
)

// requests returns the requests for a collection.
func (c collection) requests() []readRequest {
	here, all := c.path(c.ns), c.path("")
	field, label := "&fieldSelector="+url.QueryEscape(c.field), "&labelSelector="+url.QueryEscape(c.label)
	named := "&fieldSelector=metadata.name%3D" + c.name
	newRequests := func(paths ...string) (all []readRequest) {
		for _, path := range paths {
			all = append(all, readRequest{path: path, source: c.source})
		}
		return all
	}
	found := newRequests(
		all+"?resourceVersion=0", here+"?resourceVersion=0"+named, here+"?resourceVersion=0"+field, all+"?resourceVersion=0"+label+field,
		here+"?resourceVersion=0&limit=1", here+"/"+c.name+"?resourceVersion=0",
		all+"?resourceVersion=0"+shortWatch, here+"?resourceVersion=0"+shortWatch+named, here+"?resourceVersion=0"+shortWatch+field,
		c.legacyWatchPath(c.ns)+"?resourceVersion=0&timeoutSeconds=1", c.legacyWatchPath(c.ns)+"/"+c.name+"?resourceVersion=0&timeoutSeconds=1"+label,
		here+"?resourceVersion=0"+shortWatchList+label,
	)
	if c.ns != "" {
		found = append(found, newRequests(c.path(c.ns)+"?resourceVersion=0", c.path(c.other)+"?resourceVersion=0", c.path(c.other)+"?resourceVersion=0"+shortWatch,
			c.path("absent")+"?resourceVersion=0")...)
	}
	if c.source == sourceMirror {
		found = append(found, readRequest{path: here, source: sourceEither}, readRequest{path: here + "?" + named[1:], source: sourceEither},
			readRequest{path: here + "?" + shortWatchList[1:] + named, source: sourceEither},
			readRequest{path: here + "?resourceVersion=0" + wholeShard, source: sourceMirror, isSharded: true})
	}
	// These may be forwarded: missing objects, and requests that a mirror does not support.
	for _, path := range []string{
		here + "/absent?resourceVersion=0", here + "/" + c.name, here + "/" + c.name + "/status", here + "?resourceVersion=x",
		here + "?resourceVersion=0&fieldSelector=a%3Db%3Dc", here + "?resourceVersion=0&labelSelector=%21%21", "/" + here + "?resourceVersion=0",
		c.legacyWatchPath("") + "/" + c.name + "?resourceVersion=0&timeoutSeconds=1", c.legacyWatchPath("lock") + "/" + c.name + "?resourceVersion=0&timeoutSeconds=1",
	} {
		found = append(found, readRequest{path: path, source: sourceEither})
	}
	return found
}

// wholeShard is a shard selector that covers the entire hash space.
var wholeShard = "&shardSelector=" + url.QueryEscape("shardRange(object.metadata.uid,'0x0000000000000000','0x10000000000000000')")

// encodings are Accept headers for which upstream formats errors differently.
var encodings = []string{
	"application/json", "application/yaml", "application/vnd.kubernetes.protobuf", "application/vnd.kubernetes.protobuf;q=0.1,application/json",
	"application/json;as=Table;v=v1;g=meta.k8s.io,application/json", "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io",
	"application/cbor", "text/html", "*/*", "application/json;pretty=1", "image/png, application/*;q=0.2", "",
}

// otherRequests returns requests for unmirrored and non-canonical paths, and in other encodings.
func otherRequests() []readRequest {
	var all []readRequest
	for _, path := range []string{
		"/", "/api", "/api/v1", "/apis", "/apis/apps/v1", "/version", "/healthz", "/nothing", "/openapi/v2/none", "/metrics/none",
		"/api/v1/namespaces/lock", "/api/v1/namespaces/lock/pods/pump/log", "/apis/apps/v1/namespaces/lock/deployments/pump/scale",
		"/api/v1/namespaces/lock/nothing?resourceVersion=0", "/apis/none.test/v1/namespaces/lock/things?watch=1",
		"/api/v1/namespaces/lock/nodes?resourceVersion=0", "/api/v1/nodes/gate-1/proxy/pods", "/api/v1/namespaces/lock%2Fsecrets?resourceVersion=0",
		"/api/v1/namespaces/lock/configmaps/../secrets?resourceVersion=0", "/api/v1/namespaces/lock/./secrets?resourceVersion=0",
		"/api/v1/namespaces/lock/%73ecrets?resourceVersion=0", "/api/v1/namespaces//secrets?resourceVersion=0", "/API/V1/secrets?resourceVersion=0",
		"/api/v1/namespaces/lock/configmaps;x/levels?resourceVersion=0", "/api/v1/namespaces/lock/configmaps%2f..%2fsecrets?resourceVersion=0",
	} {
		all = append(all, readRequest{path: path, source: sourceEither})
	}
	for _, accept := range encodings {
		for _, path := range []string{"/api/v1/namespaces/lock/secrets?resourceVersion=0", "/api/v1/configmaps?resourceVersion=0" + shortWatch, "/nothing?pretty=1"} {
			all = append(all, readRequest{path: path, header: http.Header{"Accept": {accept}}, source: sourceEither})
		}
	}
	return all
}
