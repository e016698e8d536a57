// The store of an informer.

package twin

import (
	"maps"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// store holds the objects that a reflector delivers, and records its lists and progress.
type store struct {
	journal *journal

	mu sync.Mutex
	// versions maps names to resource versions. It is nil until the first list.
	versions map[string]string
}

func (s *store) Add(object any) error { return s.Update(object) }
func (s *store) Resync() error        { return nil }

func (s *store) Update(object any) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.put(object.(metav1.Object))
	return nil
}

func (s *store) Delete(object any) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.versions, object.(metav1.Object).GetName())
	return nil
}

func (s *store) Replace(objects []any, _ string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.journal.list()
	s.versions = map[string]string{}
	for _, object := range objects {
		s.put(object.(metav1.Object))
	}
	return nil
}

func (s *store) put(object metav1.Object) {
	s.versions[object.GetName()] = object.GetResourceVersion()
	s.journal.reach(stampOf(object))
}

func (s *store) snapshot() map[string]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.versions)
}
