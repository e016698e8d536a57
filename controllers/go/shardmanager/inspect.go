// Reads by reflection what controller-runtime does not tell a cache: which controller an event handler belongs to, and how
// it maps events to requests. A mapping or context that is not recognized gets all objects.
//
// To choose a cache for each reader, the library must know which controller a watch belongs to. It fails at
// start if the fields that it reads have changed.

package shardmanager

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"strings"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

const controllerRuntime = "sigs.k8s.io/controller-runtime/pkg/"

// controllerHandler is the event handler that a source of controller-runtime adds to an informer.
type controllerHandler struct {
	kind                *kind // nil if it is not declared
	ctx, queue, mapping reflect.Value
	events              toolscache.ResourceEventHandler
	informer            routedInformer
	// mu is held during each call of the handler or of a copy.
	mu *sync.Mutex
}

func isFromController(events toolscache.ResourceEventHandler) bool {
	return strings.HasPrefix(packageOf(reflect.ValueOf(events)), controllerRuntime)
}

func packageOf(v reflect.Value) string {
	if v = reflect.Indirect(v); !v.IsValid() {
		return ""
	}
	return v.Type().PkgPath()
}

func inspectHandler(events toolscache.ResourceEventHandler, informer routedInformer) (controllerHandler, error) {
	v := reflect.ValueOf(events)
	h := controllerHandler{
		kind: informer.kind, events: events, informer: informer, mu: &sync.Mutex{},
		ctx: interfaceField(v, "ctx"), queue: interfaceField(v, "queue"), mapping: interfaceField(v, "handler"),
	}
	if !h.ctx.IsValid() || !h.queue.IsValid() || !h.mapping.IsValid() {
		return h, fmt.Errorf("sharding: cannot tell the controller of a %T; use the controller-runtime that weir.dev/controllers requires", events)
	}
	return h, nil
}

// interfaceField returns the value in a struct's field of an interface type, or the zero Value.
func interfaceField(v reflect.Value, name string) reflect.Value {
	if v = reflect.Indirect(v); v.Kind() != reflect.Struct {
		return reflect.Value{}
	}
	described, found := v.Type().FieldByName(name)
	if !found {
		return reflect.Value{}
	}
	field, err := v.FieldByIndexErr(described.Index)
	if err != nil || field.Kind() != reflect.Interface {
		return reflect.Value{}
	}
	return field.Elem()
}

// exposed returns the address of an unexported field in the struct that the pointer points to.
func exposed[T any](pointer any, name string) (*T, error) {
	if v := reflect.ValueOf(pointer); v.Kind() == reflect.Pointer && v.Elem().Kind() == reflect.Struct {
		if field := v.Elem().FieldByName(name); field.IsValid() && field.Type() == reflect.TypeFor[T]() {
			return (*T)(field.Addr().UnsafePointer()), nil
		}
	}
	return nil, fmt.Errorf("sharding: cannot use the field %s of a %T; use the controller-runtime that weir.dev/controllers requires", name, pointer)
}

// feeding returns a copy of the handler, with its predicates and its context, that adds its requests to another queue.
func (h controllerHandler) feeding(other queue) (toolscache.ResourceEventHandler, error) {
	original := reflect.Indirect(reflect.ValueOf(h.events))
	copied := reflect.New(original.Type())
	copied.Elem().Set(original)
	field, err := exposed[queue](copied.Interface(), "queue")
	if err != nil {
		return nil, err
	}
	*field = other
	return serialHandler{copied.Interface().(toolscache.ResourceEventHandler), h.mu}, nil
}

func isSame(a, b reflect.Value) bool { return a.Comparable() && a.Equal(b) }

func (h controllerHandler) feeds(queue any) bool { return isSame(h.queue, reflect.ValueOf(queue)) }

