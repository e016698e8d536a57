// Values that lack a key of values.yaml, after `helm upgrade --reuse-values` or by a null.

package deploy

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"weir.dev/tests/real/internal/manual"
)

const (
	resetThenReuse = "--reset-then-reuse-values"
	noDefaultAudit = "--no-default-audit"
)

var (
	// optionalKeys are set for one upgrade and then removed, or mean their default when absent.
	optionalKeys = []string{"transition", "transition.keepTopology", "transition.keepShardCount", "routing.allowLockoutInRevision", "defaultAudit", "onDemand.events",
		"audit", "audit.sink", "audit.webhookSecret", "localAuthorization.trustAuthorizationConfig", "pods.disruptionBudget",
		"tls", "tls.minVersion", "tls.cipherSuites", "tls.curvePreferences", "tls.upstreamCurvePreferences"}
	// labelKeys hold labels, whose defaults a user removes with null.
	labelKeys = []string{"pods.nodeSelector", "monitoring.dashboard.labels"}
)

func defaultValues(t *testing.T) (values map[string]any) {
	t.Helper()
	if err := yaml.UnmarshalStrict([]byte(must(manual.Read(chartDir+"/values.yaml"))(t)), &values); err != nil {
		t.Fatal(err)
	}
	return values
}

// keysOf returns the paths of all sections and keys.
func keysOf(prefix string, values map[string]any) (keys []string) {
	for name, value := range values {
		key := prefix + name
		keys = append(keys, key)
		if section, is := value.(map[string]any); is && !slices.Contains(labelKeys, key) {
			keys = append(keys, keysOf(key+".", section)...)
		}
	}
	return keys
}

func TestEveryMissingKeyIsNamedWithTheRemedy(t *testing.T) {
	t.Parallel()
	for _, key := range keysOf("", defaultValues(t)) {
		if slices.Contains(optionalKeys, key) {
			continue
		}
		_, err := template(t, namespace, "--set", key+"=null")
		if err == nil || !strings.Contains(err.Error(), " "+key) || !strings.Contains(err.Error(), resetThenReuse) {
			t.Errorf("weir.validateKeys must refuse values without %s: %v", key, err)
		}
	}
}

func TestOptionalKeysMayBeNull(t *testing.T) {
	t.Parallel()
	wanted := render(t, namespace, sharded, certManager).text
	for _, key := range optionalKeys {
		if render(t, namespace, sharded, certManager, "--set", key+"=null").text != wanted {
			t.Errorf("%s=null changes the manifests", key)
		}
	}
}

func TestNullRemovesADefaultLabel(t *testing.T) {
	t.Parallel()
	m := render(t, namespace, "--set=monitoring.dashboard.enabled=true",
		`--set=pods.nodeSelector.kubernetes\.io/os=null,monitoring.dashboard.labels.grafana_dashboard=null`)
	for _, label := range []string{"kubernetes.io/os", "grafana_dashboard"} {
		if strings.Contains(m.text, label) {
			t.Errorf("the manifests have the label %s", label)
		}
	}
}

func TestAReleaseWithOlderDefaultsUpgradesAfterAReset(t *testing.T) {
	t.Parallel()
	values := defaultValues(t)
	delete(values, "forwarder")
	delete(values["pods"].(map[string]any), "fixedUser")
	// An upgrade takes only the values from the installed chart, so this one needs no templates.
	older := t.TempDir()
	for name, content := range map[string][]byte{
		"Chart.yaml":  []byte(must(manual.Read(chartDir + "/Chart.yaml"))(t)),
		"values.yaml": must(yaml.Marshal(values))(t),
	} {
		if err := os.WriteFile(filepath.Join(older, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	r := release{must(started())(t), "reused"}
	r.mustRun(t, "", "helm", "install", "weir", older, "--namespace", r.namespace, "--create-namespace", routingOff, "--set=serve.replicas=3")

	r.try(t, "forwarder.clusterCA, pods.fixedUser. Upgrade once with "+resetThenReuse)
	server := r.install(t, r.namespace, resetThenReuse).server(t).Spec
	if *server.Replicas != 3 || server.Template.Spec.SecurityContext.RunAsUser == nil {
		t.Errorf("the Deployment lacks the user's value or the new default: %v", server)
	}
	r.try(t, "")
}

func TestOnlyFalseTurnsTheDefaultAuditOff(t *testing.T) {
	t.Parallel()
	for _, topology := range []string{"single", "sharded"} {
		for _, value := range []string{"true", "null", "false"} {
			for _, w := range render(t, namespace, "--set=topology="+topology, "--set=defaultAudit="+value).workloads(t) {
				if args := w.container().Args; slices.Contains(args, noDefaultAudit) != (value == "false" && !w.isShard()) {
					t.Errorf("with defaultAudit=%s, %s has the arguments %q", value, w.Name, args)
				}
			}
		}
	}
}
