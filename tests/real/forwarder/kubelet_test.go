// The stand-ins for weir-node.sh: a kubelet that runs static pods and renews its lease, systemctl, and the servers of the lease.

package forwarder

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/yaml"

	"weir.dev/tests/real/internal/wait"
)

const (
	leasePath    = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/node1"
	kubeletToken = "of-the-kubelet"
	// apiserverManifest marks a control plane node. The stand-in kubelet does not run it.
	apiserverManifest = "manifests/kube-apiserver.yaml"
	// publicName is the name by which the kubelet knows the apiserver.
	publicName = "api.weir.test"
)

// lease counts its renewals.
type lease struct{ renewals atomic.Int64 }

// leaseServer is weir or the apiserver.
type leaseServer struct {
	address string
	// chain is its CA.
	chain []byte
	// refusedName is a server name for which the handshake fails.
	refusedName atomic.Value
	// failingMethod is the method that gets 503.
	failingMethod atomic.Value
	load          atomic.Pointer[load]
	// laterLoad replaces the load once the pods have been listed.
	laterLoad atomic.Pointer[load]
}

func serveLease(t *testing.T, l *lease, isWeir bool) *leaseServer {
	t.Helper()
	internal, public := newIdentity(t, apiserverName), newIdentity(t, publicName)
	s := &leaseServer{chain: append(internal.chain, public.chain...)}
	s.load.Store(&lightLoad)
	listener, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		switch hello.ServerName {
		case s.refusedName.Load():
			return nil, fmt.Errorf("no route for %s", hello.ServerName)
		case publicName:
			return &public.pair, nil
		}
		return &internal.pair, nil
	}})
	check(t, err)
	s.address = listener.Addr().String()
	running := &http.Server{ErrorLog: log.New(io.Discard, "", 0), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if isWeir {
			w.Header().Set("Weir-Answered-By", "passed")
		}
		switch {
		case r.URL.Path == "/livez":
			w.WriteHeader(http.StatusOK)
		case r.Header.Get("Authorization") != "Bearer "+kubeletToken:
			w.WriteHeader(http.StatusUnauthorized)
		case r.Method == s.failingMethod.Load():
			w.WriteHeader(http.StatusServiceUnavailable)
		case strings.HasSuffix(r.URL.Path, "/selfsubjectreviews"):
			fmt.Fprint(w, `{"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview", "status": {"userInfo": {"username": "system:node:node1"}}}`)
		case r.URL.Path != leasePath:
			s.load.Load().respond(w, r)
			if later := s.laterLoad.Load(); later != nil && r.URL.Path == "/api/v1/pods" {
				s.load.Store(later)
			}
		case r.Method == http.MethodPut:
			l.renewals.Add(1)
		default:
			fmt.Fprintf(w, `{"spec":{"renewTime":"%d"}}`, l.renewals.Load())
		}
	})}
	go running.Serve(listener)
	t.Cleanup(func() { running.Close() })
	return s
}

// kubelet has a directory in place of /etc/kubernetes. It uses the copy of kubelet.conf that the last restart has made.
type kubelet struct {
	dir string
	// host stands for 127.0.0.1, so that the forwarders' fixed ports are free.
	host string
	// isStopped keeps it from starting static pods.
	isStopped      atomic.Bool
	hasStartedAPod atomic.Bool
}

var hosts atomic.Int32

func (k *kubelet) etc(name string) string { return filepath.Join(k.dir, "etc", name) }

// startKubelet makes no directory for manifests, which a worker may lack.
func startKubelet(t *testing.T, apiserver *leaseServer) *kubelet {
	t.Helper()
	pid := os.Getpid()
	k := &kubelet{dir: t.TempDir(), host: fmt.Sprintf("127.%d.%d.%d", 1+pid/256%250, pid%256, 1+hosts.Add(1)%250)}
	conf := fmt.Appendf(nil, `{apiVersion: v1, kind: Config, current-context: c, contexts: [{name: c, context: {cluster: own, user: u}}],
  clusters: [{name: own, cluster: {server: "https://%s", tls-server-name: %s, certificate-authority: %q}}], users: [{name: u, user: {token: %s}}]}
`, apiserver.address, publicName, k.etc("ca.crt"), kubeletToken)
	check(t, os.Mkdir(k.etc(""), 0o700))
	check(t, os.WriteFile(k.etc("ca.crt"), apiserver.chain, 0o600))
	check(t, os.WriteFile(k.etc("kubelet.conf"), conf, 0o600))
	check(t, os.WriteFile(filepath.Join(k.dir, "running.conf"), conf, 0o600))

	var loops sync.WaitGroup
	t.Cleanup(loops.Wait)
	loops.Go(func() { k.runStaticPods(t) })
	loops.Go(func() {
		for ; t.Context().Err() == nil; wait.Sleep(t.Context(), 500*time.Millisecond) {
			// The tests judge by the renewals that succeed.
			_, _ = k.renew(t.Context())
		}
	})
	return k
}

