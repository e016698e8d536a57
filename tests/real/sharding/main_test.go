// Package sharding is the acceptance test of the libraries in controllers/. Groups of Go and Rust members reconcile changing
// objects at a kube-apiserver with the ShardedListAndWatch feature gate, at one without it, and through weir. Each member
// reaches its server through a proxy of its own, which records its traffic and injects faults.
package sharding

import (
	"context"
	"errors"
	"os"
	"regexp"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/manual"
	"weir.dev/tests/real/internal/modes"
)

const (
	guide = "docs/guides/controllers.md"
	// groupName is the name of every group's Lease. Each group has a namespace of its own.
	groupName  = "site-operator"
	memberUser = "member" // and its token
)

var (
	plane *cluster.Cluster
	// admin reads and writes at the apiserver without the feature gate.
	admin *kubernetes.Clientset
)

// server is one of the three ways to the cluster.
type server string

const (
	gateOn      server = "gate-on"
	gateOff     server = "gate-off"
	throughWeir server = "weir"
)

var servers = []server{gateOff, gateOn, throughWeir}

func (s server) endpoint() client.Endpoint {
	switch s {
	case gateOn:
		return plane.Gated.Direct()
	case gateOff:
		return plane.A.Direct()
	}
	return plane.Weir.Endpoint(0)
}

func TestMain(m *testing.M) {
	modes.SetParallelism(16)
	os.Exit(cluster.Run(m, start))
}

func start(ctx context.Context) (*cluster.Cluster, error) {
	go buildGoMember() // while the cluster starts; the tests report a failure
	var err error
	plane, err = cluster.Start(ctx, cluster.Options{
		Mirrors:         []string{"configmaps", "secrets"},
		SingleAPIServer: true,
		Gated:           true,
		Unseeded:        true,
		OwnCPUShares:    true, // a member gives up its slots if its server takes seconds for each request
		AuditRules:      `{"level":"None"}`,
		Users:           []string{memberUser + "," + memberUser + ",100"},
		// All members share one token, so together they could count as a heavy client. Its threads yield their cores, which on
		// a saturated machine would delay the patches of the Lease.
		Arguments: []string{"--client-limits", "off"},
	})
	if err != nil {
		return nil, err
	}
	endpoint := plane.A.Direct()
	admin, err = kubernetes.NewForConfig(&rest.Config{
		Host: endpoint.URL, BearerToken: cluster.AdminToken, TLSClientConfig: rest.TLSClientConfig{CAData: endpoint.CA},
		QPS: -1, DisableCompression: true,
	})
	if err != nil {
		return plane, err
	}
	return plane, grantRights(ctx)
}

// grantRights gives the members their own kinds and their leader election, and no more of the group's Lease than the guide's
// Role does.
func grantRights(ctx context.Context) error {
	text, err := manual.Read(guide)
	if err != nil {
		return err
	}
	block := regexp.MustCompile("(?s)```yaml\n(apiVersion: rbac.*?)```").FindStringSubmatch(text)
	if block == nil {
		return errors.New(guide + " has no Role")
	}
	var documented rbacv1.Role
	if err := yaml.UnmarshalStrict([]byte(block[1]), &documented); err != nil {
		return err
	}
	name := metav1.ObjectMeta{Name: memberUser}
	role := &rbacv1.ClusterRole{ObjectMeta: name, Rules: append(documented.Rules, rbacv1.PolicyRule{
		APIGroups: []string{"", "example.weir.dev"},
		Resources: []string{"configmaps", "secrets", "serviceaccounts", "limitranges", "events", "sites", "sites/status"},
		Verbs:     []string{"*"},
	}, rbacv1.PolicyRule{
		APIGroups: []string{"coordination.k8s.io"}, Resources: []string{"leases"}, ResourceNames: []string{"leader"}, Verbs: []string{"get", "update"},
	})}
	if _, err := admin.RbacV1().ClusterRoles().Create(ctx, role, metav1.CreateOptions{}); err != nil {
		return err
	}
	_, err = admin.RbacV1().ClusterRoleBindings().Create(ctx, &rbacv1.ClusterRoleBinding{
		ObjectMeta: name,
		RoleRef:    rbacv1.RoleRef{Kind: "ClusterRole", Name: memberUser},
		Subjects:   []rbacv1.Subject{{Kind: rbacv1.UserKind, Name: memberUser}},
	}, metav1.CreateOptions{})
	return err
}

// must fails the test on an error.
func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
