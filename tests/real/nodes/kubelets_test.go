// Kubelets that reach a weir outside the cluster through the forwarder as a static pod.

package nodes

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/cluster"
)

const (
	kubeletGuide = "docs/guides/kubelets.md"

	hostAddress = "192.0.2.1:6543"
	hostAdmin   = "127.0.0.1:9090"
	// kubeletPods is the number of pods that start and end in a measurement.
	kubeletPods = 20
)

func TestKubelets(t *testing.T) {
	needOwnNetwork(t)
	loadHAProxy(t)
	direct := kubeletWork(t)
	t.Logf("without weir, a restart of %d kubelets and %d pods cause %v", ownNodes, kubeletPods, countByKind(direct))
	forecast := forecastShare(t, direct)

	stop := startOnHost(t)
	sh(t, fmt.Sprintf("WEIR=%s WEIR_CA=%s/etc/kubernetes/pki/ca.crt\n%s", hostAddress, ownDir, block(t, kubeletGuide, "node-script.sh")))
	moveKubelets(t)
	kubeletWork(t) // starts the mirrors
	before := mirrorReads(t)
	passed := kubeletWork(t)
	served := mirrorReads(t) - before
	streams := 0
	for _, read := range passed {
		if read.Verb != "get" {
			streams++
		}
	}
	share := float64(served) / float64(served+len(passed))
	t.Logf("mirrors served %d reads (%.0f %%; the forecast was %.0f %%), and passed %v", served, 100*share, 100*forecast, countByKind(passed))
	if served < 2*kubeletPods || streams*20 > served {
		t.Errorf("%d lists and watches reached the apiserver, and mirrors served %d", streams, served)
	}
	if math.Abs(share-forecast) > 0.1 {
		t.Error("the forecast is off by more than 10 points")
	}

	stop()
	runPods(t, 2)
	awaitHeartbeats(t)
}

// moveKubelets runs the shell's weir-node.sh on each node, and moves the kubelets back when the test ends.
func moveKubelets(t *testing.T) {
	t.Helper()
	const systemctl = "systemctl() { echo > $2.stop; cat $2.stopped; }; export -f systemctl\n"
	for _, node := range ownNodeList(t) {
		sh(t, "install --mode 644 weir-node.sh "+node.home())
		direct := node.sh(t, "cat /etc/kubernetes/kubelet.conf")
		t.Cleanup(func() {
			node.sh(t, systemctl+"bash weir-node.sh back")
			if restored := node.sh(t, "cat /etc/kubernetes/kubelet.conf"); restored != direct {
				t.Errorf("the kubeconfig of %s was not restored", node.name)
			}
			await(t, "the end of the static pod", func() error {
				_, err := admin.CoreV1().Pods("kube-system").Get(context.Background(), "weir-kubelet-forwarder-"+node.name, metav1.GetOptions{})
				return errorUnless(apierrors.IsNotFound(err), "it is there: %v", err)
			})
		})
		assertContains(t, node.sh(t, systemctl+"bash weir-node.sh move"), "moved: ")
	}
}

func awaitHeartbeats(t *testing.T) {
	t.Helper()
	began := time.Now()
	await(t, "the nodes' heartbeats", func() error {
		leases, err := admin.CoordinationV1().Leases("kube-node-lease").List(t.Context(), metav1.ListOptions{})
		check(t, err)
		renewed := 0
		for _, lease := range leases.Items {
			if lease.Spec.RenewTime.After(began) {
				renewed++
			}
		}
		return errorUnless(renewed == ownNodes && strings.Count(sh(t, "kubectl get nodes"), " Ready ") == ownNodes, "%d have renewed", renewed)
	})
}

func errorUnless(condition bool, format string, arguments ...any) error {
	if condition {
		return nil
	}
	return fmt.Errorf(format, arguments...)
}

// kubeletWork restarts the kubelets and runs pods, and returns the kubelets' reads that reached the apiserver.
func kubeletWork(t *testing.T) []auditedRead {
	t.Helper()
	began := time.Now()
	restartOnNodes(t, "kubelet")
	runPods(t, kubeletPods)
	return auditedReads(t, `"username":"system:node:`, began)
}

// restartOnNodes returns once node.sh has ended the program on each node.
func restartOnNodes(t *testing.T, program string) {
	t.Helper()
	stopOnNodes(t, program)()
}

// stopOnNodes ends a program of node.sh on each node, until start is called.
func stopOnNodes(t *testing.T, program string) (start func()) {
	t.Helper()
	sh(t, fmt.Sprintf(`for pipe in %s/node*/%s.stop; do echo > "$pipe"; done`, ownDir, program))
	return func() { sh(t, fmt.Sprintf("cat %s/node*/%s.stopped", ownDir, program)) }
}