// renew returns the server that has renewed the lease.
func (k *kubelet) renew(ctx context.Context) (string, error) {
	config, err := clientcmd.BuildConfigFromFlags("", filepath.Join(k.dir, "running.conf"))
	if err != nil {
		return "", err
	}
	config.Timeout = 5 * time.Second
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return "", err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPut, config.Host+leasePath, nil)
	if err != nil {
		return "", err
	}
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	response.Body.Close()
	switch {
	case response.StatusCode != http.StatusOK:
		return "", fmt.Errorf("the renewal gets %s", response.Status)
	case response.Header.Get("Weir-Answered-By") != "":
		return "weir", nil
	}
	return "apiserver", nil
}

func (k *kubelet) awaitRenewalAt(t *testing.T, wanted string) {
	t.Helper()
	wait.Eventually(t, "a renewal at "+wanted, wait.Timeout, func() error {
		server, err := k.renew(t.Context())
		if err == nil && server != wanted {
			return fmt.Errorf("%s responds", server)
		}
		return err
	})
}

func (k *kubelet) runStaticPods(t *testing.T) {
	// The keys are the manifests' contents.
	running := map[string]*exec.Cmd{}
	for {
		wanted := map[string]bool{}
		if t.Context().Err() == nil && !k.isStopped.Load() {
			paths, _ := filepath.Glob(k.etc("manifests/[^.]*"))
			for _, path := range paths {
				if manifest, err := os.ReadFile(path); err == nil && path != k.etc(apiserverManifest) {
					wanted[string(manifest)] = true
				}
			}
		}
		for manifest, process := range running {
			if !wanted[manifest] {
				// Both fail only if it has ended before.
				_ = process.Process.Kill()
				_ = process.Wait()
				delete(running, manifest)
			}
		}
		if t.Context().Err() != nil {
			return
		}
		for manifest := range wanted {
			if running[manifest] != nil {
				continue
			}
			process, err := startStaticPod(manifest)
			if err != nil {
				t.Errorf("%v\n%s", err, manifest)
				return
			}
			running[manifest] = process
			k.hasStartedAPod.Store(true)
		}
		wait.Sleep(t.Context(), 50*time.Millisecond)
	}
}

func startStaticPod(manifest string) (*exec.Cmd, error) {
	var pod corev1.Pod
	if err := yaml.UnmarshalStrict([]byte(manifest), &pod); err != nil {
		return nil, err
	}
	container := pod.Spec.Containers[0]
	onHost := strings.NewReplacer(container.VolumeMounts[0].MountPath, pod.Spec.Volumes[0].HostPath.Path)
	process := exec.Command(container.Command[0])
	for _, argument := range container.Command[1:] {
		process.Args = append(process.Args, onHost.Replace(argument))
	}
	for _, variable := range container.Env {
		process.Env = append(process.Env, variable.Name+"="+onHost.Replace(variable.Value))
	}
	return process, process.Start()
}

// hooks is the script's BASH_ENV. After each change of the node, it checks that the script could end there: both the running
// kubelet and the next must have a whole forwarder for weir, or none. It then sends SIGNAL if the change matches SIGNAL_AFTER.
const hooks = `
changed() {
  local conf address manifest
  for conf in "$HOME/running.conf" "$HOME/etc/kubelet.conf"; do
    address=$(grep -o "$NODE_HOST:[0-9]*" "$conf") || continue
    manifest=$(grep -ls "$address" "$HOME"/etc/manifests/*) && ! grep -q no-weir "$manifest" &&
      [[ -s $(sed -n 's/^ *path: //p' "$manifest")/haproxy.cfg ]] || echo "$conf after $*" >> "$HOME/broken"
  done
  [[ $* != ${SIGNAL_AFTER:-} ]] || kill "-$SIGNAL" $$
}
mv() { command mv "$@" && changed mv "$@"; }
rm() { command rm "$@" && changed rm "$@"; }
systemctl() {
  [[ $* == 'restart kubelet' ]] || return
  cp "$HOME/etc/kubelet.conf" "$HOME/next.conf"
  command mv "$HOME/next.conf" "$HOME/running.conf"
  echo >> "$HOME/restarts"
  changed systemctl
}
`

// listenOnHost takes a port of the kubelet's node.
func (k *kubelet) listenOnHost(t *testing.T, port string) {
	t.Helper()
	listener, err := net.Listen("tcp", k.host+":"+port)
	check(t, err)
	t.Cleanup(func() { listener.Close() })
}
