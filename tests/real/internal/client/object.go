// Decoding JSON objects, lists and events.

package client

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
)

// Object holds the fields of a Kubernetes object that the suite inspects.
type Object struct {
	Kind       string     `json:"kind"`
	APIVersion string     `json:"apiVersion"`
	Metadata   ObjectMeta `json:"metadata"`
}

// ObjectMeta holds the metadata fields that the suite inspects.
type ObjectMeta struct {
	Name            string            `json:"name"`
	Namespace       string            `json:"namespace"`
	UID             string            `json:"uid"`
	ResourceVersion string            `json:"resourceVersion"`
	Labels          map[string]string `json:"labels"`
	Annotations     map[string]string `json:"annotations"`
}

// List is a decoded list whose items keep their bytes.
type List struct {
	Kind     string            `json:"kind"`
	Metadata ListMeta          `json:"metadata"`
	Items    []json.RawMessage `json:"items"`
}

// ListMeta is a list's metadata.
type ListMeta struct {
	ResourceVersion    string `json:"resourceVersion"`
	Continue           string `json:"continue"`
	RemainingItemCount *int64 `json:"remainingItemCount"`
	ShardInfo          *struct {
		Selector string `json:"selector"`
	} `json:"shardInfo"`
}

// Status is the body of an error.
type Status struct {
	Kind    string `json:"kind"`
	Message string `json:"message"`
	Reason  string `json:"reason"`
	Code    int    `json:"code"`
}

// endAnnotation marks the bookmark that ends the initial events of a stream.
const endAnnotation = "k8s.io/initial-events-end"

// CollectionPath returns a collection's path under an API root such as /api/v1. An empty namespace means all
// namespaces.
func CollectionPath(root, namespace, plural string) string {
	if namespace == "" {
		return root + "/" + plural
	}
	return fmt.Sprintf("%s/namespaces/%s/%s", root, namespace, plural)
}

// Key returns namespace/name, or the name of a cluster-scoped object.
func (o Object) Key() string {
	if o.Metadata.Namespace == "" {
		return o.Metadata.Name
	}
	return o.Metadata.Namespace + "/" + o.Metadata.Name
}

// RV is the object's resourceVersion as a number; 0 when it has none.
func (o Object) RV() uint64 { return RV(o.Metadata.ResourceVersion) }

// EndsInitialEvents reports whether the object has the initial-events-end annotation.
func (o Object) EndsInitialEvents() bool { return o.Metadata.Annotations[endAnnotation] == "true" }

// RV parses a resourceVersion. It returns 0, which no object or list has, for invalid input.
func RV(text string) uint64 {
	rv, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0
	}
	return rv
}

// ParseObject decodes a JSON object.
func ParseObject(raw []byte) (Object, error) {
	var object Object
	err := json.Unmarshal(raw, &object)
	return object, err
}

// ParseList decodes a JSON list. It fails if the kind does not end in "List".
func ParseList(raw []byte) (List, error) {
	var list List
	if err := json.Unmarshal(raw, &list); err != nil {
		return list, fmt.Errorf("list %s: %w", Excerpt(raw), err)
	}
	if !strings.HasSuffix(list.Kind, "List") {
		return list, fmt.Errorf("not a list: %s", Excerpt(raw))
	}
	return list, nil
}

// RV returns the list's resourceVersion as a number.
func (l List) RV() uint64 { return RV(l.Metadata.ResourceVersion) }

// Meta decodes the event's object. A malformed one has no name or revision, which every check rejects.
func (e Event) Meta() Object {
	object, _ := ParseObject(e.Object)
	return object
}

// Status reads the Status of an ERROR event.
func (e Event) Status() Status {
	var status Status
	_ = json.Unmarshal(e.Object, &status)
	return status
}
