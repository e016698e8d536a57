// Tests of the roles that `weir rbac` prints.

package rights

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/roles"
	"weir.dev/tests/real/internal/wait"
)

// mirroredByRole are resources for which weir needs different discovery requests.
var mirroredByRole = []string{"configmaps", "nodes", "deployments.apps", "gauges.metering.weir.test"}

// listsByRole has a list of each of those resources.
var listsByRole = []string{
	"/api/v1/configmaps?resourceVersion=0", "/api/v1/nodes?resourceVersion=0", "/apis/apps/v1/deployments?resourceVersion=0",
	"/apis/metering.weir.test/v1/namespaces/lock/gauges?resourceVersion=0&fieldSelector=spec.color%3Dred",
}

// clusterIdentityPermission is the only optional permission. Without it weir works but cannot detect a replaced cluster.
var clusterIdentityPermission = roles.Permission{Verb: "get", Resource: "namespaces", Name: "kube-system"}

// TestGeneratedRolesAreSufficientAndMinimal starts weir with exactly the permissions that `weir rbac`
// prints, and then without each one in turn. weir must then be denied a request, and pass a resource
// through. The test runs serially, because it removes all users' default access to discovery.
func TestGeneratedRolesAreSufficientAndMinimal(t *testing.T) {
	if plane.Weir.Plain {
		t.Skip("an apiserver needs no roles")
	}
	printed, err := roles.FromCommand(plane.WeirCommand(t.Context(), "rbac", "--mirror", strings.Join(mirroredByRole, ",")))
	if err != nil {
		t.Fatal(err)
	}
	all := append(roles.Split(printed["weir:shard"].Rules), roles.Split(printed["weir:mirrored"].Rules)...)
	const minimum = 15
	if len(all) < minimum {
		t.Fatalf("weir prints %v", all)
	}
	grants := []grant{{Subject: user(shardUser(len(all))), Rules: rulesWithout(all, len(all))}}
	for number := range all {
		grants = append(grants, grant{Subject: user(shardUser(number)), Rules: rulesWithout(all, number)})
	}
	withoutDiscovery(t)
	applyGrants(t, grants...)
	// Each start waits 5 s for its missing permission, so they run all at once, whatever the limit of t.Parallel.
	var running sync.WaitGroup
	running.Go(func() { t.Run("with all of them", func(t *testing.T) { assertWorksWithAll(t, len(all)) }) })
	for number, permission := range all {
		running.Go(func() {
			t.Run("without "+permission.String(), func(t *testing.T) { assertFailsWithout(t, number, permission) })
		})
	}
	running.Wait()
}

func shardAccount(number int) string { return fmt.Sprint("shard-", number) }

func shardUser(number int) string { return "system:serviceaccount:lock:" + shardAccount(number) }

// rulesWithout returns rules for all permissions except the one at index left.
func rulesWithout(all []roles.Permission, left int) []rbacv1.PolicyRule {
	var rules []rbacv1.PolicyRule
	for number, permission := range all {
		if number != left {
			rules = append(rules, permission.Rule())
		}
	}
	return rules
}

// startShard starts weir with the numbered service account.
func startShard(ctx context.Context, t *testing.T, number int) (*cluster.Weir, error) {
	t.Helper()
	accountUID(t, shardAccount(number))
	kubeconfig, err := plane.WriteKubeconfig(shardAccount(number), plane.A.Direct(), requestToken(t, shardAccount(number), nil))
	if err != nil {
		t.Fatal(err)
	}
	return plane.StartWithKubeconfig(ctx, shardAccount(number), kubeconfig, mirroredByRole)
}

