// Reaching pods by the names of their Services.

package pods

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"weir.dev/tests/real/internal/cluster"
)

// ServiceProxy starts an HTTP proxy that leads SERVICE.NAMESPACE.svc:PORT to the pod, for each Service that selects it
// now, and refuses every other address. With the returned URL in HTTPS_PROXY, a client needs no DNS, and still
// verifies the server's certificate for the Service's name. A name that the client's aliases give to such a Service's
// cluster IP leads there too.
func ServiceProxy(t testing.TB, c *cluster.Cluster, p *Pod, aliases ...corev1.HostAlias) string {
	t.Helper()
	var services corev1.ServiceList
	Get(t, c, "/api/v1/namespaces/"+p.Namespace+"/services", &services)
	targets := map[string]string{}
	for _, service := range services.Items {
		selector := service.Spec.Selector
		if len(selector) == 0 || !labels.SelectorFromSet(selector).Matches(labels.Set(p.Template.Labels)) {
			continue
		}
		names := []string{service.Name + "." + p.Namespace + ".svc"}
		for _, alias := range aliases {
			if alias.IP == service.Spec.ClusterIP {
				names = append(names, alias.Hostnames...)
			}
		}
		for _, port := range service.Spec.Ports {
			for _, name := range names {
				targets[fmt.Sprintf("%s:%d", name, port.Port)] = p.Address(port.TargetPort.String())
			}
		}
	}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if target, known := targets[r.Host]; known && r.Method == http.MethodConnect {
			tunnel(w, target)
		} else {
			http.Error(w, "no such Service", http.StatusBadGateway)
		}
	}))
	t.Cleanup(proxy.Close)
	return proxy.URL
}

// tunnel accepts a CONNECT request, and copies bytes both ways until either side closes.
func tunnel(w http.ResponseWriter, target string) {
	server, err := net.DialTimeout("tcp", target, probeTimeout)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer server.Close()
	client, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer client.Close()
	if _, err := io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n"); err != nil {
		return
	}
	go func() {
		_, _ = io.Copy(server, buffered.Reader)
		server.Close()
	}()
	_, _ = io.Copy(client, server)
}
