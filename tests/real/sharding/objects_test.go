// The objects of a group, and the writer that changes them.

package sharding

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/sharding/internal/history"
)

// objects are the ConfigMaps of a namespace, and their Secrets.
type objects struct {
	t         testing.TB
	namespace string
	// permanent are the objects that the writer does not delete.
	permanent []history.Object
	// writing is held for each change by the writer. Holding it pauses the writer.
	writing sync.Mutex

	mutex   sync.Mutex
	deleted map[string]time.Time
}

func createNamespace(t testing.TB) string {
	namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{GenerateName: "group-"}}
	namespace, err := admin.CoreV1().Namespaces().Create(t.Context(), namespace, metav1.CreateOptions{})
	must(t, err)
	return namespace.Name
}

// inParallel calls do for 0 to count-1, several at a time.
func inParallel(t testing.TB, count int, do func(i int) error) {
	t.Helper()
	var calls errgroup.Group
	calls.SetLimit(16)
	for i := range count {
		calls.Go(func() error { return do(i) })
	}
	must(t, calls.Wait())
}

// createObjects creates a namespace with objects that have no children yet. newData may be nil.
func createObjects(t testing.TB, count int, newData func() map[string]string) *objects {
	o := &objects{t: t, namespace: createNamespace(t), permanent: make([]history.Object, count), deleted: map[string]time.Time{}}
	inParallel(t, count, func(i int) (err error) {
		var data map[string]string
		if newData != nil {
			data = newData()
		}
		o.permanent[i], err = o.create(fmt.Sprintf("object-%d", i), data)
		return err
	})
	return o
}

func (o *objects) create(name string, data map[string]string) (history.Object, error) {
	object := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{"want": "0", "have": "0"}}, Data: data}
	object, err := admin.CoreV1().ConfigMaps(o.namespace).Create(context.Background(), object, metav1.CreateOptions{})
	if err != nil {
		return history.Object{}, err
	}
	return history.Object{Name: name, UID: string(object.UID)}, nil
}

// annotate gives an annotation of an object or a child a value that it never had.
func (o *objects) annotate(resource, name, key string) error {
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:"%d"}}}`, key, time.Now().UnixNano())
	return admin.CoreV1().RESTClient().Patch(types.MergePatchType).Namespace(o.namespace).Resource(resource).Name(name).
		Body(patch).Do(context.Background()).Error()
}

// change makes the object's owner write both the object and its child.
func (o *objects) change(name string) error { return o.annotate(primaries, name, "want") }

// keepChanging changes, creates and deletes objects and spoils children, until the test ends.
func (o *objects) keepChanging(interval time.Duration) {
	random := rand.New(rand.NewPCG(modes.Seed(), 0))
	var writer sync.WaitGroup
	o.t.Cleanup(writer.Wait)
	writer.Go(func() {
		tick := time.Tick(interval)
		for step := 0; o.t.Context().Err() == nil; step++ {
			<-tick
			if err := o.write(step, o.permanent[random.IntN(len(o.permanent))].Name); err != nil {
				o.t.Errorf("the writer: %v", err)
				return
			}
		}
	})
}

func (o *objects) write(step int, name string) error {
	o.writing.Lock()
	defer o.writing.Unlock()
	const cycle = 10
	transient := fmt.Sprintf("transient-%d", step/cycle)
	switch step % cycle {
	case 0:
		_, err := o.create(transient, nil)
		return err
	case cycle - 1:
		o.mutex.Lock()
		o.deleted[transient] = time.Now()
		o.mutex.Unlock()
		return admin.CoreV1().ConfigMaps(o.namespace).Delete(context.Background(), transient, metav1.DeleteOptions{})
	case 3, 6:
		if err := o.annotate(children, name, "have"); !apierrors.IsNotFound(err) {
			return err
		}
		return nil
	}
	return o.change(name)
}

func (o *objects) deletions() map[string]time.Time {
	o.mutex.Lock()
	defer o.mutex.Unlock()
	return maps.Clone(o.deleted)
}

// snapshot is the state of the namespace at the apiserver.
type snapshot struct {
	revision string
	objects  []history.Object
	children []corev1.Secret // with those of deleted objects: no garbage collector runs
}

func (o *objects) list() snapshot {
	o.t.Helper()
	configMaps, err := admin.CoreV1().ConfigMaps(o.namespace).List(o.t.Context(), metav1.ListOptions{})
	must(o.t, err)
	secrets, err := admin.CoreV1().Secrets(o.namespace).List(o.t.Context(), metav1.ListOptions{})
	must(o.t, err)
	revision := func(object metav1.Object) uint64 {
		number, err := strconv.ParseUint(object.GetResourceVersion(), 10, 64)
		must(o.t, err)
		return number
	}
	childRevisions := map[string]uint64{}
	for i := range secrets.Items {
		childRevisions[secrets.Items[i].Name] = revision(&secrets.Items[i])
	}
	s := snapshot{revision: secrets.ResourceVersion, children: secrets.Items}
	for i := range configMaps.Items {
		object := &configMaps.Items[i]
		revisions := history.Revisions{Object: revision(object), Child: childRevisions[object.Name]}
		s.objects = append(s.objects, history.Object{Name: object.Name, UID: string(object.UID), Revisions: revisions})
	}
	return s
}

// share counts the objects and children in a member's slots.
func (s snapshot) share(table history.Table, member string) (objects, children int) {
	for _, object := range s.objects {
		if table.Owners[history.SlotOf(object.UID)] == member {
			objects++
		}
	}
	for i := range s.children {
		if table.Owners[history.SlotOf(string(s.children[i].OwnerReferences[0].UID))] == member {
			children++
		}
	}
	return objects, children
}
