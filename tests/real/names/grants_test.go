// Gives permissions to the users of the tests.

package names

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	authorizationv1 "k8s.io/api/authorization/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/roles"
	"weir.dev/tests/real/internal/wait"
)

func readRule(apiGroup, resource string) rbacv1.PolicyRule {
	return rbacv1.PolicyRule{APIGroups: []string{apiGroup}, Resources: []string{resource}, Verbs: []string{"list", "watch"}}
}

// printedRules returns the rules of all roles that `weir rbac` prints.
func printedRules(t *testing.T, flags ...string) []rbacv1.PolicyRule {
	t.Helper()
	printed, err := roles.FromCommand(weir(t.Context(), append([]string{"rbac"}, flags...)...))
	if err != nil {
		t.Fatal(err)
	}
	var rules []rbacv1.PolicyRule
	for _, role := range printed {
		rules = append(rules, role.Rules...)
	}
	return rules
}

// grant binds a new ClusterRole to a user, and waits until the apiserver applies it.
func grant(t *testing.T, user, name string, rules ...rbacv1.PolicyRule) {
	t.Helper()
	meta := metav1.ObjectMeta{Name: user + "-" + name}
	marker := rbacv1.PolicyRule{NonResourceURLs: []string{"/" + meta.Name}, Verbs: []string{"get"}}
	post(t, "/apis/rbac.authorization.k8s.io/v1/clusterroles", rbacv1.ClusterRole{ObjectMeta: meta, Rules: append(rules, marker)})
	post(t, "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", rbacv1.ClusterRoleBinding{
		ObjectMeta: meta, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: meta.Name}, Subjects: []rbacv1.Subject{{Kind: "User", Name: user}},
	})
	review := authorizationv1.SubjectAccessReview{Spec: authorizationv1.SubjectAccessReviewSpec{
		User: user, NonResourceAttributes: &authorizationv1.NonResourceAttributes{Path: "/" + meta.Name, Verb: "get"},
	}}
	wait.Eventually(t, meta.Name+" applies", timeout, func() error {
		if response := post(t, "/apis/authorization.k8s.io/v1/subjectaccessreviews", review); !strings.Contains(response, `"allowed":true`) {
			return fmt.Errorf("the review is %s", response)
		}
		return nil
	})
}

func post(t *testing.T, path string, object any) string {
	t.Helper()
	body, err := json.Marshal(object)
	if err != nil {
		t.Fatal(err)
	}
	response, err := admin.Write(t.Context(), http.MethodPost, path, body)
	if err != nil {
		t.Fatal(err)
	}
	return string(response.Body)
}
