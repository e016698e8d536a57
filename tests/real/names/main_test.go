// Package names tests resource names, `weir rbac` and `weir doctor` against one apiserver.
package names

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

const (
	timeout = 90 * time.Second
	group   = "farm.weir.test"
	// pumps are served only in a version that their group does not prefer.
	pumps = "/apis/" + group + "/v1alpha1/pumps"
)

// users have no permissions at first. The token of each is its name.
var users = []string{"serve", "sharded", "advised", "printed"}

var (
	plane *cluster.Cluster
	admin *client.Client
)

func TestMain(m *testing.M) { os.Exit(cluster.Run(m, start)) }

func start(ctx context.Context) (*cluster.Cluster, error) {
	options := cluster.Options{SingleAPIServer: true, Unseeded: true, NoWeir: true}
	for _, user := range users {
		options.Users = append(options.Users, strings.Join([]string{user, user, user}, ","))
	}
	var err error
	if plane, err = cluster.Start(ctx, options); err != nil {
		return nil, err
	}
	admin = plane.Upstream(cluster.AdminToken, "names")
	// A built-in resource behind a feature gate is called workloads too.
	return plane, errors.Join(define(ctx, "Tank", "tk", "v1"), define(ctx, "Pump", "pm", "v1alpha1"), define(ctx, "Workload", "wl", "v1"))
}

// define creates a custom resource in the category farm, and waits until it is served and discovered.
func define(ctx context.Context, kind, short, version string) error {
	plural := strings.ToLower(kind) + "s"
	definition := fmt.Appendf(nil, `{"metadata": {"name": "%[1]s.%[2]s"}, "spec": {"group": %[2]q, "scope": "Namespaced",
		"names": {"plural": %[1]q, "kind": %[3]q, "shortNames": [%[4]q], "categories": ["farm"]},
		"versions": [{"name": %[5]q, "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}]}}`,
		plural, group, kind, short, version)
	if _, err := admin.Write(ctx, http.MethodPost, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition); err != nil {
		return err
	}
	root := "/apis/" + group + "/" + version
	expected := map[string]string{root + "/" + plural: kind + "List", root: plural, "/apis/" + group: group + "/" + version + `"`, "/apis": group + "/" + version + `"`}
	return wait.Within(timeout, func() error {
		for path, text := range expected {
			response, err := admin.Send(ctx, client.Request{Path: path})
			if err != nil || response.Status != http.StatusOK || !bytes.Contains(response.Body, []byte(text)) {
				return fmt.Errorf("%s lacks %s: %d, %v", path, text, response.Status, err)
			}
		}
		return nil
	})
}

// label names the files of a test.
func label(t *testing.T) string { return strings.ReplaceAll(t.Name(), "/", "-") }

func kubeconfig(t *testing.T, token string) string {
	t.Helper()
	path, err := plane.WriteKubeconfig(label(t)+"-"+token, plane.A.Direct(), token)
	if err != nil {
		t.Fatal(err)
	}
	return path
}

func pki(name string) string { return filepath.Join(plane.Dir, "pki", name) }

// weir returns a command that finds no kubeconfig by itself.
func weir(ctx context.Context, args ...string) *exec.Cmd {
	command := plane.WeirCommand(ctx, args...)
	command.Env = []string{"HOME=" + plane.Dir, cluster.PeerPlaintext}
	return command
}

// run runs weir to its end.
func run(t *testing.T, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	command := weir(ctx, args...)
	var out, log strings.Builder
	command.Stdout, command.Stderr = &out, &log
	if err := command.Run(); command.ProcessState == nil {
		t.Fatal(err)
	}
	return command.ProcessState.ExitCode(), out.String(), log.String()
}

// running is a weir that is ready.
type running struct {
	*client.Client
	// reader is the process that reads from the apiserver.
	reader *cluster.Process
	// server is the process that serves clients.
	server *cluster.Process
}

// startWeir starts `weir serve`, or a shard node and a proxy, as the user of a token. Only the process that serves
// clients gets the extra flags.
func startWeir(t *testing.T, sharded bool, token, mirror string, extra ...string) running {
	t.Helper()
	common := []string{"--kubeconfig", kubeconfig(t, token), "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--mirror", mirror}
	front := append([]string{"--tls-cert-file", pki("server.crt"), "--tls-private-key-file", pki("server.key"), cluster.AccessLogFlag}, extra...)
	var reader, server *cluster.Process
	var address string
	if sharded {
		// The only node never dials its own address, but needs one before it has bound its port.
		reserved, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { reserved.Close() })
		own := reserved.Addr().String()
		reader, address = startProcess(t, "shard", common, "--shard", "0/1", "--advertise", own, "--node", "0/1="+own)
		server, address = startProcess(t, "proxy", common, append(front, "--node", "0/1="+address)...)
	} else {
		reader, address = startProcess(t, "serve", common, front...)
		server = reader
	}
	endpoint := client.Endpoint{Name: "weir", URL: address, CA: plane.A.Direct().CA, AccessLog: server.AccessLog()}
	// Only slow reviews are repeated, because the tests keep mirrors from loading.
	through := client.New(endpoint, cluster.AdminToken, "names").WithRepeats(client.SlowReview)
	t.Cleanup(through.Close)
	return running{through, reader, server}
}

func startProcess(t *testing.T, command string, common []string, own ...string) (*cluster.Process, string) {
	t.Helper()
	args := append(append([]string{command}, common...), own...)
	process, err := cluster.StartProcess(label(t)+"-"+command, plane.Dir, weir(t.Context(), args...))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(process.Kill)
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	ready, err := process.AwaitOutput(ctx, `(?m)^ready: (\S+)\n`)
	if err != nil {
		t.Fatalf("weir %s: %v\n%s", command, err, process.Tail())
	}
	return process, ready[1]
}

func adminAddress(t *testing.T, process *cluster.Process) string {
	t.Helper()
	found, err := process.AwaitOutput(t.Context(), `(?m)^admin: http://(\S+)\n`)
	if err != nil {
		t.Fatal(err)
	}
	return found[1]
}

func (r running) answeredBy(t *testing.T, path string) string {
	t.Helper()
	return r.Get(t, path+"?resourceVersion=0").Header.Get(client.AnsweredByHeader)
}

// logLines returns the lines of the reader's log that contain text.
func (r running) logLines(t *testing.T, text string) []string {
	t.Helper()
	log, err := os.ReadFile(r.reader.Log)
	if err != nil {
		t.Fatal(err)
	}
	var found []string
	for line := range strings.Lines(string(log)) {
		if strings.Contains(line, text) {
			found = append(found, line)
		}
	}
	return found
}

// inBothTopologies runs a test in parallel, as the subtests "serve" and "sharded". user has the subtest's name.
func inBothTopologies(t *testing.T, test func(t *testing.T, sharded bool, user string)) {
	t.Parallel()
	for _, name := range []string{"serve", "sharded"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, name == "sharded", name)
		})
	}
}
