// Tests of a CRD's lifecycle.

package groups

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/dynamic/dynamicinformer"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/compare"
	"weir.dev/tests/real/internal/wait"
)

const (
	definitions  = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
	lampsV1      = "/apis/life.weir.test/v1"
	lampsV2      = "/apis/life.weir.test/v2"
	defaultLamps = "/namespaces/default/lamps"
	tables       = "application/json;as=Table;v=v1;g=meta.k8s.io"
)

// definition holds the mutable parts of the Lamp CRD. All versions have the same schema.
type definition struct {
	scope    string
	versions []string
	stored   string
	field    string // selectable field
	column   string // name of the printer column for spec.place
	glow     string // default value of spec.glow
}

func (d definition) String() string {
	glow := ""
	if d.glow != "" {
		glow = fmt.Sprintf(`,"glow":{"type":"string","default":%q}`, d.glow)
	}
	var versions []string
	for _, name := range d.versions {
		versions = append(versions, fmt.Sprintf(`{"name":%q,"served":true,"storage":%t,"selectableFields":[{"jsonPath":%q}],
			"additionalPrinterColumns":[{"name":%q,"type":"string","jsonPath":".spec.place"}],
			"schema":{"openAPIV3Schema":{"type":"object","properties":{"spec":{"type":"object","properties":{
			"color":{"type":"string"},"place":{"type":"string"}%s}}}}}}`, name, name == d.stored, d.field, d.column, glow))
	}
	return fmt.Sprintf(`{"metadata":{"name":"lamps.life.weir.test"},"spec":{"group":"life.weir.test","scope":%q,
		"names":{"plural":"lamps","singular":"lamp","kind":"Lamp","listKind":"LampList"},"versions":[%s]}}`, d.scope, strings.Join(versions, ","))
}

// retryWatcher is a watch that is reopened when it ends.
type retryWatcher struct {
	client *client.Client
	path   string
	stream *client.Stream
}

// watch opens a watch, retrying while upstream initializes the cache for a new version.
func watch(t *testing.T, c *client.Client, path string) *retryWatcher {
	t.Helper()
	w := &retryWatcher{client: c, path: path}
	wait.Eventually(t, path+" is watched", waitTimeout, func() (err error) {
		w.stream, err = c.Watch(t.Context(), path+"?watch=1&resourceVersion=0")
		return err
	})
	t.Cleanup(w.stream.Close)
	return w
}

// awaitEvent waits for an event about the named object. If the watch ends instead, it reopens it and returns.
func (w *retryWatcher) awaitEvent(t *testing.T, name string) {
	t.Helper()
	for deadline := time.Now().Add(waitTimeout); ; {
		event, err := w.stream.Next(time.Until(deadline))
		if errors.Is(err, io.EOF) || event.Type == "ERROR" {
			*w = *watch(t, w.client, w.path)
			return
		}
		if err != nil {
			t.Fatalf("%s has no event for %s and stays open: %v", w.path, name, err)
		}
		if bytes.Contains(event.Object, fmt.Appendf(nil, `"name":%q`, name)) {
			return
		}
	}
}

// awaitSameResponse polls both servers until upstream's response contains holds and weir's response equals it.
func (p clientPair) awaitSameResponse(t *testing.T, path, substring string) {
	t.Helper()
	wait.Eventually(t, path+" matches upstream", waitTimeout, func() error {
		want, err := getWithTimeout(t, p.upstream, path)
		if err != nil || !bytes.Contains(want.Body, []byte(substring)) {
			return fmt.Errorf("upstream: %v %d %s", err, want.Status, client.Excerpt(want.Body))
		}
		got, err := getWithTimeout(t, p.weir, path)
		kind := want.Header.Get("Content-Type")
		if g, w := compare.MaskList(kind, got.Body), compare.MaskList(kind, want.Body); got.Status != want.Status || !bytes.Equal(g, w) {
			return fmt.Errorf("%v %d %s\nupstream %d %s", err, got.Status, g, want.Status, w)
		}
		return nil
	})
}

// create creates a Lamp, retrying until upstream accepts it.
func (p clientPair) create(t *testing.T, path, name, color string) {
	t.Helper()
	lamp := fmt.Sprintf(`{"kind":"Lamp","apiVersion":%q,"metadata":{"name":%q},"spec":{"color":%q,"place":"hall"}}`,
		strings.Join(strings.Split(path, "/")[2:4], "/"), name, color)
	wait.Eventually(t, "upstream accepts "+lamp, waitTimeout, func() error {
		_, err := p.upstream.Write(t.Context(), http.MethodPost, path, []byte(lamp))
		return err
	})
}

