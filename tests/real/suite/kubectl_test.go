// Tests with the real kubectl.

package suite

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// kubectl runs the real kubectl against one endpoint.
type kubectl struct {
	t          *testing.T
	kubeconfig string
}

func kubectlFor(t *testing.T, endpoint client.Endpoint) kubectl {
	t.Helper()
	path, err := plane.WriteKubeconfig(fmt.Sprintf("kubectl-%d", nextID.Add(1)), endpoint, cluster.AdminToken)
	if err != nil {
		t.Fatal(err)
	}
	return kubectl{t, path}
}

func (k kubectl) command(ctx context.Context, args ...string) *exec.Cmd {
	return plane.Kubectl(ctx, k.kubeconfig, args...)
}

// run runs kubectl with input on stdin and returns its stdout. It fails the test on error.
func (k kubectl) run(input string, args ...string) string {
	k.t.Helper()
	ctx, cancel := context.WithTimeout(k.t.Context(), time.Minute)
	defer cancel()
	command := k.command(ctx, args...)
	command.Stdin = strings.NewReader(input)
	var stderr bytes.Buffer
	command.Stderr = &stderr
	out, err := command.Output()
	if err != nil {
		k.t.Fatalf("kubectl %s: %v\n%s%s", strings.Join(args, " "), err, out, &stderr)
	}
	return string(out)
}

// follow starts a long-running kubectl and returns a reader of its stdout.
func (k kubectl) follow(args ...string) *bufio.Reader {
	k.t.Helper()
	ctx, cancel := context.WithCancel(k.t.Context())
	command := k.command(ctx, args...)
	out, err := command.StdoutPipe()
	if err != nil {
		k.t.Fatal(err)
	}
	if err := command.Start(); err != nil {
		k.t.Fatal(err)
	}
	k.t.Cleanup(func() {
		cancel()
		_ = command.Wait() // it was killed
	})
	return bufio.NewReader(out)
}

// TestKubectlOutputMatchesUpstream compares kubectl's output through weir with its output against upstream.
func TestKubectlOutputMatchesUpstream(t *testing.T) {
	t.Parallel()
	weir, upstream := kubectlFor(t, endpoint(t)), kubectlFor(t, plane.B.Direct())
	for _, args := range []string{
		"get pods -n lock -o wide --no-headers=false", "get pods -A -o name -l app=pump", "get configmaps -n lock -o yaml",
		"get configmap names -n lock -o json", "get gauges,depots -n lock -o json", "get nodes --show-labels",
		"get deployments -n lock -o jsonpath={.items[*].metadata.name}", "api-resources", "api-versions", "explain gauges.spec",
		"describe service pump -n lock", "get pods -n lock --chunk-size=1 -o name", "auth can-i list pods",
		"get pods -n lock --server-print=false", "get gauges,depots -n lock --server-print=false", "get gauges -n lock --chunk-size=1",
		"get gauges -n lock --field-selector=spec.color=red -o name", "get configmaps -n lock --field-selector=metadata.name=names",
		"get pods -A -L app --show-kind --sort-by=.metadata.name -l tier", "get pods -n lock -o yaml --show-managed-fields",
		"get deployment/pump service/pump configmap/levels -n lock", "describe pods -l app=pump -n lock", "describe gauges -n lock",
		"describe configmap names -n lock", "explain pods.spec.containers --recursive", "explain depots",
		"api-resources --namespaced=true --verbs=list,watch -o wide",
	} {
		t.Run(args, func(t *testing.T) {
			t.Parallel()
			words := strings.Fields(args)
			output := func(at kubectl) string { return stripDurations(kubectl{t, at.kubeconfig}.run("", words...)) }
			want := output(upstream)
			got := output(weir)
			if got != want {
				// Other tests create one CRD and one Depot, so weir shows upstream's state from before or from after.
				want = output(upstream)
			}
			if got != want {
				g, w := diffExcerpts([]byte(got), []byte(want))
				t.Errorf("through weir:\n%s\nat upstream:\n%s", g, w)
			}
		})
	}
}

var duration = regexp.MustCompile(`^(\d+[dhms])+$`)

// stripDurations removes durations, such as the AGE column, from kubectl's output.
func stripDurations(text string) string {
	var lines []string
	for line := range strings.Lines(text) {
		var words []string
		for _, word := range strings.Fields(line) {
			if !duration.MatchString(strings.TrimSuffix(word, ")")) {
				words = append(words, word)
			}
		}
		lines = append(lines, strings.Join(words, " "))
	}
	return strings.Join(lines, "\n")
}

