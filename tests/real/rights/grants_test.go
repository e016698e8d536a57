// Creating RBAC roles and bindings.

package rights

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

const (
	rbacRoot    = "/apis/rbac.authorization.k8s.io/v1"
	rbacGroup   = "rbac.authorization.k8s.io"
	rbacVersion = rbacGroup + "/v1"
)

// grant is an RBAC role bound to a user or group.
type grant struct {
	Subject rbacv1.Subject
	Rules   []rbacv1.PolicyRule
	// Namespace is the binding's namespace, or "" for cluster-wide.
	Namespace string
	// IsBorrowed makes a RoleBinding refer to a ClusterRole instead of a Role.
	IsBorrowed bool
}

func user(name string) rbacv1.Subject {
	return rbacv1.Subject{Kind: rbacv1.UserKind, APIGroup: rbacGroup, Name: name}
}

func group(name string) rbacv1.Subject {
	return rbacv1.Subject{Kind: rbacv1.GroupKind, APIGroup: rbacGroup, Name: name}
}

// policyRule returns a PolicyRule, optionally restricted to resource names.
func policyRule(verbs, groups, resources []string, names ...string) rbacv1.PolicyRule {
	return rbacv1.PolicyRule{Verbs: verbs, APIGroups: groups, Resources: resources, ResourceNames: names}
}

var nextID atomic.Int64

// write makes the role and its binding, and returns the name of both.
func (g grant) write(ctx context.Context, admin *client.Client) (string, error) {
	name := fmt.Sprintf("rights-%d", nextID.Add(1))
	meta := metav1.ObjectMeta{Name: name}
	in := rbacRoot
	if g.Namespace != "" {
		in += "/namespaces/" + g.Namespace
	}
	reference := rbacv1.RoleRef{APIGroup: rbacGroup, Kind: "ClusterRole", Name: name}
	rolePath, role := rbacRoot+"/clusterroles", any(rbacv1.ClusterRole{
		TypeMeta: metav1.TypeMeta{Kind: "ClusterRole", APIVersion: rbacVersion}, ObjectMeta: meta, Rules: g.Rules,
	})
	if g.Namespace != "" && !g.IsBorrowed {
		reference.Kind = "Role"
		rolePath, role = in+"/roles", rbacv1.Role{
			TypeMeta: metav1.TypeMeta{Kind: "Role", APIVersion: rbacVersion}, ObjectMeta: meta, Rules: g.Rules,
		}
	}
	if err := create(ctx, admin, rolePath, role); err != nil {
		return name, err
	}
	subjects := []rbacv1.Subject{g.Subject}
	if g.Namespace == "" {
		return name, create(ctx, admin, in+"/clusterrolebindings", rbacv1.ClusterRoleBinding{
			TypeMeta:   metav1.TypeMeta{Kind: "ClusterRoleBinding", APIVersion: rbacVersion},
			ObjectMeta: meta, Subjects: subjects, RoleRef: reference,
		})
	}
	return name, create(ctx, admin, in+"/rolebindings", rbacv1.RoleBinding{
		TypeMeta:   metav1.TypeMeta{Kind: "RoleBinding", APIVersion: rbacVersion},
		ObjectMeta: meta, Subjects: subjects, RoleRef: reference,
	})
}

func create(ctx context.Context, admin *client.Client, path string, object any) error {
	body, err := json.Marshal(object)
	if err == nil {
		_, err = admin.Write(ctx, http.MethodPost, path, body)
	}
	return err
}

// applyGrants creates the grants and waits until they take effect.
func applyGrants(t testing.TB, grants ...grant) {
	t.Helper()
	admin := upstreamClient(t, cluster.AdminToken)
	for _, g := range grants {
		if _, err := g.write(t.Context(), admin); err != nil {
			t.Fatal(err)
		}
	}
	awaitRBACSync(t)
}

// awaitRBACSync waits until every apiserver's authorizer has seen all earlier grants. An authorizer observes each
// RBAC resource in order, so one marker of each kind covers all earlier objects.
func awaitRBACSync(t testing.TB) {
	t.Helper()
	admin, marked := upstreamClient(t, cluster.AdminToken), clientPerAPIServer(t, markerToken)
	for _, variant := range []grant{{}, {Namespace: "lock"}, {Namespace: "lock", IsBorrowed: true}} {
		name := fmt.Sprintf("mark-%d", nextID.Add(1))
		variant.Subject = user(markerName)
		variant.Rules = []rbacv1.PolicyRule{policyRule([]string{"get"}, []string{""}, []string{"configmaps"}, name)}
		if _, err := variant.write(t.Context(), admin); err != nil {
			t.Fatal(err)
		}
		path := "/api/v1/namespaces/lock/configmaps/" + name
		wait.Eventually(t, "the authorizers have synced "+name, wait.Timeout, allGet(marked, path, http.StatusNotFound))
	}
}
