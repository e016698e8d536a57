// Where the chart sends audit events.

package deploy

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

const (
	auditPipe   = "/dev/shm/weir/audit"
	toContainer = "--audit-log-path=" + auditPipe
	toWebhook   = "--audit-webhook-config-file=/etc/weir/audit-webhook/kubeconfig"
	withSecrets = "preload={secrets:protobuf},"
)

func TestValuesAndExtraArgumentsChooseTheAuditSink(t *testing.T) {
	for set, wanted := range map[string]string{
		"audit=null":                         toContainer + " --audit=",
		withSecrets + "audit.sink=container": toContainer + " --audit=",
		withSecrets + "audit.sink=webhook,audit.webhookSecret=siem":                  toWebhook + " --audit=",
		withSecrets + "defaultAudit=false":                                           noDefaultAudit,
		withSecrets + "serve.extraArgs={--no-default-audit}":                         noDefaultAudit,
		withSecrets + "serve.extraArgs={--audit-log-path=-}":                         "--audit-log-path=-",
		withSecrets + "serve.extraArgs={--audit-webhook-config-file,/hook}":          "--audit-webhook-config-file",
		"serve.extraArgs={--audit=pods}":                                             toContainer + " --audit=pods",
		"defaultAudit=false,serve.extraArgs={--audit=pods}":                          noDefaultAudit + " " + toContainer + " --audit=pods",
		"audit.sink=container,serve.extraArgs={--audit-webhook-config-file=/hook}":   toContainer + " --audit-webhook-config-file=/hook",
		withSecrets + "topology=sharded,proxy.extraArgs={--audit-log-path=/var/log}": "--audit-log-path=/var/log",
	} {
		t.Run(set, func(t *testing.T) {
			t.Parallel()
			spec := render(t, namespace, "--set", set).server(t).Spec.Template.Spec
			flags := slices.DeleteFunc(spec.Containers[0].Args, func(argument string) bool { return !strings.Contains(argument, "-audit") })
			if got := strings.Join(flags, " "); got != wanted {
				t.Errorf("weir has %q, want %q", got, wanted)
			}
			if hasContainer := len(spec.InitContainers) > 0; hasContainer != strings.Contains(wanted, toContainer) {
				t.Errorf("the init containers are %v", spec.InitContainers)
			}
			isHook := func(volume corev1.Volume) bool {
				return volume.Name == "audit-webhook" && volume.Secret.SecretName == "siem"
			}
			if slices.ContainsFunc(spec.Volumes, isHook) != strings.Contains(wanted, toWebhook) {
				t.Errorf("the volumes are %v", spec.Volumes)
			}
		})
	}
}

func TestMirroredSecretsNeedAChoiceOfSink(t *testing.T) {
	for _, set := range []string{
		"mirror={pods,secrets}",
		withSecrets + "topology=sharded",
		withSecrets + "audit=null",
		withSecrets + "defaultAudit=false,serve.extraArgs={--audit=secrets}",
		withSecrets + "proxy.extraArgs={--audit-log-path=-}",
		withSecrets + "serve.extraArgs={--audit-log-path=}",
		`serve.extraArgs={--preload=pods\,secrets:json}`,
	} {
		_, err := template(t, namespace, "--set", set)
		for _, choice := range []string{"audit.sink=container", "audit.sink=webhook", "defaultAudit=false"} {
			if err == nil || !strings.Contains(err.Error(), choice) {
				t.Errorf("%s: the error lacks %s: %v", set, choice, err)
			}
		}
	}
}

func checkAuditContainer(t *testing.T, m manifests) {
	for _, w := range m.workloads(t) {
		sidecars := w.template.Spec.InitContainers
		if w.isShard() {
			if len(sidecars) > 0 {
				t.Errorf("%s serves no client, and has %v", w.Name, sidecars)
			}
			continue
		}
		audit, weir := sidecars[0], w.container()
		if *audit.RestartPolicy != corev1.ContainerRestartPolicyAlways || !slices.Contains(audit.Args, flag(weir.Args, "audit-log-path")) {
			t.Errorf("%s: no sidecar reads weir's pipe: %v", w.Name, audit)
		}
		if audit.Image != weir.Image || !reflect.DeepEqual(audit.SecurityContext, weir.SecurityContext) || len(audit.VolumeMounts) > 0 {
			t.Errorf("%s: the sidecar needs weir's image and confinement, and none of its keys: %v", w.Name, audit)
		}
		if got := w.template.Annotations["kubectl.kubernetes.io/default-container"]; got != weir.Name {
			t.Errorf("%s: kubectl's default container is %q", w.Name, got)
		}
	}
}