// derives is true if ctx is the handler's context, or was made from it. A context embeds its parent.
func (h controllerHandler) derives(ctx context.Context) bool {
	for v := reflect.ValueOf(ctx); v.IsValid(); v = interfaceField(v, "Context") {
		if isSame(h.ctx, v) {
			return true
		}
	}
	return false
}

func (h controllerHandler) mappingIs(name string) bool {
	return packageOf(h.mapping) == controllerRuntime+"handler" && strings.HasPrefix(reflect.Indirect(h.mapping).Type().Name(), name+"[")
}

// hasPredicates is also true if it cannot tell.
func (h controllerHandler) hasPredicates() bool {
	predicates := reflect.Indirect(reflect.ValueOf(h.events)).FieldByName("predicates")
	return predicates.Kind() != reflect.Slice || predicates.Len() > 0
}

// enqueuesObject recognizes the mapping of For.
func (h controllerHandler) enqueuesObject() bool { return h.mappingIs("TypedEnqueueRequestForObject") }

// enqueuesOwner recognizes the mapping of Owns: a handler.Funcs whose functions controller-runtime has made. A mapping to
// every owner looks the same, as does any that WithLowPriorityWhenUnchanged wraps. Only the builder tells them apart.
func (h controllerHandler) enqueuesOwner() bool {
	if !h.mappingIs("TypedFuncs") {
		return false
	}
	create := reflect.Indirect(h.mapping).FieldByName("CreateFunc")
	if create.Kind() != reflect.Func || create.IsNil() {
		return false
	}
	return strings.HasPrefix(runtime.FuncForPC(create.Pointer()).Name(), controllerRuntime+"handler.")
}

// inspectOwns counts a builder's calls of Owns that follow only the controlling owner.
func (c *shardedCache) inspectOwns(b *builder.Builder) (map[form]int, error) {
	errChanged := errors.New("sharding: cannot read the builder's Owns; use the controller-runtime that weir.dev/controllers requires")
	inputs := reflect.ValueOf(b).Elem().FieldByName("ownsInput")
	if inputs.Kind() != reflect.Slice {
		return nil, errChanged
	}
	owns := map[form]int{}
	for _, input := range inputs.Seq2() {
		everyOwner := input.FieldByName("matchEveryOwner")
		projection := input.FieldByName("objectProjection")
		if everyOwner.Kind() != reflect.Bool || !projection.CanInt() {
			return nil, errChanged
		}
		object := interfaceField(input, "object")
		if everyOwner.Bool() || object.Kind() != reflect.Pointer || object.IsNil() {
			continue
		}
		_, f := c.formOf(blankLike(object.Elem()))
		if projection.Int() == int64(builder.OnlyMetadata) {
			f = form{gvk: f.gvk, isMetadata: true}
		}
		owns[f]++
	}
	return owns, nil
}

// blankLike returns an empty object of the type and kind of one that reflection may read, but not hand out.
func blankLike(v reflect.Value) client.Object {
	blank := reflect.New(v.Type()).Interface().(client.Object)
	var apiVersion, kind string
	switch blank.(type) {
	case *metav1.PartialObjectMetadata:
		apiVersion = v.FieldByName("APIVersion").String()
		kind = v.FieldByName("Kind").String()
	case *unstructured.Unstructured:
		for key, value := range v.FieldByName("Object").Seq2() {
			switch key.String() {
			case "apiVersion":
				apiVersion = value.Elem().String()
			case "kind":
				kind = value.Elem().String()
			}
		}
	}
	blank.GetObjectKind().SetGroupVersionKind(schema.FromAPIVersionAndKind(apiVersion, kind))
	return blank
}

// readsOwnWrites reads an option that controller-runtime has since 0.25.
func readsOwnWrites(options *client.CacheOptions) bool {
	if options == nil {
		return false
	}
	enabled := reflect.Indirect(reflect.ValueOf(*options).FieldByName("EnableReadYourWritesConsistency"))
	return enabled.Kind() == reflect.Bool && enabled.Bool()
}
