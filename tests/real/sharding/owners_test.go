// `weir group`, beside the table that the members themselves were sent.

package sharding

import (
	"regexp"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/sharding/internal/history"
)

// assertWeirNamesTheOwners needs the examples' group with two members, and the Site site-0 with its page.
func assertWeirNamesTheOwners(t *testing.T, g *group) {
	t.Helper()
	config, err := plane.WriteKubeconfig(g.namespace+"-person", plane.A.Direct(), cluster.AdminToken)
	must(t, err)
	page, err := admin.CoreV1().ConfigMaps(g.namespace).Get(t.Context(), "site-0", metav1.GetOptions{})
	must(t, err)
	owners := g.table().Owners
	ofSite := `"member": "` + owners[history.SlotOf(string(page.OwnerReferences[0].UID))]
	ofPage := `"member": "` + owners[history.SlotOf(string(page.UID))]
	for _, c := range []struct{ group, object, format, expected string }{
		{"site-operator", "sites/" + g.namespace + "/site-0", "json", `(?s)"object".*` + ofSite},
		{"site-operator", "cm/" + g.namespace + "/site-0", "json", `(?s)"object".*` + ofPage + `.*"controller".*` + ofSite},
		{"site-operator", "Site/" + g.namespace + "/site-0", "text", `(?s)active +128 .*active +128 .*Site site-0 is in slot \d+, which belongs to the pod`},
		{"site-operator", "sites/site-0", "text", "write RESOURCE/NAMESPACE/NAME"},
		{"absent", "sites/site-0", "text", "absent in the namespace " + g.namespace + ".*404"},
	} {
		// The last two fail, which their output shows.
		out, _ := plane.WeirCommand(t.Context(), "group", c.group, "--kubeconfig", config, "-n", g.namespace, "--object", c.object, "-o", c.format).CombinedOutput()
		if !regexp.MustCompile(c.expected).Match(out) {
			t.Errorf("no %s in\n%s", c.expected, out)
		}
	}
}
