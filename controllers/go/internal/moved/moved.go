// Package moved marks the object of a delete event that is no deletion.
//
// The mark travels with the object, because a handler may get the event long after the slot has moved, or has returned.
package moved

import (
	"maps"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"
)

// annotation is no valid key, so no stored object has it.
const annotation = "weir.dev/moved to another member"

// Mark changes the item, which must not be in a store.
func Mark(item any) {
	if o, hasMetadata := item.(metav1.Object); hasMetadata {
		annotations := map[string]string{annotation: ""}
		maps.Copy(annotations, o.GetAnnotations())
		o.SetAnnotations(annotations)
	}
}

// IsMarked reports whether Mark was called with the item.
func IsMarked(item any) bool {
	o, hasMetadata := item.(metav1.Object)
	if !hasMetadata {
		return false
	}
	_, found := o.GetAnnotations()[annotation]
	return found
}

// KeepingMark returns a transform that keeps the mark, whatever the program's own does to annotations.
func KeepingMark(transform cache.TransformFunc) cache.TransformFunc {
	if transform == nil {
		return nil
	}
	return func(item any) (any, error) {
		wasMarked := IsMarked(item)
		transformed, err := transform(item)
		if wasMarked && err == nil {
			Mark(transformed)
		}
		return transformed, err
	}
}
