// weir-node.sh, with the real kubectl and HAProxy.

package forwarder

import (
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"weir.dev/tests/real/internal/manual"
)

// machine is a node whose kubelet is direct at first.
type machine struct {
	*kubelet
	lease           *lease
	weir, apiserver *leaseServer
	// limits replaces the script's limits, for a test that waits for one.
	limits string
	// original has the files before the first move.
	original map[string]string
}

const scriptLimits = "start_limit=300 read_limit=60 lease_limit=25"

// programs is the directory with kubectl.
var programs = sync.OnceValues(func() (string, error) {
	checkout, err := manual.Checkout()
	if err != nil {
		return "", err
	}
	out, err := exec.Command(filepath.Join(checkout, "tests/real/build.sh"), "kubectl").Output()
	return strings.TrimSpace(string(out)), err
})

func newMachine(t *testing.T) *machine {
	t.Helper()
	t.Parallel()
	m := &machine{lease: &lease{}, limits: scriptLimits}
	m.weir, m.apiserver = serveLease(t, m.lease, true), serveLease(t, m.lease, false)
	m.kubelet = startKubelet(t, m.apiserver)
	m.original = m.files(t)
	check(t, os.WriteFile(filepath.Join(m.dir, "hooks"), []byte(hooks), 0o600))
	return m
}

// bash runs a script from stdin, as `ssh NODE bash -s` does, with the node's directory and address. As on Flatcar, there is no /dev/tcp.
func (m *machine) bash(t *testing.T, script, argument string, variables ...string) (string, error) {
	t.Helper()
	bin, err := programs()
	check(t, err)
	checkout, err := manual.Checkout()
	check(t, err)
	command := exec.Command("bash", "-s", argument)
	command.Stdin = strings.NewReader(strings.NewReplacer("/etc/kubernetes", m.etc(""), "host=127.0.0.1", "host="+m.host,
		"127.0.0.1:7444", m.host+":7444", scriptLimits, m.limits, "/dev/tcp/", "/no/tcp/").Replace(script))
	command.Dir = checkout
	command.Env = append(variables, "PATH="+bin+":"+os.Getenv("PATH"), "HOME="+m.dir, "BASH_ENV="+m.dir+"/hooks", "NODE_HOST="+m.host)
	out, err := command.CombinedOutput()
	if broken, _ := os.ReadFile(filepath.Join(m.dir, "broken")); len(broken) > 0 {
		t.Fatalf("an interruption would leave no forwarder for\n%s\n%s", broken, out)
	}
	return string(out), err
}

func (m *machine) script(t *testing.T) string {
	t.Helper()
	checkout, err := manual.Checkout()
	check(t, err)
	ca := filepath.Join(m.dir, "weir-ca.crt")
	check(t, os.WriteFile(ca, m.weir.chain, 0o600))
	script, err := exec.Command(filepath.Join(checkout, "deploy/node-script.sh"), m.weir.address, ca, "weir.test/haproxy").Output()
	check(t, err)
	if !strings.Contains(string(script), scriptLimits) {
		t.Fatalf("the script lacks %q", scriptLimits)
	}
	return string(script)
}

func (m *machine) succeed(t *testing.T, command, message string) {
	t.Helper()
	if out, err := m.bash(t, m.script(t), command); err != nil || !strings.Contains(out, ": "+message+": ") {
		t.Fatalf("%s does not say %q: %v\n%s", command, message, err, out)
	}
}

func (m *machine) failToMove(t *testing.T, cause string) {
	t.Helper()
	if out, err := m.bash(t, m.script(t), "move"); err == nil || !strings.Contains(out, cause) {
		t.Fatalf("the move does not fail with %q: %v\n%s", cause, err, out)
	}
}

// files returns the modes and contents of the node's files.
func (m *machine) files(t *testing.T) map[string]string {
	t.Helper()
	found := map[string]string{}
	check(t, filepath.Walk(m.etc(""), func(path string, info fs.FileInfo, err error) error {
		if err != nil || info.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		found[strings.TrimPrefix(path, m.etc("")+"/")] = fmt.Sprint(info.Mode(), " ", string(content))
		return err
	}))
	return found
}