// runPods starts pods with a Secret and a config map each, and deletes them once they are ready.
func runPods(t *testing.T, count int) {
	t.Helper()
	namespace := fmt.Sprint("weir-work-", serial.Add(1))
	var manifest strings.Builder
	for n := range count {
		fmt.Fprintf(&manifest, `
			{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "work-%d"}}
			{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "work-%[1]d"}}
			{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "work-%[1]d"}, "spec": {"terminationGracePeriodSeconds": 1, "containers": [
				{"name": "work", "image": "%s/pause:local", "envFrom": [{"secretRef": {"name": "work-%[1]d"}}, {"configMapRef": {"name": "work-%[1]d"}}]}]}}`,
			n, registry)
	}
	kubectl := "kubectl --namespace " + namespace
	sh(t, fmt.Sprintf("kubectl create namespace %s; %s wait --timeout 5m --for create serviceaccount/default", namespace, kubectl))
	sh(t, fmt.Sprintf("%s create --filename - <<< '%s'", kubectl, manifest.String()))
	await(t, "the pods of "+namespace, func() error {
		for _, pod := range podsOf(t, namespace) {
			if !isReady(pod) {
				return fmt.Errorf("%s is not ready: %v", pod.Name, pod.Status)
			}
		}
		return nil
	})
	sh(t, kubectl+" delete pods --all --wait=false")
	await(t, "the end of the pods", func() error { return errorUnless(len(podsOf(t, namespace)) == 0, "some remain") })
	sh(t, "kubectl delete --wait=false namespace "+namespace)
}

func countByKind(reads []auditedRead) map[string]int {
	counts := map[string]int{}
	for _, read := range reads {
		counts[read.Verb+" "+read.ObjectRef.Resource]++
	}
	return counts
}

// forecastShare returns the share of the kubelets' reads that `weir advise` expects mirrors to serve.
func forecastShare(t *testing.T, reads []auditedRead) float64 {
	t.Helper()
	var log bytes.Buffer
	for _, read := range reads {
		log.Write(read.line)
	}
	file := filepath.Join(t.TempDir(), "audit.log")
	check(t, os.WriteFile(file, log.Bytes(), 0o600))
	var report struct {
		Kubelets struct{ Reads, ServedWithPreload float64 }
	}
	check(t, json.Unmarshal([]byte(sh(t, "weir advise --output json "+file)), &report))
	if int(report.Kubelets.Reads) != len(reads) {
		t.Fatalf("weir advise found %v of %d reads", report.Kubelets.Reads, len(reads))
	}
	return report.Kubelets.ServedWithPreload / report.Kubelets.Reads
}

// startOnHost starts weir as the guide does. The apiserver's certificate has the name that it needs.
func startOnHost(t *testing.T) (stop func()) {
	t.Helper()
	weir := exec.Command(cluster.WeirBinary(), "serve", "--kubeconfig", filepath.Join(ownDir, "admin.conf"),
		"--listen", hostAddress, "--admin", hostAdmin, "--preload", "secrets:protobuf",
		"--tls-cert-file", "apiserver.crt", "--tls-private-key-file", "apiserver.key", "--client-ca-file", "ca.crt",
		"--proxy-client-cert-file", "front-proxy-client.crt", "--proxy-client-key-file", "front-proxy-client.key")
	var log bytes.Buffer
	weir.Dir, weir.Stdout, weir.Stderr = filepath.Join(ownDir, "etc/kubernetes/pki"), &log, &log
	weir.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(t, weir.Start())
	stop = func() {
		// Both fail only if it has ended before.
		_ = weir.Process.Signal(syscall.SIGTERM)
		_ = weir.Wait()
	}
	t.Cleanup(func() {
		if stop(); t.Failed() {
			t.Log(log.String())
		}
	})
	await(t, "weir", func() error {
		_, err := fetch(hostAdmin, "/readyz")
		return err
	})
	return stop
}

func fetch(address, path string) (string, error) {
	response, err := (&http.Client{Timeout: 10 * time.Second}).Get("http://" + address + path)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return "", err
	}
	return string(body), errorUnless(response.StatusCode == http.StatusOK, "%s: %s", response.Status, body)
}

var mirrorSeries = regexp.MustCompile(`(?m)^weir_requests_total\{.*source="mirror".*\} (\d+)$`)

// mirrorReads returns the number of reads that mirrors have served.
func mirrorReads(t *testing.T) (total int) {
	t.Helper()
	metrics, err := fetch(hostAdmin, "/metrics")
	check(t, err)
	for _, series := range mirrorSeries.FindAllStringSubmatch(metrics, -1) {
		count, _ := strconv.Atoi(series[1])
		total += count
	}
	return total
}

// assertNewServiceWorks connects to a listener of its own through the first node's kube-proxy.
func assertNewServiceWorks(t *testing.T) {
	t.Helper()
	listener, err := net.Listen("tcp", "192.0.2.1:0")
	check(t, err)
	defer listener.Close()
	t.Cleanup(func() { sh(t, "kubectl delete service,endpointslice probe") })
	sh(t, fmt.Sprintf(`kubectl create --filename - <<< '
		{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "probe"}, "spec": {"ports": [{"port": 80}]}}
		{"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": {"name": "probe", "labels": {"kubernetes.io/service-name": "probe"}},
			"addressType": "IPv4", "ports": [{"name": "", "port": %d}], "endpoints": [{"addresses": ["192.0.2.1"]}]}'`, listener.Addr().(*net.TCPAddr).Port))
	address := sh(t, "kubectl get service probe --output 'jsonpath={.spec.clusterIP}'")
	await(t, "the new Service", func() error {
		connection, err := net.DialTimeout("tcp", strings.TrimSpace(address)+":80", pollInterval)
		if err == nil {
			connection.Close()
		}
		return err
	})
}
