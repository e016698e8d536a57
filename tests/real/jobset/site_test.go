// A control plane with JobSet's definition and permissions.

package jobset

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

const (
	// namespace has the JobSets and the Leases.
	namespace = "default"
	// operators is the group of the replicas' users.
	operators = "jobset"
	// maxReplicas is the number of those users. Each process gets its own, so that the audit logs tell them apart.
	maxReplicas = 16
)

// shardedResources are those that the sharded JobSet declares.
var shardedResources = []string{"jobsets", "jobs", "services"}

// site is a control plane for one operator. JobSet watches all namespaces, so two cannot share one.
type site struct {
	plane *cluster.Cluster
	admin *client.Client
	// server is where the replicas connect: the apiserver, or weir after startWeir.
	server client.Endpoint
	weir   *cluster.Weir
	// started counts the replicas that have ever run.
	started int
	// incarnations has the name and the number of each JobSet that was created, by its uid.
	incarnations map[string]string
}

// userOf is the name and the token of a replica's user.
func userOf(replica int) string { return fmt.Sprintf("jobset-%d", replica) }

// newSite takes the apiservers' audit rules, or "" for the rig's.
func newSite(t testing.TB, auditRules string) *site {
	t.Helper()
	manifests := filepath.Join(must(installed())(t), "source/config/components")
	var users []string
	for replica := range maxReplicas {
		users = append(users, fmt.Sprintf("%[1]s,%[1]s,%[1]s,%[2]s", userOf(replica), operators))
	}
	plane := must(cluster.Start(t.Context(), cluster.Options{
		SingleAPIServer: true, Unseeded: true, NoWeir: true, DefaultHistory: true, Users: users, AuditRules: auditRules,
		// A replica gives up its slots or its election if its server takes seconds for each request.
		OwnCPUShares: true,
		Arguments:    []string{cluster.AccessLogFlag},
	}))(t)
	t.Cleanup(plane.Close)
	s := &site{plane: plane, admin: plane.Upstream(cluster.AdminToken, "weir-suite/jobset"), server: plane.A.Direct(), incarnations: map[string]string{}}

	s.kubectl(t, "create", "-f", manifests+"/crd/bases", "-f", manifests+"/rbac/role.yaml",
		"-f", manifests+"/rbac/auth_proxy_role.yaml", "-f", manifests+"/rbac/leader_election_role.yaml")
	s.kubectl(t, "create", "clusterrolebinding", "jobset", "--clusterrole", "manager-role", "--group", operators)
	s.kubectl(t, "create", "clusterrolebinding", "jobset-metrics", "--clusterrole", "proxy-role", "--group", operators)
	// The role of JobSet's election includes the rights to the group's Lease.
	s.kubectl(t, "create", "rolebinding", "jobset", "--role", "leader-election-role", "--group", operators)
	eventually(t, "JobSets to be served", patience, func() error {
		_, err := list[jobSet](t.Context(), s, jobSetsPath)
		return err
	})

	check(t, os.Mkdir(s.certificates(), 0o700))
	check(t, os.Symlink(plane.PKIFile("server.crt"), s.certificates()+"/tls.crt"))
	check(t, os.Symlink(plane.PKIFile("server.key"), s.certificates()+"/tls.key"))
	return s
}

// certificates is the directory from which the replicas serve their metrics and webhooks.
func (s *site) certificates() string { return filepath.Join(s.plane.Dir, "jobset-certificates") }

func (s *site) kubectl(t testing.TB, args ...string) {
	t.Helper()
	kubeconfig := must(s.plane.WriteKubeconfig("admin", s.admin.Endpoint, cluster.AdminToken))(t)
	if output, err := s.plane.Kubectl(t.Context(), kubeconfig, append(args, "--namespace", namespace)...).CombinedOutput(); err != nil {
		t.Fatalf("kubectl %v: %v\n%s", args, err, output)
	}
}

// startWeir starts a weir with its default settings, through which all later replicas send their requests.
func (s *site) startWeir(t testing.TB) {
	t.Helper()
	s.weir = must(s.plane.StartMeasured(t.Context(), "weir", []string{"jobsets.jobset.x-k8s.io", "jobs.batch", "services", "pods"}))(t)
	t.Cleanup(s.weir.Kill)
	s.server = s.weir.Endpoint(0)
}

func (s *site) startGarbageCollector(t testing.TB) {
	t.Helper()
	t.Cleanup(must(s.plane.StartGarbageCollector(s.plane.A.Direct(), false))(t).Kill)
}
