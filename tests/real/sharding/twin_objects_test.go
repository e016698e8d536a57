// The namespace of one twin: the writes of the history, the garbage collector's work, and the resulting state.

package sharding

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"weir.dev/tests/real/internal/wait"
)

// spread is the time over which a round's writes are spread while the replicas change, so that some meet a slot that moves.
const spread = 10 * time.Second

type twin struct {
	*group
	operator     program
	release      string // plain or sharded
	externalFile string

	round    int
	uids     map[string]string // of the objects that the history has created, by name
	removals []removal
	checked  map[note]bool
}

// removal is the moment at which an object was about to be deleted, or to leave the selector.
type removal struct {
	name, uid string
	at        time.Time
	round     int
	// staysAway is false if a successor follows at once. Otherwise the name returns in the next round.
	staysAway bool
}

func (r removal) explains(n note, round int) bool {
	last := r.round + 1
	if r.staysAway {
		last++
	}
	return r.name == n.name && (n.uid == "" || n.uid == r.uid) && r.at.Before(n.at) && round <= last
}

func newTwin(t *testing.T, server server, operator program, release string) *twin {
	w := &twin{
		group: newGroup(t, server, nil), operator: operator, release: release, externalFile: filepath.Join(t.TempDir(), "external"),
		uids: map[string]string{}, checked: map[note]bool{},
	}
	w.createLeaseAsForEnvtest()
	must(t, w.apply(step{change: editExternal}))
	must(t, w.createObject(metav1.ObjectMeta{Name: "annotated", Labels: managed(), Annotations: map[string]string{"large": "value"}}, ""))
	must(t, w.createObject(metav1.ObjectMeta{Name: "unmanaged"}, ""))
	return w
}

func managed() map[string]string { return map[string]string{"managed": "true"} }

func (w *twin) write(steps []step, isSpread bool) {
	for _, s := range steps {
		if err := w.apply(s); err != nil {
			w.t.Errorf("the %s twin's step %+v: %v", w.release, s, err)
			return
		}
		if isSpread && w.round > 1 {
			wait.Sleep(w.t.Context(), spread/time.Duration(len(steps)))
		}
	}
}

func (w *twin) apply(s step) error {
	core := admin.CoreV1()
	ctx := w.t.Context()
	if s.change == remove || s.change == recreate || s.change == unlabel {
		w.removals = append(w.removals, removal{s.name, w.uids[s.name], time.Now(), w.round, s.change != recreate})
	}
	switch s.change {
	case create:
		return w.createObject(metav1.ObjectMeta{Name: s.name, Labels: managed()}, s.value)
	case edit:
		return w.patch(primaries, s.name, fmt.Sprintf(`{"data":{"value":%q}}`, s.value))
	case editGrandchild:
		grandchild := &corev1.LimitRange{ObjectMeta: metav1.ObjectMeta{Name: s.name, Labels: map[string]string{"value": s.value}}}
		if _, err := core.LimitRanges(w.namespace).Create(ctx, grandchild, metav1.CreateOptions{}); !apierrors.IsAlreadyExists(err) {
			return err
		}
		return w.patch("limitranges", s.name, fmt.Sprintf(`{"metadata":{"labels":{"value":%q}}}`, s.value))
	case remove:
		return w.delete(primaries, s.name)
	case recreate:
		// The finalizer keeps the operator's own clean-up from removing the old child before the successor has met it.
		return cmp.Or(w.patch(children, s.name, `{"metadata":{"finalizers":["example.weir.dev/slow"]}}`),
			w.delete(primaries, s.name), w.apply(step{create, s.name, s.value}))
	case unlabel:
		return w.patch(primaries, s.name, `{"metadata":{"labels":null}}`)
	case relabel:
		return w.patch(primaries, s.name, `{"metadata":{"labels":{"managed":"true"}}}`)
	case orphanChild:
		return w.patch(children, s.name, `{"metadata":{"ownerReferences":null}}`)
	case removeChild:
		return w.delete(children, s.name)
	case addInput:
		input := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: s.name, Labels: map[string]string{"input": "true"}}}
		_, err := core.ServiceAccounts(w.namespace).Create(ctx, input, metav1.CreateOptions{})
		return err
	default:
		return cmp.Or(os.WriteFile(w.externalFile+".next", []byte(s.value), 0o600), os.Rename(w.externalFile+".next", w.externalFile))
	}
}

