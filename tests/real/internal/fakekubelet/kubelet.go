// Package fakekubelet is a fake kubelet that serves the exec, attach, port-forward and log requests of a
// kube-apiserver. Commands run on the local machine, ports are loopback ports, and tests write the logs.
package fakekubelet

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
)

// Kubelet is a fake kubelet on a free loopback port.
type Kubelet struct {
	// Dir is the working directory of commands.
	Dir string

	server *httptest.Server

	mu       sync.Mutex
	logs     map[string]*Log // by namespace and pod
	requests []Request
}

// Request is a request received from an apiserver.
type Request struct {
	Method string
	URI    string
	Header http.Header
}

// New starts a kubelet that runs commands in dir.
func New(dir string) *Kubelet {
	k := &Kubelet{Dir: dir, logs: map[string]*Log{}}
	mux := http.NewServeMux()
	mux.HandleFunc("/exec/{namespace}/{pod}/{container}", k.exec)
	mux.HandleFunc("/attach/{namespace}/{pod}/{container}", k.attach)
	mux.HandleFunc("/portForward/{namespace}/{pod}", k.portForward)
	mux.HandleFunc("/containerLogs/{namespace}/{pod}/{container}", k.containerLogs)
	k.server = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		k.mu.Lock()
		k.requests = append(k.requests, Request{r.Method, r.URL.RequestURI(), r.Header.Clone()})
		k.mu.Unlock()
		mux.ServeHTTP(w, r)
	}))
	return k
}

// Close stops the server and closes its client connections.
func (k *Kubelet) Close() {
	k.server.CloseClientConnections()
	k.server.Close()
}

// Requests returns all requests received so far.
func (k *Kubelet) Requests() []Request {
	k.mu.Lock()
	defer k.mu.Unlock()
	return append([]Request(nil), k.requests...)
}

// Node returns a Node manifest that points apiservers at this kubelet.
func (k *Kubelet) Node(name string) string {
	address := k.server.Listener.Addr().(*net.TCPAddr)
	return fmt.Sprintf(`{"apiVersion":"v1","kind":"Node","metadata":{"name":%q},"status":{
		"addresses":[{"type":"InternalIP","address":%q}],"daemonEndpoints":{"kubeletEndpoint":{"Port":%d}}}}`,
		name, address.IP, address.Port)
}

// Log returns the log of a pod's container, creating it if necessary.
func (k *Kubelet) Log(namespace, pod string) *Log {
	k.mu.Lock()
	defer k.mu.Unlock()
	name := namespace + "/" + pod
	if k.logs[name] == nil {
		k.logs[name] = newLog()
	}
	return k.logs[name]
}