// TestKubectlWritesThroughWeir runs kubectl apply, label, wait, get --watch and delete.
func TestKubectlWritesThroughWeir(t *testing.T) {
	t.Parallel()
	ns := createNamespace(t)
	k := kubectlFor(t, endpoint(t))
	const manifest = `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"applied","labels":{"step":"%d"}},"data":{"a":"%[1]d"}}`
	createFirstObject(t, configMaps, ns)
	lines := k.follow("get", "configmaps", "-n", ns, "--watch", "--output-watch-events", "--no-headers")
	// Once kubectl has listed, its watch will see all the following writes.
	if line, err := readLine(lines); err != nil || !strings.Contains(line, "beginning") {
		t.Fatalf("the list of the watch is %q (%v)", line, err)
	}

	k.run(fmt.Sprintf(manifest, 1), "apply", "-n", ns, "-f", "-")
	k.run(fmt.Sprintf(manifest, 2), "apply", "-n", ns, "-f", "-")
	k.run(fmt.Sprintf(manifest, 3), "apply", "-n", ns, "--server-side", "--force-conflicts", "-f", "-")
	k.run("", "wait", "-n", ns, "--for=jsonpath={.data.a}=3", "configmap/applied", "--timeout=20s")
	k.run("", "label", "-n", ns, "configmap", "applied", "step=4", "--overwrite")

	waited := make(chan error, 1)
	waiting := k.command(t.Context(), "wait", "-n", ns, "--for=delete", "configmap/applied", "--timeout=20s")
	go func() { waited <- waiting.Run() }()
	k.run("", "delete", "-n", ns, "configmap", "applied")
	if err := <-waited; err != nil {
		t.Errorf("kubectl wait --for=delete: %v", err)
	}
	// The number of writes per apply is up to kubectl, so check only the first and last events and a minimum
	// count.
	const minimum = 5
	for i, event := 0, "ADDED"; event != "DELETED"; i++ {
		line, err := readLine(lines)
		fields := strings.Fields(line)
		if err != nil || len(fields) < 2 || fields[1] != "applied" {
			t.Fatalf("line %d of the watch is %q (%v)", i, line, err)
		}
		if event = fields[0]; (i == 0) != (event == "ADDED") || event == "DELETED" && i < minimum-1 {
			t.Fatalf("line %d of the watch is %q", i, line)
		}
	}
}

// TestSE02_KubectlFollowsASelector watches with client-side printing. An object that stops matching the
// selector must appear as DELETED, and one that starts matching as ADDED.
func TestSE02_KubectlFollowsASelector(t *testing.T) {
	t.Parallel()
	ns := createNamespace(t)
	k := kubectlFor(t, endpoint(t))
	upstream := upstreamClient(t, cluster.AdminToken)
	write(t, upstream, http.MethodPost, gauges.collectionPath(ns), gauges.object("first", `"side":"left"`))
	lines := k.follow("get", "gauges", "-n", ns, "-l", "side=left", "--watch", "--output-watch-events", "--server-print=false", "--no-headers")
	expect := func(want string) {
		t.Helper()
		line, err := readLine(lines)
		if fields := strings.Fields(line); err != nil || len(fields) < 2 || strings.Join(fields[:2], " ") != want {
			t.Fatalf("kubectl prints %q (%v), want %s", line, err, want)
		}
	}
	expect("ADDED first") // kubectl has listed, so its watch will see the following writes
	write(t, upstream, http.MethodPost, gauges.collectionPath(ns), gauges.object("other", `"side":"right"`))
	k.run("", "label", "gauge", "other", "-n", ns, "side=left", "--overwrite")
	expect("ADDED other")
	k.run("", "annotate", "gauge", "other", "-n", ns, "count=1")
	expect("MODIFIED other")
	k.run("", "label", "gauge", "other", "-n", ns, "side=right", "--overwrite")
	expect("DELETED other")
	k.run("", "delete", "gauge", "--all", "-n", ns)
	expect("DELETED first")
}

// TestKubectlWaitsThroughWeir waits for an object's creation, a condition, and its deletion.
func TestKubectlWaitsThroughWeir(t *testing.T) {
	t.Parallel()
	ns := createNamespace(t)
	k := kubectlFor(t, endpoint(t))
	// whileWaiting starts kubectl wait and then triggers the condition. Either may take effect first.
	whileWaiting := func(description string, then func()) {
		t.Helper()
		waiting := k.command(t.Context(), "wait", "-n", ns, "--for="+description, "pod/late", "--timeout=30s")
		var output bytes.Buffer
		waiting.Stdout, waiting.Stderr = &output, &output
		if err := waiting.Start(); err != nil {
			t.Fatal(err)
		}
		then()
		if err := waiting.Wait(); err != nil {
			t.Errorf("kubectl wait --for=%s: %v\n%s", description, err, &output)
		}
	}
	whileWaiting("create", func() { k.run("", "run", "late", "-n", ns, "--image=none", "--restart=Never") })
	whileWaiting("condition=Ready", func() {
		k.run("", "patch", "pod", "late", "-n", ns, "--subresource=status", "-p", `{"status":{"conditions":[{"type":"Ready","status":"True"}]}}`)
	})
	whileWaiting("delete", func() { k.run("", "delete", "pod", "late", "-n", ns, "--grace-period=0", "--force") })
}

// readLine reads a line with a timeout.
func readLine(lines *bufio.Reader) (string, error) {
	type result struct {
		line string
		err  error
	}
	read := make(chan result, 1)
	go func() {
		line, err := lines.ReadString('\n')
		read <- result{line, err}
	}()
	select {
	case r := <-read:
		return r.line, r.err
	case <-time.After(waitTimeout):
		return "", io.ErrNoProgress
	}
}

// TestKubectlRawFromTheMirror compares the output of kubectl get --raw with upstream's response.
func TestKubectlRawFromTheMirror(t *testing.T) {
	t.Parallel()
	k := kubectlFor(t, endpoint(t))
	weir, upstream := mirrorClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
	path := configMaps.collectionPath("lock") + "?resourceVersion=%d&resourceVersionMatch=Exact"
	path = fmt.Sprintf(path, parseList(t, getMirrored(t, weir, configMaps.collectionPath("lock")+"?resourceVersion=0").Body).RV())
	if got, want := k.run("", "get", "--raw", path), string(upstream.Get(t, path).Body); got != want {
		t.Errorf("through weir:\n%s\nat upstream:\n%s", got, want)
	}
}
