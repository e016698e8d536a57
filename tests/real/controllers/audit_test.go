// Assertions on the audit logs.

package controllers

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"weir.dev/tests/real/internal/audit"
)

// The user names of the garbage collector and of the shared informers.
const (
	collectorUser = "system:serviceaccount:kube-system:generic-garbage-collector"
	managerUser   = "system:kube-controller-manager"
)

var auditLog = sync.OnceValue(func() *audit.Log { return audit.NewLog(plane.Instances...) })

// auditedRequests fences the audit logs and returns the matching requests.
func auditedRequests(t testing.TB, filter audit.Filter) []audit.Entry {
	t.Helper()
	auditLog().Fence(t, fmt.Sprintf("weir-fence-%d", nextID.Add(1)))
	found, err := auditLog().Requests(filter)
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// verifyDeletions asserts that the garbage collector never tried to delete an object that must stay. Such a
// request is wrong even if upstream rejected it because of a precondition.
func (s *fixture) verifyDeletions() {
	s.Helper()
	deleted := 0
	for _, verb := range []string{"delete", "deletecollection"} {
		for _, e := range auditedRequests(s, audit.Filter{User: collectorUser, Verb: verb}) {
			f, known := s.expected[e.ObjectRef.Resource+"/"+e.ObjectRef.Name]
			if e.ObjectRef.Namespace != s.name && !(known && f.clusterScoped && e.ObjectRef.Namespace == "") {
				continue
			}
			if deleted++; !known || f.survives {
				s.Errorf("the garbage collector tried to delete an object that must survive: %s", e)
			}
		}
	}
	if deleted == 0 {
		s.Errorf("the garbage collector has deleted nothing in %s: is it the user %s?", s.name, collectorUser)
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
	for _, e := range informerReads(auditedRequests(t, audit.Filter{User: managerUser})) {
		t.Errorf("a request for a mirrored resource reached upstream: %s", e)
	}
}

// informerReads keeps the lists and watches of mirrored resources.
func informerReads(requests []audit.Entry) []audit.Entry {
	return slices.DeleteFunc(requests, func(e audit.Entry) bool {
		reads := e.Verb == "watch" || e.Verb == "list" && strings.Contains(e.URI, "resourceVersion=")
		return !reads || slices.Contains(unmirrored, e.ObjectRef.Resource)
	})
}

// unmirrored are the resources that weir mirrors only if configured to or for sustained demand, and the temporary CRD.
var unmirrored = []string{"secrets", "leases", "events", transientKind.plural}
