// Clients in five languages as routed pods. docs/reference/routed-pods.md has the results.

package nodes

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/cluster"
)

// language is a client with its in-cluster defaults, and what it is known to do.
type language struct {
	name    string
	command string // for sh; $CLIENTS has the runtimes, and $PROGRAMS the files of clients/
	// triesSecondAddress is set if it still connects when the first address of a name drops its packets.
	triesSecondAddress bool
}

const java = `$CLIENTS/conda/lib/jvm/bin/java -XX:TieredStopAtLevel=1 -cp "$CLIENTS/jars/*" $PROGRAMS/java/Main.java`

var languages = []language{
	{name: "go", command: "$PROGRAMS/agent", triesSecondAddress: true},
	{name: "python", command: "$CLIENTS/conda/bin/python $PROGRAMS/python/main.py", triesSecondAddress: true},
	{name: "node", command: "$CLIENTS/conda/bin/node --input-type=module < $PROGRAMS/node/main.mjs", triesSecondAddress: true},
	{name: "java", command: java},
	{name: "java-http", command: java + " --only-http-watches"},
	{name: "rust", command: "$PROGRAMS/in_cluster"},
}

func TestClients(t *testing.T) {
	if ownDir == "" {
		t.Skip("the runtimes are mounted from this machine, and the audit log tells who answered")
	}
	// Without a mirror, weir would pass a client's first list through.
	single.install(t, "deploy/chart --set 'preload={configmaps,namespaces,pods,serviceaccounts}' "+withoutDirectReads)
	logWeirOnFailure(t)
	single.ready(t)
	running := startLanguages(t)
	each := func(phase string, test func(*testing.T, language, *agents)) {
		for _, l := range languages {
			t.Run(phase+"/"+l.name, func(t *testing.T) { test(t, l, running[l.name]) })
		}
	}

	each("weir", func(t *testing.T, l language, a *agents) {
		// The first change may arrive in the list, so only the second proves a watch.
		a.awaitCurrent(t)
		a.awaitCurrent(t)
		if reads := a.upstreamReads(t, time.Time{}); reads.lists+reads.direct+reads.watches > 0 {
			t.Errorf("the apiserver got %+v; the client logged %q", reads, a.logs(t))
		}
	})

	rolled := time.Now()
	sh(t, "kubectl --namespace weir rollout restart deployment/weir")
	awaitSettled(t)
	each("rollout", func(t *testing.T, _ language, a *agents) {
		a.awaitCurrent(t)
		a.awaitCurrent(t)
		if reads := a.upstreamReads(t, rolled); reads != (readCounts{}) {
			t.Errorf("the client did not resume at a mirror: the apiserver got %+v; the client logged %q", reads, a.logs(t))
		}
	})

	stopped := time.Now()
	single.scale(t, 0)
	each("fallback", func(t *testing.T, _ language, a *agents) {
		a.awaitCurrent(t)
		a.awaitCurrent(t)
		if reads := a.upstreamReads(t, stopped); reads.direct == 0 || reads.lists > 0 {
			t.Errorf("the client did not resume at the apiserver, which got %+v", reads)
		}
	})

	// Open connections outlive the Service, so only a new process needs the pod's second address.
	sh(t, "helm uninstall weir --namespace weir --wait; kubectl --namespace weir delete service weir-preferred")
	for _, l := range languages {
		if l.triesSecondAddress {
			t.Run("uninstalled/"+l.name, func(t *testing.T) {
				a := running[l.name]
				a.restarts++
				kill(t, podsOf(t, a.namespace)[0])
				a.awaitCurrent(t)
			})
		}
	}
}

// startLanguages starts one preferred pod for each language.
func startLanguages(t *testing.T) map[string]*agents {
	t.Helper()
	// The cluster's user cannot read the checkout.
	programs, err := os.MkdirTemp(ownDir, "programs-")
	check(t, err)
	check(t, os.CopyFS(programs, os.DirFS("clients")))
	rust := filepath.Join(filepath.Dir(cluster.WeirBinary()), "examples/in_cluster")
	sh(t, "cp agent '"+rust+"' "+programs+"; echo 'multi on' > "+programs+"/host.conf; chmod -R a+rX "+programs)

	// The pods have this machine's C library, and resolve names as Debian's images do.
	clients := os.Getenv(clientsEnv)
	mounts := []struct{ name, source, target string }{
		{"usr", "/usr", "/usr"}, {"lib", "/lib", "/lib"}, {"clients", clients, clients},
		{"programs", programs, "/programs"}, {"resolver", programs + "/host.conf", "/etc/host.conf"},
	}
	running := map[string]*agents{}
	for _, l := range languages {
		running[l.name] = workload{name: l.name, namespaceLabel: "preferred", edit: func(spec *corev1.PodSpec) {
			container := &spec.Containers[0]
			container.Command, container.WorkingDir = []string{"/usr/bin/sh", "-c", "exec " + l.command}, clients
			container.Env = append(container.Env, corev1.EnvVar{Name: "CLIENTS", Value: clients}, corev1.EnvVar{Name: "PROGRAMS", Value: "/programs"})
			for _, mount := range mounts {
				source := corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: mount.source}}
				spec.Volumes = append(spec.Volumes, corev1.Volume{Name: mount.name, VolumeSource: source})
				container.VolumeMounts = append(container.VolumeMounts, corev1.VolumeMount{Name: mount.name, MountPath: mount.target, ReadOnly: true})
			}
			spec.Volumes = append(spec.Volumes, corev1.Volume{Name: "tmp"})
			container.VolumeMounts = append(container.VolumeMounts, corev1.VolumeMount{Name: "tmp", MountPath: "/tmp"})
		}}.start(t)
	}
	return running
}