func assertWorksWithAll(t *testing.T, number int) {
	weir, err := startShard(t.Context(), t, number)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(weir.Kill)
	admin := client.New(weir.Endpoint(0), cluster.AdminToken, "rights-shard").WithRepeats()
	t.Cleanup(admin.Close)
	for _, path := range listsByRole {
		for _, variant := range []string{"", "&watch=1&timeoutSeconds=1"} {
			if response := admin.Get(t, path+variant); !client.FromMirror(response.Header) {
				t.Errorf("%s%s: %s is %q", path, variant, client.AnsweredByHeader, response.Header.Get(client.AnsweredByHeader))
			}
		}
	}
	for _, e := range shardAuditEntries(t, number) {
		if e.ResponseStatus.Code == http.StatusForbidden && !e.IsOptionalRBACList() && !e.IsFlagz() {
			t.Errorf("weir sent a forbidden request: %s", e)
		}
	}
}

func assertFailsWithout(t *testing.T, number int, permission roles.Permission) {
	weir, err := startShard(t.Context(), t, number)
	if err != nil {
		t.Fatalf("starting weir without the permission: %v", err)
	}
	defer weir.Kill()
	// weir survives losing the watches that track a resource's server and its definition. It must retry any other
	// denied watch soon.
	isOptionalWatch := permission.Verb == "watch" && slices.Contains([]string{"apiservices", "customresourcedefinitions"}, permission.Resource)
	wanted := map[bool]int{true: 2, false: 1}[permission.Verb == "watch" && permission.Resource != "customresourcedefinitions"]
	const soon = 40 * time.Second
	wait.Eventually(t, "weir is denied "+permission.String(), soon, func() error {
		denied := 0
		for _, e := range shardAuditEntries(t, number) {
			if e.ResponseStatus.Code == http.StatusForbidden && needsPermission(e, permission) {
				denied++
			}
		}
		if denied < wanted {
			return fmt.Errorf("%d times, want %d", denied, wanted)
		}
		return nil
	})
	admin := client.New(weir.Endpoint(0), cluster.AdminToken, "rights-shard").WithRepeats(client.SlowReview)
	defer admin.Close()
	isPassed := slices.ContainsFunc(listsByRole, func(list string) bool { return !client.FromMirror(admin.Get(t, list).Header) })
	isOptional := permission == clusterIdentityPermission || isOptionalWatch
	if isPassed == isOptional {
		t.Errorf("a resource is passed through: %v, want %v", isPassed, !isOptional)
	}
}

// needsPermission reports whether the audited request needs the permission.
func needsPermission(e audit.Entry, permission roles.Permission) bool {
	if permission.Path != "" {
		matches, _ := path.Match(permission.Path, e.URI)
		return matches
	}
	ref := e.ObjectRef
	return e.Verb == permission.Verb && ref.APIGroup == permission.Group && ref.Resource == permission.Resource && (permission.Name == "" || permission.Name == ref.Name)
}

var shardLog = sync.OnceValue(func() *audit.Log { return audit.NewLog(plane.Instances...) })

// shardAuditEntries returns the audit entries of the numbered service account.
func shardAuditEntries(t *testing.T, number int) []audit.Entry {
	found, err := shardLog().Select(audit.Filter{User: shardUser(number)})
	if err != nil {
		t.Error(err)
	}
	return found
}

// withoutDiscovery removes the system:discovery ClusterRoleBinding for the duration of the test.
func withoutDiscovery(t *testing.T) {
	t.Helper()
	const bindings, name = rbacRoot + "/clusterrolebindings", "system:discovery"
	admin, nobody := upstreamClient(t, cluster.AdminToken), clientPerAPIServer(t, cluster.BobToken)
	var kept rbacv1.ClusterRoleBinding
	if err := json.Unmarshal(admin.Get(t, bindings+"/"+name).Body, &kept); err != nil {
		t.Fatal(err)
	}
	kept.ObjectMeta = metav1.ObjectMeta{Name: name}
	until := func(status int) {
		wait.Eventually(t, fmt.Sprint("discovery is answered with ", status), wait.Timeout, allGet(nobody, "/apis", status))
	}
	if _, err := admin.Write(t.Context(), http.MethodDelete, bindings+"/"+name, nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		again := plane.Upstream(cluster.AdminToken, "rights-discovery")
		defer again.Close()
		if err := create(context.Background(), again, bindings, kept); err != nil {
			t.Fatal(err)
		}
		until(http.StatusOK)
	})
	until(http.StatusForbidden)
}
