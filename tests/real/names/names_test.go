// Tests of the names in --mirror, --audit and `weir rbac`. kubectl is the reference.

package names

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/roles"
	"weir.dev/tests/real/internal/wait"
)

// listURL matches the URL of a list in kubectl's log, and captures the group and the resource.
var listURL = regexp.MustCompile(`https://[^/]+/(?:api/v1|apis/([^/]+)/[^/]+)/([a-z]+)\?limit=`)

// listedByKubectl returns the resources that `kubectl get NAME` lists, as sorted plural.group.
func listedByKubectl(t *testing.T, config, name string) []string {
	t.Helper()
	log, err := plane.Kubectl(t.Context(), config, "get", name, "--all-namespaces", "-v=6").CombinedOutput()
	var listed []string
	for _, match := range listURL.FindAllSubmatch(log, -1) {
		listed = append(listed, fmt.Sprintf("%s.%s", match[2], match[1]))
	}
	if err != nil || len(listed) == 0 {
		t.Fatalf("kubectl get %s: %v\n%s", name, err, log)
	}
	slices.Sort(listed)
	return slices.Compact(listed)
}

// granted returns the resources that `weir rbac` lets weir mirror, as sorted plural.group.
func granted(t *testing.T, flags ...string) []string {
	t.Helper()
	printed, err := roles.FromCommand(weir(t.Context(), append([]string{"rbac"}, flags...)...))
	if err != nil {
		t.Fatal(err)
	}
	var resources []string
	for _, permission := range roles.Split(printed["weir:mirrored"].Rules) {
		resources = append(resources, permission.Resource+"."+permission.Group)
	}
	slices.Sort(resources)
	return slices.Compact(resources)
}

func TestRBACResolvesNamesAsKubectlDoes(t *testing.T) {
	t.Parallel()
	config := kubeconfig(t, cluster.AdminToken)
	// The names of one entry stand for different resources, so one run of kubectl shows the meaning of each.
	withoutCluster := []string{
		"po,deploy,Service,INGRESSES,events,crds,servicecidr",
		"pods.v1.,deployments.v1.apps,hpa.autoscal,storageclasses.storage,StatefulSet.apps,events.events.k8s.io,Job.v1.batch",
		"ev", "all",
	}
	for _, names := range withoutCluster {
		if got, want := granted(t, "--mirror", names), listedByKubectl(t, config, names); !slices.Equal(got, want) {
			t.Errorf("%s without a cluster: got %v, want %v", names, got, want)
		}
	}
	withCluster := []string{
		"tk,Pump,workloads,ip", "tank." + group + ",pumps.v1alpha1." + group + ",wl.farm", "tanks.farm.weir,pumps." + group, "farm",
	}
	for _, names := range withCluster {
		got := granted(t, "--mirror", names, "--kubeconfig", config)
		if want := listedByKubectl(t, config, names); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", names, got, want)
		}
	}
}

func TestMirrorAndAuditTakeKubectlsNames(t *testing.T) {
	inBothTopologies(t, func(t *testing.T, sharded bool, _ string) {
		auditLog := filepath.Join(t.TempDir(), "audit.log")
		mirror := "po,Deployment,secrets,pumps." + group + ",tk,hpa.v1.autoscaling,events"
		through := startWeir(t, sharded, cluster.WeirToken, mirror, "--audit", "secret,Pump", "--audit-log-path", auditLog)
		// A mirror that had not been loaded before readiness would pass its first list through.
		for path, want := range map[string]string{
			"/api/v1/pods": "mirror", "/apis/apps/v1/deployments": "mirror", "/api/v1/secrets": "mirror", pumps: "mirror",
			"/apis/" + group + "/v1/tanks": "mirror", "/apis/autoscaling/v1/horizontalpodautoscalers": "mirror",
			"/api/v1/events": "mirror", "/api/v1/services": "passed; not mirrored",
		} {
			if got := through.answeredBy(t, path); got != want {
				t.Errorf("%s is answered by %q, want %q", path, got, want)
			}
		}
		wait.Eventually(t, "secrets and pumps are audited, and pods are not", timeout, func() error {
			log, err := os.ReadFile(auditLog)
			has := func(resource string) bool { return strings.Contains(string(log), `"resource":"`+resource+`"`) }
			if err == nil && (!has("secrets") || !has("pumps") || has("pods")) {
				err = fmt.Errorf("the log has %s", log)
			}
			return err
		})
	})
}

func TestAnUnknownNameGetsOneMessageWithASuggestion(t *testing.T) {
	t.Parallel()
	config := kubeconfig(t, cluster.AdminToken)
	serve := []string{"serve", "--listen", "127.0.0.1:0"}
	shard := []string{"shard", "--listen", "127.0.0.1:0", "--shard", "0/1", "--node", "0/1=127.0.0.1:9"}
	for _, c := range []struct {
		command          []string
		flag, name, want string
	}{
		{serve, "--mirror", "podz", `"podz"; did you mean "pods"?`},
		{serve, "--mirror", "tnaks." + group, `did you mean "tanks.` + group + `"?`},
		{serve, "--mirror", "deployments.v9.apps", "does not serve deployments.apps in version v9"},
		{serve, "--audit", "secrest", `did you mean "secrets"?`},
		{shard, "--mirror", "pmups", `did you mean "pumps.` + group + `"?`},
		{[]string{"rbac"}, "--mirror", "zzzzzz", "kubectl api-resources"},
	} {
		code, stdout, stderr := run(t, slices.Concat(c.command, []string{c.flag, c.name, "--kubeconfig", config})...)
		lines := slices.DeleteFunc(slices.Collect(strings.Lines(stderr)), func(line string) bool {
			// On a busy machine an attempt at discovery can time out.
			return strings.Contains(line, " INFO ") || strings.Contains(line, "retrying")
		})
		if code != 2 || stdout != "" || len(lines) != 1 || !strings.HasPrefix(lines[0], "weir: "+c.flag) || !strings.Contains(lines[0], c.want) {
			t.Errorf("%s %s %s: exit code %d, want 2 and %q\n%s%s", c.command[0], c.flag, c.name, code, c.want, stdout, stderr)
		}
	}
}

func TestAForbiddenResourceIsPassedThroughUntilItIsGranted(t *testing.T) {
	inBothTopologies(t, func(t *testing.T, sharded bool, user string) {
		grant(t, user, "nodes", readRule("", "nodes"))
		// weir may discover pods, but not deployments: that needs a get of their APIService.
		through := startWeir(t, sharded, user, "nodes,pods,deployments")
		if got := through.answeredBy(t, "/api/v1/nodes"); got != "mirror" {
			t.Errorf("nodes are answered by %q", got)
		}
		for _, resource := range []string{"pods", "deployments.apps"} {
			lines := through.logLines(t, "`weir rbac --mirror "+resource+"`")
			if len(lines) != 1 || !strings.Contains(lines[0], "may not read") {
				t.Errorf("want one warning with the remedy for %s, got %q", resource, lines)
			}
		}
		paths := []string{"/api/v1/pods", "/apis/apps/v1/deployments"}
		for _, path := range paths {
			if got := through.answeredBy(t, path); !strings.HasPrefix(got, "passed") {
				t.Errorf("%s is answered by %q", path, got)
			}
		}
		grant(t, user, "printed", printedRules(t, "--mirror", "po,deploy")...)
		for _, path := range paths {
			wait.Eventually(t, path+" is mirrored", timeout, func() error {
				if got := through.answeredBy(t, path); got != "mirror" {
					return fmt.Errorf("answered by %q", got)
				}
				return nil
			})
		}
	})
}
