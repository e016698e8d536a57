// Checks of the manifests' roles.

package deploy

import (
	"os/exec"
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"

	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/roles"
)

// TestRolesMatchGeneratedRoles compares the base role and the mirrored-resources role with `weir rbac`.
func TestRolesMatchGeneratedRoles(t *testing.T) {
	m := loadManifests(t)
	written := map[string]rbacv1.ClusterRole{}
	for _, role := range m.roles {
		written[role.Name] = role
	}
	var mirrored []string
	for _, permission := range roles.Split(written["weir-mirrored"].Rules) {
		mirrored = append(mirrored, strings.TrimSuffix(permission.Resource+"."+permission.Group, "."))
	}
	general := must(roles.FromCommand(exec.Command(cluster.WeirBinary(), "rbac")))(t)
	special := must(roles.FromCommand(exec.Command(cluster.WeirBinary(), "rbac", "--mirror", strings.Join(mirrored, ","))))(t)
	assertSameRules(t, written["weir-shard"], general["weir-shard"])
	assertSameRules(t, written["weir-mirrored"], special["weir-mirrored"])
}

func assertSameRules(t *testing.T, written, printed rbacv1.ClusterRole) {
	t.Helper()
	count := map[roles.Permission]int{}
	for _, permission := range roles.Split(written.Rules) {
		count[permission] |= 1
	}
	for _, permission := range roles.Split(printed.Rules) {
		count[permission] |= 2
	}
	if len(count) == 0 {
		t.Errorf("%s has no permissions", written.Name)
	}
	for permission, where := range count {
		switch where {
		case 1:
			t.Errorf("%s has %s, which weir does not print", written.Name, permission)
		case 2:
			t.Errorf("%s lacks %s, which weir prints", written.Name, permission)
		}
	}
}
