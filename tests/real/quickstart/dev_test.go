// Tests of `weir dev`, from a binary outside the checkout.

package quickstart

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// complaint matches a log line that a healthy weir in one process must not have.
var complaint = regexp.MustCompile(`(?mi)^.*(\bWARN\b|error|cannot).*$`)

var errorLine = regexp.MustCompile(`(?m)^.* ERROR .*$`)

// startDev starts `weir dev`, and returns it and the kubeconfig in the command that it suggests.
func (h *home) startDev(args ...string) (*cluster.Process, string) {
	h.t.Helper()
	process, _ := h.start(append([]string{"dev", "--pods", "20", "--changes", "2"}, args...)...)
	suggestion, err := process.AwaitOutput(h.t.Context(), `kubectl --kubeconfig (\S+) get pods`)
	if err != nil {
		h.t.Fatal(err)
	}
	return process, suggestion[1]
}

// assertDevWorks creates a config map with kubectl, reads it from the mirror, and checks the log.
func (h *home) assertDevWorks(unwanted *regexp.Regexp, args ...string) {
	h.t.Helper()
	process, kubeconfig := h.startDev(args...)
	if lines := unwanted.FindAllString(string(readFile(h.t, process.Log)), -1); lines != nil {
		h.t.Errorf("the start logged:\n%s", strings.Join(lines, "\n"))
	}
	if got := h.kubectl(kubeconfig, "create", "configmap", "x"); got != "configmap/x created" {
		h.t.Errorf("kubectl printed %q", got)
	}
	wait.Eventually(h.t, "the mirror has the config map", waitTimeout, func() error {
		list := h.readMirror(kubeconfig, "/api/v1/namespaces/default/configmaps?resourceVersion=0")
		if !strings.Contains(list, `"name":"x"`) {
			return fmt.Errorf("it has %s", list)
		}
		return nil
	})
	if lines := errorLine.FindAllString(string(readFile(h.t, process.Log)), -1); lines != nil {
		h.t.Errorf("weir logged:\n%s", strings.Join(lines, "\n"))
	}
}

func TestACopiedBinaryRunsDev(t *testing.T) {
	h := newHome(t)
	h.weir = filepath.Join(h.dir, "weir")
	// Another process writes the copy: a file cannot be run while a forked child has it open for writing.
	if out, err := exec.Command("cp", cluster.WeirBinary(), h.weir).CombinedOutput(); err != nil {
		t.Fatalf("cp: %v\n%s", err, out)
	}
	h.assertDevWorks(complaint)
	h.assertDevWorks(errorLine, "--shards", "2", "--replicas", "1", "--proxies", "1")
}

// TestDevStoresWhatKubectlCreates compares each object that kubectl sends as protobuf with kubectl's own JSON of it.
func TestDevStoresWhatKubectlCreates(t *testing.T) {
	t.Parallel()
	h := newHome(t)
	_, kubeconfig := h.startDev()
	h.write("blob", []byte{0xff, 0, 1}, 0o600)
	for _, c := range []struct{ command, fields string }{
		{"configmap settings --from-literal=a=b --from-literal=empty= --from-file=blob", "{.data}{.binaryData}"},
		{"secret generic login --from-literal=password=secret --type=example", "{.data}{.type}"},
		{"namespace team", ""},
		{"serviceaccount robot", ""},
		{"deployment web --image=web:1 --replicas=0 --port=80", "{.spec.replicas}{.spec.selector}{..image}{..ports}"},
		{"job once --image=job:1 -- echo hello", "{..command}{..restartPolicy}"},
		{"service clusterip web --tcp=80:8080 --tcp=443:https", "{.spec}"},
		{"role reader --verb=get,list --resource=pods", "{.rules}"},
	} {
		command := strings.Fields("create " + c.command)
		output := []string{"-o", "jsonpath={.kind}{.metadata.name}{.metadata.labels}" + c.fields}
		want := h.kubectl(kubeconfig, slices.Concat(command[:2], output, []string{"--dry-run=client"}, command[2:])...)
		h.kubectl(kubeconfig, command...)
		name := command[2]
		if name == "generic" || name == "clusterip" {
			name = command[3]
		}
		if got := h.kubectl(kubeconfig, append([]string{"get", command[1], name}, output...)...); got != want {
			t.Errorf("kubectl create %s stored\n%s, want\n%s", c.command, got, want)
		}
	}
	if got := h.kubectl(kubeconfig, "auth", "can-i", "list", "pods"); got != "yes" {
		t.Errorf("kubectl auth can-i printed %q", got)
	}
}
