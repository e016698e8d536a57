// Running a page's blocks, and checking who answered them.

package guides

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/manual"
	"weir.dev/tests/real/internal/wait"
)

// patience bounds a wait for something that takes a moment on an idle machine.
const patience = time.Minute

var serverCommand = regexp.MustCompile(`^weir (serve|dev) `)

// reader is an administrator on the control plane host of a kubeadm cluster, who follows the guides.
type reader struct {
	t     *testing.T
	shell *manual.Shell
	ran   map[manual.Block]bool

	server *cluster.Process // the last `weir serve` or `weir dev`, or nil
	// The ports that stand in for 6543 and 9090. They are 0 until a server has reported them.
	listenPort string
	adminPort  string
}

// newReader returns a reader who must have run every unmarked block of the pages when the test ends.
func newReader(t *testing.T, pages []string) *reader {
	t.Helper()
	dir := t.TempDir()
	etc := filepath.Join(dir, "etc/kubernetes")
	if err := plane.WriteKubeadmPKI(filepath.Join(etc, "pki")); err != nil {
		t.Fatal(err)
	}
	admin := filepath.Join(etc, "admin.conf")
	writeKubeadmKubeconfig(t, admin, cluster.ClientCertificate{Name: "kubernetes-admin", Groups: []string{"system:masters"}})
	shell, err := manual.NewShell(plane, dir, admin)
	if err != nil {
		t.Fatal(err)
	}
	r := &reader{t: t, shell: shell, ran: map[manual.Block]bool{}, listenPort: "0", adminPort: "0"}
	t.Cleanup(func() {
		r.stopServer()
		if t.Failed() {
			return
		}
		if err := shell.CheckNoCredentials(); err != nil {
			t.Error(err)
		}
		for _, page := range pages {
			for _, block := range runnable(t, page) {
				if !r.ran[block] {
					t.Errorf("%s was not run. Run it in this test, or mark it with `<!-- not run: REASON -->`", block)
				}
			}
		}
	})
	return r
}

// writeKubeadmKubeconfig writes a kubeconfig with an embedded CA, client certificate and key.
func writeKubeadmKubeconfig(t *testing.T, path string, subject cluster.ClientCertificate) {
	t.Helper()
	written, err := plane.WriteCertificateKubeconfig("guides-"+filepath.Base(path), plane.A.Direct(), subject)
	if err != nil {
		t.Fatal(err)
	}
	config, err := clientcmd.LoadFromFile(written)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(clientcmdapi.FlattenConfig(config), clientcmd.WriteToFile(*config, path)); err != nil {
		t.Fatal(err)
	}
}

// runnable returns the shell blocks of a page that are not marked.
func runnable(t *testing.T, page string) []manual.Block {
	t.Helper()
	blocks, err := manual.Blocks(page)
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(blocks, func(block manual.Block) bool { return block.NotRun != "" })
}

// run runs the one block of the page that contains the fragment, and returns its output.
func (r *reader) run(page, fragment string) string {
	r.t.Helper()
	return r.runBlock(r.find(page, fragment))
}

// start is like run for a block that does not end by itself. It runs in another terminal until the test ends.
func (r *reader) start(page, fragment string) *cluster.Process {
	r.t.Helper()
	block := r.find(page, fragment)
	r.ran[block] = true
	process, err := r.shell.Start("terminal-"+rand.Text(), r.localize(block.Script))
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(process.Kill)
	return process
}

func (r *reader) find(page, fragment string) manual.Block {
	r.t.Helper()
	blocks := slices.DeleteFunc(runnable(r.t, page), func(block manual.Block) bool {
		return !strings.Contains(block.Script, fragment)
	})
	if len(blocks) != 1 {
		r.t.Fatalf("%s has %d blocks with %q", page, len(blocks), fragment)
	}
	return blocks[0]
}

// runAll runs the blocks of the page in order, and returns their output.
func (r *reader) runAll(page string) string {
	r.t.Helper()
	var out strings.Builder
	for _, block := range runnable(r.t, page) {
		out.WriteString(r.runBlock(block))
	}
	return out.String()
}

func (r *reader) runBlock(block manual.Block) string {
	r.t.Helper()
	r.t.Log(block)
	r.ran[block] = true
	if serverCommand.MatchString(block.Script) {
		r.startServer(block.Script)
		return ""
	}
	return r.sh(block.Script)
}

// sh runs commands that must succeed.
func (r *reader) sh(script string) string {
	r.t.Helper()
	out, err := r.try(script)
	if err != nil {
		if r.server != nil {
			r.t.Logf("weir's log:\n%s", r.server.Tail())
		}
		r.t.Fatalf("%v\n%s\n%s", err, script, out)
	}
	return out
}

func (r *reader) try(script string) (string, error) { return r.shell.Run(r.localize(script)) }