func (m *machine) assertFiles(t *testing.T, wanted map[string]string) {
	t.Helper()
	if found := m.files(t); !maps.Equal(found, wanted) {
		t.Fatalf("the node has\n%v\nand not\n%v", found, wanted)
	}
}

func (m *machine) restarts() int {
	// Without a restart there is no file.
	lines, _ := os.ReadFile(filepath.Join(m.dir, "restarts"))
	return len(lines)
}

// assertMoved also checks that one forwarder is left, and that only root can read the kubelet's credentials.
func (m *machine) assertMoved(t *testing.T) {
	t.Helper()
	m.awaitRenewalAt(t, "weir")
	manifests := 0
	for name, file := range m.files(t) {
		if strings.HasPrefix(name, "manifests/") {
			manifests++
		}
		if strings.Contains(file, kubeletToken) && !strings.HasPrefix(file, "-rw------- ") {
			t.Errorf("%s has the mode %.10s", name, file)
		}
	}
	if manifests != 1 {
		t.Errorf("the node has %d manifests", manifests)
	}
}

func (m *machine) moveBack(t *testing.T) {
	t.Helper()
	m.succeed(t, "back", "moved back")
	m.assertFiles(t, m.original)
	m.awaitRenewalAt(t, "apiserver")
}

func TestScriptMovesANodeOnceAndBackWithoutAnyServer(t *testing.T) {
	m := newMachine(t)
	m.succeed(t, "back", "unchanged")
	m.succeed(t, "move", "moved")
	m.assertMoved(t)
	moved := m.files(t)
	m.succeed(t, "move", "unchanged")
	m.assertFiles(t, moved)
	if m.restarts() != 1 {
		t.Errorf("the kubelet was restarted %d times", m.restarts())
	}
	m.weir.failingMethod.Store(http.MethodGet)
	m.apiserver.failingMethod.Store(http.MethodGet)
	m.moveBack(t)
}

func TestScriptBringsANewAddressCAOrConfiguration(t *testing.T) {
	m := newMachine(t)
	m.succeed(t, "move", "moved")
	m.weir.failingMethod.Store(http.MethodPut)
	m.weir = serveLease(t, m.lease, true)
	m.succeed(t, "move", "moved")
	m.assertMoved(t)

	if out, err := m.bash(t, strings.Replace(m.script(t), "maxconn 1000", "maxconn 1001", 1), "move"); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	m.assertMoved(t)
	if !strings.Contains(m.files(t)["weir-forwarder/haproxy.cfg"], "maxconn 1001") {
		t.Error("the configuration is the old one")
	}
	m.moveBack(t)
}

func TestScriptNamesTheCauseOfAFailedTrialAndChangesNothing(t *testing.T) {
	for cause, fault := range map[string]func(*testing.T, *machine){
		"does not serve the name kubernetes.default.svc": func(_ *testing.T, m *machine) { m.apiserver.refusedName.Store(apiserverName) },
		"do not work even without a forwarder":           func(_ *testing.T, m *machine) { m.apiserver.failingMethod.Store(http.MethodGet) },
		"cannot read through weir":                       func(_ *testing.T, m *machine) { m.weir.failingMethod.Store(http.MethodGet) },
		"signed by unknown authority":                    func(t *testing.T, m *machine) { m.weir.chain = newIdentity(t, "other").chain },
		"another program listens":                        func(t *testing.T, m *machine) { m.listenOnHost(t, "7444") },
		"has not started": func(_ *testing.T, m *machine) {
			m.isStopped.Store(true)
			m.limits = "start_limit=1 read_limit=60"
		},
		// The kubelet accepts the server at weir's address, and the forwarder's check does not.
		"does not use weir": func(t *testing.T, m *machine) {
			m.weir = &leaseServer{address: m.apiserver.address, chain: m.weir.chain}
		},
	} {
		t.Run(cause, func(t *testing.T) {
			m := newMachine(t)
			m.limits = "start_limit=300 read_limit=10"
			fault(t, m)
			m.failToMove(t, cause)
			m.assertFiles(t, m.original)
			if m.restarts() != 0 {
				t.Error("the kubelet was restarted")
			}
		})
	}
}

