// Tests of the optional manifest for local authorization.

package deploy

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	"sigs.k8s.io/yaml"

	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/roles"
)

const localAuthorizationFile = "deploy/kubernetes/optional/local-authorization.yaml"

func TestLocalAuthorizationRoleMatchesGeneratedRole(t *testing.T) {
	content := must(os.ReadFile(filepath.Join(must(checkout())(t), localAuthorizationFile)))(t)
	first, second, _ := bytes.Cut(content, []byte("\n---\n"))
	var role rbacv1.ClusterRole
	if err := yaml.UnmarshalStrict(first, &role); err != nil {
		t.Fatal(err)
	}
	var binding rbacv1.ClusterRoleBinding
	if err := yaml.UnmarshalStrict(second, &binding); err != nil {
		t.Fatal(err)
	}
	printed := must(roles.FromCommand(exec.Command(cluster.WeirBinary(), "rbac", "--local-authorization")))(t)
	assertSameRules(t, role, printed[role.Name])
	if binding.RoleRef.Name != role.Name || !slices.Equal(binding.Subjects, readProxies(t).binding.Subjects) {
		t.Errorf("%v does not bind %s to the proxies", binding, role.Name)
	}
}
