// Pods of weir for the doctor to find: objects without a container, whose admin ports are those of local processes.

package names

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"k8s.io/cri-streaming/pkg/streaming/portforward"
)

// release is a namespace with a node of the same name. Every doctor sees it, so its test must not be parallel.
type release struct{ name string }

func newRelease(t *testing.T, name string) release {
	kubelet := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		options, err := portforward.NewV4Options(r)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		portforward.ServePortForward(w, r, loopback{}, "", "", options, timeout, timeout, portforward.SupportedProtocols)
	}))
	t.Cleanup(kubelet.Close)
	post(t, "/api/v1/namespaces", json.RawMessage(fmt.Sprintf(`{"metadata": {"name": %q}}`, name)))
	createUntilEnd(t, "/api/v1/nodes", name, "", `"status": {"addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
		"daemonEndpoints": {"kubeletEndpoint": {"Port": %d}}}`, kubelet.Listener.Addr().(*net.TCPAddr).Port)
	return release{name}
}

type loopback struct{}

func (loopback) PortForward(_ context.Context, _, _ string, port int32, stream io.ReadWriteCloser) error {
	connection, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port))
	if err != nil {
		return err
	}
	go func() {
		io.Copy(connection, stream)
		connection.Close()
	}()
	_, err = io.Copy(stream, connection)
	return err
}

// createUntilEnd creates an object from its labels and its other fields, and deletes it when the test ends.
func createUntilEnd(t *testing.T, path, name, labels, fields string, args ...any) {
	t.Helper()
	post(t, path, json.RawMessage(fmt.Sprintf(`{"metadata": {"name": %q, "labels": {%s}}, %s}`, name, labels, fmt.Sprintf(fields, args...))))
	t.Cleanup(func() {
		if _, err := admin.Write(context.Background(), http.MethodDelete, path+"/"+name, []byte(`{"gracePeriodSeconds": 0}`)); err != nil {
			t.Error(err)
		}
	})
}

func (r release) path(resource string) string { return "/api/v1/namespaces/" + r.name + "/" + resource }

// addPod adds a pod that has been running and ready for the given time.
func (r release) addPod(t *testing.T, name, labels, spec, ip string, age time.Duration) {
	t.Helper()
	createUntilEnd(t, r.path("pods"), name, labels, `"spec": {"nodeName": %q, %s}`, r.name, spec)
	status := fmt.Appendf(nil, `{"status": {"phase": "Running", "podIP": %q,
		"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": %[2]q}],
		"containerStatuses": [{"name": "weir", "state": {"running": {"startedAt": %[2]q}}}]}}`, ip, time.Now().Add(-age).Format(time.RFC3339))
	if _, err := admin.Write(t.Context(), http.MethodPatch, r.path("pods/"+name+"/status"), status); err != nil {
		t.Fatal(err)
	}
}

// addWeir adds the pod of the process at an admin address. It became ready a minute ago.
func (r release) addWeir(t *testing.T, component, address string) {
	t.Helper()
	_, port, _ := strings.Cut(address, ":")
	labels := fmt.Sprintf(`"app.kubernetes.io/name": "weir", "app.kubernetes.io/component": %q`, component)
	spec := `"containers": [{"name": "weir", "image": "weir", "ports": [{"name": "admin", "containerPort": ` + port + `}]}]`
	r.addPod(t, "weir-"+component, labels, spec, "127.0.0.1", time.Minute)
}