// startInformer starts an informer and returns a function that waits until its store matches upstream.
func (p clientPair) startInformer(t *testing.T) (awaitSynced func()) {
	t.Helper()
	endpoint := p.weir.Endpoint
	config := &rest.Config{Host: endpoint.URL, BearerToken: cluster.AdminToken, TLSClientConfig: rest.TLSClientConfig{CAData: endpoint.CA}}
	factory := dynamicinformer.NewDynamicSharedInformerFactory(dynamic.NewForConfigOrDie(config), 0)
	informer := factory.ForResource(schema.GroupVersionResource{Group: "life.weir.test", Version: "v1", Resource: "lamps"}).Informer()
	factory.Start(t.Context().Done())
	if !cache.WaitForCacheSync(t.Context().Done(), informer.HasSynced) {
		t.Fatal("the informer has not synced")
	}
	identified := func(object *unstructured.Unstructured) string {
		return fmt.Sprint(object.GetNamespace(), "/", object.GetName(), " ", object.GetUID(), " ", object.GetResourceVersion())
	}
	return func() {
		t.Helper()
		// After repeated failures an informer backs off for up to 30 s.
		wait.Eventually(t, "the informer's store matches upstream", 3*waitTimeout, func() error {
			list := &unstructured.UnstructuredList{}
			if err := list.UnmarshalJSON(p.upstream.Get(t, lampsV1+"/lamps").Body); err != nil {
				return err
			}
			var wanted, state []string
			for _, item := range list.Items {
				wanted = append(wanted, identified(&item))
			}
			for _, object := range informer.GetStore().List() {
				state = append(state, identified(object.(*unstructured.Unstructured)))
			}
			slices.Sort(state)
			if slices.Sort(wanted); !slices.Equal(state, wanted) {
				return fmt.Errorf("%v, not %v", state, wanted)
			}
			return nil
		})
	}
}

// TestRL01_RL02_CRDLifecycle creates a CRD while weir runs, changes each mutable part, deletes it, and
// recreates it with another scope. Watches and an informer run throughout.
func TestRL01_RL02_CRDLifecycle(t *testing.T) {
	t.Parallel()
	p := newClientPair(t)
	asTables := clientPair{p.upstream.WithAccept(tables), p.weir.WithAccept(tables)}
	now := definition{scope: "Namespaced", versions: []string{"v1"}, stored: "v1", field: ".spec.color", column: "Place"}
	write(t, p.upstream, http.MethodPost, definitions, now.String())
	p.create(t, lampsV1+defaultLamps, "one", "red")
	p.create(t, lampsV1+defaultLamps, "two", "blue")
	p.awaitMirrored(t, lampsV1+"/lamps")
	watches := []*retryWatcher{watch(t, p.weir, lampsV1+defaultLamps), watch(t, asTables.weir, lampsV1+"/lamps")}
	awaitSynced := p.startInformer(t)

	// change applies the current definition and creates a Lamp, which every watch and list must reflect.
	change := func(name string) {
		t.Helper()
		write(t, p.upstream, http.MethodPatch, definitions+"/lamps.life.weir.test", now.String())
		p.create(t, lampsV2+defaultLamps, name, "red")
		for _, watch := range watches {
			watch.awaitEvent(t, name)
		}
		for _, path := range []string{lampsV1 + "/lamps", lampsV2 + "/lamps", lampsV2 + defaultLamps} {
			p.awaitSameResponse(t, path+"?resourceVersion=0", name)
			p.awaitSameResponse(t, path, name)
		}
		awaitSynced()
	}
	now.versions = []string{"v1", "v2"}
	change("versioned")
	p.awaitMirrored(t, lampsV2+"/lamps")
	watches = append(watches, watch(t, p.weir, lampsV2+"/lamps"))
	now.stored = "v2"
	change("stored")
	now.glow = "warm"
	change("glowing")
	p.awaitSameResponse(t, lampsV1+defaultLamps+"?resourceVersion=0&fieldSelector=spec.color%3Dblue", `"warm"`)
	now.column, now.field = "Room", ".spec.place"
	change("selected")
	p.awaitSameResponse(t, lampsV1+"/lamps?resourceVersion=0&fieldSelector=spec.color%3Dblue", "BadRequest")
	p.awaitSameResponse(t, lampsV1+"/lamps?resourceVersion=0&fieldSelector=spec.place%3Dhall", "two")
	asTables.awaitSameResponse(t, lampsV1+"/lamps?resourceVersion=0", `"Room"`)

	write(t, p.upstream, http.MethodDelete, definitions+"/lamps.life.weir.test", "")
	for _, watch := range watches {
		if events, err := watch.stream.ReadAll(waitTimeout); err != nil {
			t.Errorf("%s does not end: %v after %d events", watch.path, err, len(events))
		}
	}
	for _, query := range []string{"", "?resourceVersion=0", "?watch=1&resourceVersion=0"} {
		p.awaitSameResponse(t, lampsV1+"/lamps"+query, "404 page not found")
	}
	now.scope = "Cluster"
	write(t, p.upstream, http.MethodPost, definitions, now.String())
	p.create(t, lampsV1+"/lamps", "anew", "red")
	p.awaitMirrored(t, lampsV1+"/lamps")
	p.awaitSameResponse(t, lampsV2+"/lamps?resourceVersion=0&fieldSelector=spec.place%3Dhall", "anew")
	p.awaitSameResponse(t, lampsV1+defaultLamps+"?resourceVersion=0", "404 page not found")
	awaitSynced()
}
