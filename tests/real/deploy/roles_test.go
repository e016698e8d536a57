// Checks of the roles against `weir rbac` and the apiserver.

package deploy

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	authorizationv1 "k8s.io/api/authorization/v1"
	rbacv1 "k8s.io/api/rbac/v1"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/roles"
	"weir.dev/tests/real/internal/wait"
)

// weirRBAC returns what `weir rbac` prints without a cluster.
func weirRBAC(t *testing.T, args ...string) manifests {
	t.Helper()
	command := exec.Command(cluster.WeirBinary(), append([]string{"rbac"}, args...)...)
	command.Env = []string{"HOME=" + t.TempDir()}
	return parse(t, string(must(command.Output())(t)))
}

// grants returns every permission that the ClusterRoleBindings give, as "ACCOUNT, by ROLE: PERMISSION". ROLE is the chart's
// name, also for a role of `weir rbac`.
func grants(t *testing.T, m manifests) map[string]bool {
	t.Helper()
	found := map[string]bool{}
	for _, binding := range all[rbacv1.ClusterRoleBinding](m) {
		role, _, _ := strings.Cut(strings.Replace(binding.RoleRef.Name, "weir:", "weir-", 1), ":")
		for _, permission := range roles.Split(named[rbacv1.ClusterRole](t, m, binding.RoleRef.Name).Rules) {
			for _, subject := range binding.Subjects {
				found[fmt.Sprintf("%s %s:%s, by %s: %s", subject.Kind, subject.Namespace, subject.Name, role, permission)] = true
			}
		}
	}
	return found
}

// mirrorable returns the resources of the role weir-mirrored, as --mirror names them.
func mirrorable(t *testing.T, m manifests) []string {
	t.Helper()
	names := map[string]bool{}
	for _, permission := range roles.Split(named[rbacv1.ClusterRole](t, m, "weir-mirrored").Rules) {
		names[strings.TrimSuffix(permission.Resource+"."+permission.Group, ".")] = true
	}
	return slices.Sorted(maps.Keys(names))
}

// TestRolesAreThoseOfWeirRBAC compares every permission and its subject. The chart keeps the discovery rules that suit
// any resource, which `weir rbac --mirror` would narrow.
func TestRolesAreThoseOfWeirRBAC(t *testing.T) {
	listed := []string{"deployments.apps", "gauges.metering.weir.test", "pods", "secrets"}
	for name, c := range map[string]struct {
		m             manifests
		reader, proxy string
		mirror        []string
	}{
		"plain":   {plain(t), "weir:weir-shard", "weir:weir-proxy", mirrorable(t, plain(t))},
		"default": {render(t, namespace), "weir:weir", "weir:weir", mirrorable(t, plain(t))},
		"preload": {render(t, namespace, "--set=mirror={pods},preload={secrets:json},audit.sink=container"), "weir:weir", "weir:weir", []string{"pods", "secrets"}},
		"mirror":  {render(t, namespace, "--set=audit.sink=container,mirror={"+strings.Join(listed, ",")+"}"), "weir:weir", "weir:weir", listed},
	} {
		wanted := grants(t, weirRBAC(t, "--tokens-only", "--local-authorization", "--service-account", c.reader, "--proxy-service-account", c.proxy))
		for grant := range grants(t, weirRBAC(t, "--mirror", strings.Join(c.mirror, ","), "--service-account", c.reader)) {
			if strings.Contains(grant, "by weir-mirrored:") {
				wanted[grant] = true
			}
		}
		got := grants(t, c.m)
		for grant := range got {
			if !wanted[grant] {
				t.Errorf("%s: weir rbac does not print %s", name, grant)
			}
		}
		for grant := range wanted {
			if !got[grant] {
				t.Errorf("%s lacks %s", name, grant)
			}
		}
	}
}

// A namespace has no colon, so no release in any namespace has these names.
func TestWeirRBACReplacesNothingOfTheChart(t *testing.T) {
	printed := weirRBAC(t, "--built-in", "--local-authorization", "--service-account", "a:a", "--proxy-service-account", "a:a").objects
	if len(printed) != 8 {
		t.Fatalf("%d objects, want four roles and their bindings", len(printed))
	}
	for _, object := range printed {
		if !strings.HasPrefix(object.GetName(), "weir:") {
			t.Errorf("weir rbac prints %s", object.GetName())
		}
	}
	for _, object := range render(t, namespace, sharded, "--set=ticks.enabled=true").objects {
		if strings.Contains(object.GetName(), ":") {
			t.Errorf("the chart has %s", object.GetName())
		}
	}
}