func (w *twin) createObject(meta metav1.ObjectMeta, value string) error {
	object := &corev1.ConfigMap{ObjectMeta: meta, Data: map[string]string{"value": value}}
	object, err := admin.CoreV1().ConfigMaps(w.namespace).Create(w.t.Context(), object, metav1.CreateOptions{})
	if err == nil {
		w.uids[meta.Name] = string(object.UID)
	}
	return err
}

func (w *twin) patch(resource, name, patch string) error {
	return admin.CoreV1().RESTClient().Patch(types.MergePatchType).Namespace(w.namespace).Resource(resource).Name(name).
		Body([]byte(patch)).Do(w.t.Context()).Error()
}

func (w *twin) delete(resource, name string) error {
	return admin.CoreV1().RESTClient().Delete().Namespace(w.namespace).Resource(resource).Name(name).Do(w.t.Context()).Error()
}

// collectGarbage deletes the children of each predecessor, once its successor has met them.
func (w *twin) collectGarbage() {
	var replaced []removal
	for _, r := range w.removals {
		if r.round == w.round && !r.staysAway {
			w.awaitNote(r.at, "reconciled", r.name, w.uids[r.name])
			replaced = append(replaced, r)
		}
	}
	for _, r := range replaced {
		w.deleteChildOf(r, "serviceaccounts")
	}
	// ServiceAccounts are cached whole, so their events wake the successors. Those reconciles must not find the Secrets gone.
	if w.release == "sharded" {
		w.awaitPolls(w.live()[0], 2)
	}
	for _, r := range replaced {
		w.deleteChildOf(r, children)
		// Nothing else can take the name before this.
		must(w.t, w.patch(children, r.name, `{"metadata":{"finalizers":null}}`))
	}
}

func (w *twin) deleteChildOf(r removal, resource string) {
	var child metav1.PartialObjectMetadata
	raw, err := admin.CoreV1().RESTClient().Get().Namespace(w.namespace).Resource(resource).Name(r.name).DoRaw(w.t.Context())
	if err == nil {
		must(w.t, json.Unmarshal(raw, &child))
	}
	if owner := metav1.GetControllerOf(&child); owner != nil && string(owner.UID) == r.uid {
		options := &metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &child.UID}}
		err = admin.CoreV1().RESTClient().Delete().Namespace(w.namespace).Resource(resource).Name(r.name).Body(options).Do(w.t.Context()).Error()
	}
	// The operator may have deleted the child, and made another.
	if !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		must(w.t, err)
	}
}

func (w *twin) secrets() []corev1.Secret {
	list, err := admin.CoreV1().Secrets(w.namespace).List(w.t.Context(), metav1.ListOptions{})
	must(w.t, err)
	return list.Items
}

func (w *twin) childUIDs() map[string]bool {
	uids := map[string]bool{}
	for _, child := range w.secrets() {
		uids[string(child.UID)] = true
	}
	return uids
}

// state has a line for each object and child. It names a child's owner only if that exists.
func (w *twin) state() (lines []string) {
	objects, err := admin.CoreV1().ConfigMaps(w.namespace).List(w.t.Context(), metav1.ListOptions{})
	must(w.t, err)
	accounts, err := admin.CoreV1().ServiceAccounts(w.namespace).List(w.t.Context(), metav1.ListOptions{LabelSelector: "!input"})
	must(w.t, err)
	names := map[types.UID]string{}
	for _, o := range objects.Items {
		names[o.UID] = o.Name
		lines = append(lines, fmt.Sprintf("ConfigMap %s: managed=%t value=%s", o.Name, o.Labels["managed"] == "true", o.Data["value"]))
	}
	ownerOf := func(child metav1.Object) string {
		return cmp.Or(names[cmp.Or(metav1.GetControllerOf(child), &metav1.OwnerReference{}).UID], "no object")
	}
	for _, child := range accounts.Items {
		lines = append(lines, fmt.Sprintf("ServiceAccount %s of %s", child.Name, ownerOf(&child)))
	}
	for _, child := range w.secrets() {
		lines = append(lines, fmt.Sprintf("Secret %s of %s: %s", child.Name, ownerOf(&child), child.Data["content"]))
	}
	return lines
}
