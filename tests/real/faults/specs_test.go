// The types of watch under test.

package faults

import (
	"fmt"
	"hash/fnv"
	"net/url"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/record"
)

// watchSpec is a watcher's request and the matcher for its expected objects.
type watchSpec struct {
	name      string
	kind      resource
	ns        string
	selector  string // query, without a leading &
	match     record.Matcher
	watchList bool // use a streaming list instead of a list
	slow      bool // reads in bursts
}

// path is the spec's collection with a query.
func (f watchSpec) path(format string, args ...any) string {
	query := fmt.Sprintf(format, args...)
	if f.selector != "" {
		query += "&" + f.selector
	}
	return f.kind.collectionPath(f.ns) + "?" + query
}

// watchSpecs returns one watch for each distinct way that weir serves them.
func (w *dataset) watchSpecs() []watchSpec {
	var all []watchSpec
	for _, k := range resources {
		all = append(all,
			watchSpec{name: "all", kind: k, match: record.All},
			watchSpec{name: "all", kind: k, match: record.All, watchList: true},
			watchSpec{name: "namespace", kind: k, ns: w.namespaces[0], match: inNamespace(w.namespaces[0])},
			watchSpec{name: "label", kind: k, selector: "labelSelector=" + url.QueryEscape("tier=a"), match: labelled("tier", "a")},
			watchSpec{name: "label in a namespace", kind: k, ns: w.namespaces[1], selector: "labelSelector=" + url.QueryEscape("tier in (b)"),
				match: and(inNamespace(w.namespaces[1]), labelled("tier", "b")), watchList: true},
			w.singleObjectSpec(k, 0, 0, false), w.singleObjectSpec(k, 1, 1, true),
			watchSpec{name: "lower half", kind: k, selector: shardSelector(lowerHalf), match: inLowerHalf},
			watchSpec{name: "upper half", kind: k, selector: shardSelector(upperHalf), match: not(inLowerHalf), watchList: true},
		)
	}
	for i := range nodeNames {
		node := fmt.Sprintf("n%d", i)
		all = append(all, watchSpec{name: "node", kind: pods, selector: "fieldSelector=" + url.QueryEscape("spec.nodeName="+node),
			match: labelled("node", node), watchList: i%2 == 0})
	}
	return append(all, watchSpec{name: "all, slowly", kind: pods, match: record.All, slow: true})
}

func (w *dataset) singleObjectSpec(k resource, writer, number int, watchList bool) watchSpec {
	name, ns, _ := w.name(writer, number)
	return watchSpec{
		name: "name", kind: k, ns: ns, selector: "fieldSelector=" + url.QueryEscape("metadata.name="+name),
		match: func(o client.Object) bool { return o.Metadata.Name == name && o.Metadata.Namespace == ns }, watchList: watchList,
	}
}

func inNamespace(ns string) record.Matcher {
	return func(o client.Object) bool { return o.Metadata.Namespace == ns }
}

func labelled(key, value string) record.Matcher {
	return func(o client.Object) bool { return o.Metadata.Labels[key] == value }
}

func and(one, other record.Matcher) record.Matcher {
	return func(o client.Object) bool { return one(o) && other(o) }
}

func not(match record.Matcher) record.Matcher {
	return func(o client.Object) bool { return !match(o) }
}

// hashMidpoint is the midpoint of the UID hash space.
const hashMidpoint = uint64(1) << 63

const (
	lowerHalf = "shardRange(object.metadata.uid, '0x0000000000000000', '0x8000000000000000')"
	upperHalf = "shardRange(object.metadata.uid, '0x8000000000000000', '0x10000000000000000')"
)

func shardSelector(text string) string { return "shardSelector=" + url.QueryEscape(text) }

func inLowerHalf(o client.Object) bool { return hashOf(o) < hashMidpoint }

func hashOf(o client.Object) uint64 {
	hash := fnv.New64a()
	hash.Write([]byte(o.Metadata.UID))
	return hash.Sum64()
}

// shardOf is the shard of the fleet that holds an object.
func shardOf(o client.Object) int { return int(hashOf(o)>>56) * shards / 256 }