func TestScriptKeepsTheOldForwarderIfAnUpdateFails(t *testing.T) {
	m := newMachine(t)
	m.succeed(t, "move", "moved")
	moved := m.files(t)
	m.weir, m.limits = serveLease(t, m.lease, true), "start_limit=300 read_limit=10"
	m.weir.failingMethod.Store(http.MethodGet)
	m.failToMove(t, "cannot read through weir")
	m.assertFiles(t, moved)
	m.assertMoved(t)
}

func TestScriptMovesAKubeletBackThatRenewsNoLease(t *testing.T) {
	m := newMachine(t)
	m.limits = "start_limit=300 read_limit=60 lease_limit=3"
	// A renewal of the old kubelet could still be under way after the restart.
	m.apiserver.failingMethod.Store(http.MethodPut)
	m.weir.failingMethod.Store(http.MethodPut)
	m.failToMove(t, "has not renewed its lease")
	m.assertFiles(t, m.original)
	m.apiserver.failingMethod.Store("")
	m.awaitRenewalAt(t, "apiserver")
}

// The hooks check every step of every test. This one checks that the next run copes with what a killed one has left.
func TestScriptCompletesAnInterruptedRun(t *testing.T) {
	for n, interruption := range []struct{ command, signal, after, next string }{
		{"move", "KILL", "mv *.yaml", "move"},
		{"move", "KILL", "mv */kubelet.conf", "move"},
		{"move", "KILL", "systemctl", "back"},
		{"move", "TERM", "systemctl", "move"},
		{"update", "KILL", "mv */kubelet.conf", "move"},
		{"back", "KILL", "mv */kubelet.conf", "move"},
		{"back", "KILL", "mv */kubelet.conf", "back"},
	} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			m := newMachine(t)
			command := interruption.command
			if command != "move" {
				m.succeed(t, "move", "moved")
			}
			if command == "update" {
				command, m.weir = "move", serveLease(t, m.lease, true)
			}
			if out, err := m.bash(t, m.script(t), command, "SIGNAL="+interruption.signal, "SIGNAL_AFTER="+interruption.after); err == nil {
				t.Fatalf("the script was not interrupted:\n%s", out)
			}
			if interruption.signal == "TERM" {
				m.assertFiles(t, m.original)
			}
			if interruption.next == "move" {
				m.succeed(t, "move", "moved")
				m.assertMoved(t)
			}
			if out, err := m.bash(t, m.script(t), "back"); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			m.assertFiles(t, m.original)
			m.awaitRenewalAt(t, "apiserver")
		})
	}
}

func TestScriptLeavesAControlPlaneNodeOutAndMovesItBack(t *testing.T) {
	m := newMachine(t)
	m.succeed(t, "move", "moved")
	check(t, os.WriteFile(m.etc(apiserverManifest), nil, 0o600))
	moved := m.files(t)
	m.original[apiserverManifest] = moved[apiserverManifest]

	m.weir = serveLease(t, m.lease, true)
	if out, err := m.bash(t, m.script(t), "move"); err != nil || !strings.Contains(out, "so run `back` here") {
		t.Fatalf("%v\n%s", err, out)
	}
	m.assertFiles(t, moved)
	m.moveBack(t)
	m.succeed(t, "move", "unchanged")
	m.assertFiles(t, m.original)
}

func TestScriptDoesNotRestoreTheKubeconfigOfAnEarlierCluster(t *testing.T) {
	m := newMachine(t)
	// `kubeadm reset` leaves this file.
	check(t, os.WriteFile(m.etc("kubelet.conf.direct"), []byte("outdated"), 0o600))
	m.succeed(t, "move", "moved")
	m.moveBack(t)
}
