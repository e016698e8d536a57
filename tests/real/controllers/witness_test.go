// Assertions on the audit logs.

package controllers

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"weir.dev/tests/real/audit"
)

// The user names of the garbage collector and of the shared informers.
const (
	collector = "system:serviceaccount:kube-system:generic-garbage-collector"
	manager   = "system:kube-controller-manager"
)

var auditLog = sync.OnceValue(func() *audit.Log { return audit.NewLog(plane.Instances...) })

// asked fences the audit logs and returns the matching requests.
func asked(t testing.TB, filter audit.Filter) []audit.Entry {
	t.Helper()
	auditLog().Fence(t, fmt.Sprintf("weir-fence-%d", serial.Add(1)))
	found, err := auditLog().Requests(filter)
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// judgeDeletions asserts that the garbage collector never tried to delete an object that must stay. Such a
// request is wrong even if upstream rejected it because of a precondition.
func (s *space) judgeDeletions() {
	s.Helper()
	deleted := 0
	for _, verb := range []string{"delete", "deletecollection"} {
		for _, e := range asked(s, audit.Filter{User: collector, Verb: verb}) {
			f, known := s.fates[e.ObjectRef.Resource+"/"+e.ObjectRef.Name]
			if e.ObjectRef.Namespace != s.name && !(known && f.cluster && e.ObjectRef.Namespace == "") {
				continue
			}
			if deleted++; !known || f.stays {
				s.Errorf("the garbage collector wanted to delete what has to stay: %s", e)
			}
		}
	}
	if deleted == 0 {
		s.Errorf("the garbage collector has deleted nothing in %s: is it the user %s?", s.name, collector)
	}
}

// assertMirrored asserts that no informer list or watch of a mirrored resource reached upstream. When a
// watch's proof is late, weir lists with the client's credentials; unlike an informer's list, that one has no
// resourceVersion. The namespace controller's one-off lists are forwarded, but use its own service account.
func assertMirrored(t testing.TB) {
	t.Helper()
	if plane.Weir.Plain {
		return
	}
	for _, e := range asked(t, audit.Filter{User: manager}) {
		reads := e.Verb == "watch" || e.Verb == "list" && strings.Contains(e.URI, "resourceVersion=")
		if reads && !slices.Contains(unmirrored, e.ObjectRef.Resource) {
			t.Errorf("upstream was asked for what weir mirrors: %s", e)
		}
	}
}

// unmirrored are the resources that weir mirrors only if configured to, and the temporary CRD.
var unmirrored = []string{"secrets", "leases", "events", floats.plural}
