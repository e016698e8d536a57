// Tests of the attributes in access reviews.

package rights

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"

	"weir.dev/tests/real/internal/client"
)

// TestAU05_AccessReviewsCarryAllAttributes checks that weir's access reviews give the authorizer the same
// attributes, including selectors, as a direct request to upstream.
func TestAU05_AccessReviewsCarryAllAttributes(t *testing.T) {
	t.Parallel()
	if plane.Weir.Plain {
		t.Skip("no access reviews in plain mode")
	}
	const name = "heard"
	applyGrants(t, grant{Subject: user(name), Rules: []rbacv1.PolicyRule{policyRule([]string{"impersonate"}, core, []string{"nothing"})}})
	weir, upstream := weirClient(t, name), upstreamClient(t, name)
	for _, c := range collections {
		for _, q := range c.requests() {
			authzWebhook.startRecording(name)
			upstream.Must(t, client.Request{Path: q.path})
			requests := reviewedAttributes(t, name)
			authzWebhook.startRecording(name)
			weir.Must(t, client.Request{Path: q.path})
			for _, text := range reviewedAttributes(t, name) {
				// weir may also send a SelfSubjectReview, which only identifies the user.
				isName := strings.Contains(text, `"resource":"selfsubjectreviews"`)
				if !isName && !slices.Contains(requests, text) {
					t.Errorf("%s: the authorizer got attributes %s via weir, %s directly", q.path, text, strings.Join(requests, " and "))
				}
			}
		}
	}
}

// reviewedAttributes returns the attributes that the webhook received for a user, as JSON.
func reviewedAttributes(t *testing.T, name string) []string {
	t.Helper()
	var found []string
	for _, attributes := range authzWebhook.recorded(name) {
		text, err := json.Marshal(attributes)
		if err != nil {
			t.Fatal(err)
		}
		found = append(found, string(text))
	}
	return found
}

// TestAU05_KubeletsReadOnlyTheirOwnPods checks that a kubelet can read only the pods bound to its node,
// regardless of earlier requests and cached decisions.
func TestAU05_KubeletsReadOnlyTheirOwnPods(t *testing.T) {
	t.Parallel()
	weir, upstream := weirClient(t, "node"), upstreamClient(t, "node")
	of := func(node string) string { return "&fieldSelector=spec.nodeName%3D" + node }
	for round := range 2 { // the second finds cached decisions
		for _, variant := range []string{"", shortWatch, shortWatchList} {
			for _, selector := range []string{of("gate-1"), of("gate-2"), "", "&labelSelector=app%3Dpump", of("gate-1") + "%2Cmetadata.name%21%3Dpump"} {
				request := client.Request{Path: "/api/v1/pods?resourceVersion=0" + variant + selector}
				want, got := upstream.Must(t, request), weir.Must(t, request)
				description := fmt.Sprintf("round %d: %s", round, request.Path)
				if err := compareResponses(got, want); err != nil {
					t.Errorf("%s: %v", description, err)
				}
				mayRead := strings.HasPrefix(selector, of("gate-1"))
				if mayRead != (want.Status == 200) {
					t.Fatalf("%s: upstream returns %d", description, want.Status)
				}
				if !plane.Weir.Plain && client.FromMirror(got.Header) != mayRead {
					t.Errorf("%s: %s is %q", description, client.AnsweredByHeader, got.Header.Get(client.AnsweredByHeader))
				}
			}
		}
	}
}
