// A test of the shard prefix with unmodified Prometheus servers.

package suite

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// prometheusConfig takes a kubeconfig, a namespace, a loopback address and the server's index. Endpoints cannot
// have loopback addresses, so every target's address is replaced. A target is kept only if the join with its
// service, which the prefix does not name, has succeeded.
const prometheusConfig = `
global: {scrape_interval: 1s, scrape_timeout: 1s}
scrape_configs:
- job_name: endpoints
  kubernetes_sd_configs:
  - {role: endpoints, kubeconfig_file: %q, namespaces: {names: [%q]}}
  relabel_configs:
  - {source_labels: [__meta_kubernetes_service_label_scraped], regex: "true", action: keep}
  - {target_label: __address__, replacement: %q}
  - {target_label: __param_server, replacement: "%d"}
  - {target_label: __param_name, source_labels: [__meta_kubernetes_endpoints_name]}
  - {target_label: instance, source_labels: [__meta_kubernetes_endpoints_name]}
`

// scrapeLog is the target of all scrapes. It records the server that made each, by the name of the Endpoints.
type scrapeLog struct {
	mu      sync.Mutex
	servers map[string][]string
}

func (l *scrapeLog) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	name := r.URL.Query().Get("name")
	l.servers[name] = append(l.servers[name], r.URL.Query().Get("server"))
}

// await waits until each target has been scraped three times, and asserts that only its owner did so.
func (l *scrapeLog) await(t *testing.T, owners map[string]string) {
	t.Helper()
	wait.Eventually(t, "every target is scraped", 2*time.Minute, func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		for name := range owners {
			if len(l.servers[name]) < 3 {
				return fmt.Errorf("%s has %d scrapes", name, len(l.servers[name]))
			}
		}
		return nil
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	for name, servers := range l.servers {
		if slices.ContainsFunc(servers, func(server string) bool { return server != owners[name] }) {
			t.Errorf("%s was scraped by the servers %v, want only %s", name, servers, owners[name])
		}
	}
}

func startPrometheus(t *testing.T, at client.Endpoint, ns, target string, index int) {
	t.Helper()
	dir := t.TempDir()
	config := filepath.Join(dir, "prometheus.yaml")
	if err := os.WriteFile(config, fmt.Appendf(nil, prometheusConfig, kubectlFor(t, at).kubeconfig, ns, target, index), 0o600); err != nil {
		t.Fatal(err)
	}
	command := exec.Command("prometheus", "--config.file", config, "--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", "127.0.0.1:0")
	process, err := cluster.StartProcess(fmt.Sprintf("prometheus-%d", index), plane.Dir, command)
	if err == nil {
		t.Cleanup(process.Kill)
		_, err = process.AwaitOutput(t.Context(), "Server is ready")
	}
	if err != nil {
		t.Fatalf("the test needs a prometheus with Kubernetes discovery, such as conda-forge's; Debian's has none: %v", err)
	}
}

func TestPrometheusServersShareTheTargets(t *testing.T) {
	t.Parallel()
	requireWeir(t)
	awaitRecovery(t)
	ns, upstream, parts := createNamespace(t), upstreamClient(t, cluster.AdminToken), partition("uid", 4)
	owners := map[string]string{}
	// Adds targets until each server has a new one.
	addTargets := func() {
		for served := map[int]bool{}; len(served) < len(parts); {
			name, root := fmt.Sprintf("target-%d", len(owners)), "/api/v1/namespaces/"+ns
			createObject(t, upstream, root+"/services", fmt.Appendf(nil,
				`{"metadata":{"name":%q,"labels":{"scraped":"true"}},"spec":{"clusterIP":"None"}}`, name))
			endpoints := createObject(t, upstream, root+"/endpoints", fmt.Appendf(nil,
				`{"metadata":{"name":%q},"subsets":[{"addresses":[{"ip":"192.0.2.1"}],"ports":[{"port":9100}]}]}`, name))
			index := slices.IndexFunc(parts, func(r shardRange) bool { return r.contains(endpoints) })
			owners[name], served[index] = strconv.Itoa(index), true
		}
	}
	addTargets()
	weir, err := plane.StartWeir(t.Context(), fmt.Sprintf("scraped-%d", nextID.Add(1)), []string{"endpoints", "services", "pods"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(weir.Kill)
	scrapes := &scrapeLog{servers: map[string][]string{}}
	target := httptest.NewServer(scrapes)
	t.Cleanup(target.Close)
	for index := range parts {
		startPrometheus(t, underPrefix(weir.Endpoint(0), "endpoints", index, len(parts)), ns, target.Listener.Addr().String(), index)
	}
	scrapes.await(t, owners)
	// These arrive through the watches.
	addTargets()
	scrapes.await(t, owners)
}