// localize replaces the names, ports and paths that a test cannot have. Servers listen on loopback only.
func (r *reader) localize(script string) string {
	return strings.NewReplacer(
		"weir.example.com", "localhost",
		"--listen :6543", "--listen 127.0.0.1:"+r.listenPort,
		"--admin :9090", "--admin 127.0.0.1:"+r.adminPort,
		":6543", ":"+r.listenPort,
		":9090", ":"+r.adminPort,
		"/etc/kubernetes", r.path("etc/kubernetes"),
		// No kubelet makes a pod ready.
		" --create-namespace --wait", " --create-namespace",
	).Replace(script)
}

// startServer runs weir as in a second terminal, in place of the previous one, and waits until it is ready.
func (r *reader) startServer(script string) {
	r.t.Helper()
	r.stopServer()
	if !strings.Contains(script, "--listen ") {
		script = serverCommand.ReplaceAllString(script, "${0}--listen :6543 ")
	}
	script = serverCommand.ReplaceAllString(script, "${0}"+cluster.AccessLogFlag+" ")
	var err error
	if r.server, err = r.shell.Start("weir-"+rand.Text(), r.localize(script)); err != nil {
		r.t.Fatal(err)
	}
	r.listenPort = awaitOutput(r.t, r.server, `(?m)^ready: https://127\.0\.0\.1:(\d+)\n`)[1]
	if strings.Contains(script, "--admin ") {
		r.adminPort = awaitOutput(r.t, r.server, `(?m)^admin: http://127\.0\.0\.1:(\d+)\n`)[1]
		r.export("WEIR_ADMIN", "127.0.0.1:"+r.adminPort)
	}
}

func (r *reader) stopServer() {
	if r.server != nil {
		r.server.Kill()
	}
	r.server, r.listenPort, r.adminPort = nil, "0", "0"
}

// awaitAllowed waits until a service account, NAMESPACE:NAME, has each permission, given as for `kubectl auth can-i`.
// The apiserver learns of new roles through an informer.
func (r *reader) awaitAllowed(account string, permissions ...string) {
	r.t.Helper()
	for _, permission := range permissions {
		wait.Eventually(r.t, account+" may "+permission, patience, func() error {
			_, err := r.try("kubectl auth can-i " + permission + " --as system:serviceaccount:" + account)
			return err
		})
	}
}

// export sets a variable that a guide tells its reader to set.
func (r *reader) export(name, value string) { r.shell.Env = append(r.shell.Env, name+"="+value) }

func (r *reader) path(name string) string { return filepath.Join(r.shell.Dir, name) }

func readFile(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

func awaitOutput(t *testing.T, process *cluster.Process, pattern string) []string {
	t.Helper()
	match, err := process.AwaitOutput(t.Context(), pattern)
	if err != nil {
		t.Fatal(err)
	}
	return match
}

func assertContains(t *testing.T, text string, wanted ...string) {
	t.Helper()
	for _, part := range wanted {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing from:\n%s", part, text)
		}
	}
}

var mirrorHeader = regexp.MustCompile(`(?m)^\s*Weir-Answered-By: mirror$`)

// assertFromMirror runs read, which reads the resource with kubectl and returns the response headers. Both the headers
// and the apiserver's audit log must say that a mirror answered. It returns the output.
func assertFromMirror(t *testing.T, weir *cluster.Process, resource string, read func() string) (out string) {
	t.Helper()
	began := time.Now()
	err := client.Repeat(func() ([]client.SlowPass, error) {
		out = read()
		return client.AccessLog{weir.Log}.SlowPasses(audit.IDs(kubectlReads(t, resource, began)))
	})
	if err != nil {
		t.Error(err)
	}
	if !mirrorHeader.MatchString(out) {
		t.Errorf("no mirror of %s answered:\n%s", resource, out)
	}
	if reads := kubectlReads(t, resource, began); len(reads) > 0 {
		t.Errorf("the apiserver served %v", reads)
	}
	return out
}

// repeatSlowPasses runs read, which returns response headers, until weir has passed no request for slowness.
func repeatSlowPasses(t *testing.T, weir *cluster.Process, read func() string) string {
	t.Helper()
	out, err := client.AccessLog{weir.Log}.RepeatCommand(read)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// kubectlReads returns kubectl's lists and watches of the resource that reached the apiserver.
func kubectlReads(t *testing.T, resource string, since time.Time) []audit.Entry {
	t.Helper()
	auditLog.Fence(t, "weir-guides/"+rand.Text())
	entries, err := auditLog.Requests(audit.Filter{AgentPrefix: "kubectl/", Resource: resource, Since: since})
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(entries, func(entry audit.Entry) bool { return entry.Verb != "list" && entry.Verb != "watch" })
}