func TestDefaultResourcesAreThoseOfDiscovery(t *testing.T) {
	p := must(started())(t)
	// Other tests add CRDs, whose groups are not Kubernetes' own.
	isBuiltIn := regexp.MustCompile(`^[a-z]+(\.[a-z]+|\..+\.k8s\.io)?$`)
	excluded := []string{"secrets", "leases.coordination.k8s.io"}
	listed := must(p.shell.Command("kubectl", "api-resources", "--verbs=list,watch", "--output=name").Output())(t)
	builtIn := slices.DeleteFunc(strings.Fields(string(listed)), func(name string) bool {
		return !isBuiltIn.MatchString(name) || slices.Contains(excluded, name)
	})
	slices.Sort(builtIn)
	if granted := mirrorable(t, plain(t)); !slices.Equal(granted, builtIn) {
		t.Errorf("the chart has     %v\nthe apiserver has %v", granted, builtIn)
	}
	// The chart has its own list of the names without a dotted group.
	must(template(t, namespace, "--set=mirror={"+strings.Join(builtIn, ",")+"}"))(t)
}

func TestShardsCanReadMirroredResourcesButNotSecrets(t *testing.T) {
	p := must(installed())(t)
	p.awaitRoles(t, plain(t), "weir-mirrored")
	for description, wanted := range map[string]bool{
		"list /pods": true, "watch /pods": true, "get /pods": false, "delete /pods": false,
		"list apps/deployments": true, "watch networking.k8s.io/servicecidrs": true,
		"list /events": true, "watch events.k8s.io/events": true, "get /events": false, "create /events": false,
		"list /secrets": false, "watch /secrets": false, "get /secrets": false,
		"list coordination.k8s.io/leases": false, "create /pods": false, "impersonate /users": false,
	} {
		verb, resource, _ := strings.Cut(description, " ")
		group, resource, _ := strings.Cut(resource, "/")
		if p.allows(t, userName(namespace, "weir-shard"), "", roles.Permission{Verb: verb, Group: group, Resource: resource}) != wanted {
			t.Errorf("shards allowed to %s: %v", description, !wanted)
		}
	}
}

// allows asks the apiserver whether a user has a permission in a namespace, or in all.
func (p *plane) allows(t *testing.T, user, namespace string, permission roles.Permission) bool {
	t.Helper()
	review := authorizationv1.SubjectAccessReview{Spec: authorizationv1.SubjectAccessReviewSpec{User: user}}
	if permission.Path != "" {
		review.Spec.NonResourceAttributes = &authorizationv1.NonResourceAttributes{Verb: permission.Verb, Path: permission.Path}
	} else {
		review.Spec.ResourceAttributes = &authorizationv1.ResourceAttributes{
			Namespace: namespace, Verb: permission.Verb, Group: permission.Group, Resource: permission.Resource, Name: permission.Name,
		}
	}
	admin := p.Upstream(cluster.AdminToken, "weir-deploy/rights")
	defer admin.Close()
	const path = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
	response := must(admin.Write(t.Context(), http.MethodPost, path, must(json.Marshal(review))(t)))(t)
	if err := json.Unmarshal(response.Body, &review); err != nil {
		t.Fatal(err)
	}
	return review.Status.Allowed
}

func (p *plane) awaitAllowed(t *testing.T, user, namespace string, permission roles.Permission) {
	t.Helper()
	wait.Eventually(t, fmt.Sprintf("%s may %s", user, permission), patience, func() error {
		if !p.allows(t, user, namespace, permission) {
			return errors.New("denied")
		}
		return nil
	})
}

// awaitRoles waits until the apiserver's authorizer has seen the named ClusterRoleBindings and their roles, or all.
func (p *plane) awaitRoles(t *testing.T, m manifests, names ...string) {
	t.Helper()
	for _, binding := range all[rbacv1.ClusterRoleBinding](m) {
		if len(names) > 0 && !slices.Contains(names, binding.Name) {
			continue
		}
		permissions, subject := roles.Split(named[rbacv1.ClusterRole](t, m, binding.RoleRef.Name).Rules), binding.Subjects[0]
		for _, permission := range []roles.Permission{permissions[0], permissions[len(permissions)-1]} {
			p.awaitAllowed(t, userName(subject.Namespace, subject.Name), "", permission)
		}
	}
}
