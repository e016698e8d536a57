// The generated upstream: as much of the Kubernetes API as weir needs to mirror generated pods in JSON.

package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// generatedResponses are the constant responses, by pattern. Every caller is an administrator.
var generatedResponses = map[string]string{
	"GET /livez":   "ok",
	"GET /readyz":  "ok",
	"GET /version": `{"major":"1","minor":"37","gitVersion":"v1.37.0"}`,
	"GET /api":     `{"kind":"APIVersions","versions":["v1"]}`,
	"GET /apis":    `{"kind":"APIGroupList","groups":[]}`,
	"GET /api/v1": `{"kind":"APIResourceList","groupVersion":"v1",
		"resources":[{"name":"pods","kind":"Pod","namespaced":true,"verbs":["get","list","watch"]}]}`,
	"GET /api/v1/namespaces/kube-system": `{"metadata":{"name":"kube-system","uid":"generated","resourceVersion":"1"}}`,
	"POST /apis/authorization.k8s.io/":   `{"status":{"allowed":true}}`,
	"POST /apis/authentication.k8s.io/":  `{"status":{"userInfo":{"username":"admin","groups":["system:masters","system:authenticated"]}}}`,
}

// withGeneratedUpstream runs a benchmark on a new weir that mirrors the pods.
func withGeneratedUpstream(ctx context.Context, pods *generatedPods, topology cluster.Topology, benchmark func(*cluster.Fleet) error) error {
	c, err := cluster.WithoutControlPlane()
	if err != nil {
		return err
	}
	defer c.Close()
	certificate, err := c.ServerCertificate()
	if err != nil {
		return err
	}
	server := httptest.NewUnstartedServer(pods.handler())
	server.EnableHTTP2, server.TLS = true, &tls.Config{Certificates: []tls.Certificate{certificate}}
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	kubeconfig, err := c.WriteKubeconfig("generated", client.Endpoint{URL: server.URL, CA: c.ServerCA()}, cluster.WeirToken)
	if err != nil {
		return err
	}
	// The authorizer is local, so that no read waits for an access review.
	arguments := []string{"--upstream-authorizers", "RBAC", "--goaway-chance", "0"}
	deployment := cluster.Deployment{Name: "weir", Topology: topology, Kubeconfig: kubeconfig, HasOneAddress: true, Mirrors: []string{"pods"}}
	deployment.Topology.StartTimeout = largestTimeout
	if topology.Shards == 0 {
		deployment.Arguments = arguments
	} else {
		deployment.Topology.ProxyArguments = append(arguments, topology.ProxyArguments...)
	}
	fleet, err := c.Deploy(ctx, deployment)
	if err != nil {
		return err
	}
	defer fleet.Close()
	if err := fleet.AwaitReady(ctx); err != nil {
		return err
	}
	return benchmark(fleet)
}

func (g *generatedPods) handler() http.Handler {
	mux := http.NewServeMux()
	for pattern, body := range generatedResponses {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost {
				_, _ = io.Copy(io.Discard, r.Body) // an unread body would reset the stream
				w.WriteHeader(http.StatusCreated)
			}
			fmt.Fprint(w, body)
		})
	}
	mux.HandleFunc("GET /api/v1/pods", g.servePods)
	mux.HandleFunc("GET /api/v1/namespaces/{namespace}/pods", g.servePods)
	mux.HandleFunc("GET /apis/rbac.authorization.k8s.io/v1/{resource}", func(w http.ResponseWriter, r *http.Request) {
		g.serve(w, r, podRange{})
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", jsonMediaType)
		mux.ServeHTTP(w, r)
	})
}

// podRange is the pods from first up to, but without, end.
type podRange struct{ first, end int }

// servePods selects by namespace and name. Any other field selector matches nothing.
func (g *generatedPods) servePods(w http.ResponseWriter, r *http.Request) {
	var selected podRange
	if namespace := r.PathValue("namespace"); namespace == "" || namespace == variedNamespace {
		var pod int
		if selector := r.FormValue("fieldSelector"); selector == "" {
			selected.end = g.count
		} else if _, err := fmt.Sscanf(selector, "metadata.name="+generatedName, &pod); err == nil {
			selected = podRange{pod, min(pod+1, g.count)}
		}
	}
	g.serve(w, r, selected)
}

func (g *generatedPods) serve(w http.ResponseWriter, r *http.Request, selected podRange) {
	switch {
	case r.FormValue("sendInitialEvents") == "true":
		http.Error(w, "no streaming lists", http.StatusUnprocessableEntity)
	case r.FormValue("watch") != "":
		g.watch(w, r, selected)
	default:
		g.list(w, r, selected)
	}
}

// numberParameter is 0 if the parameter is absent.
func numberParameter(r *http.Request, name string) int {
	number, _ := strconv.Atoi(r.FormValue(name))
	return number
}

func (g *generatedPods) list(w http.ResponseWriter, r *http.Request, page podRange) {
	at, _ := g.current()
	if r.FormValue("resourceVersionMatch") == "Exact" {
		at = numberParameter(r, "resourceVersion")
	}
	_, _ = fmt.Sscanf(r.FormValue("continue"), "%d-%d", &at, &page.first) // the first page has no token
	var token string
	if limit := numberParameter(r, "limit"); limit > 0 && page.first+limit < page.end {
		page.end = page.first + limit
		token = fmt.Sprintf(`,"continue":"%d-%d"`, at, page.end)
	}
	kind := `"kind":"PodList","apiVersion":"v1"`
	isMetadataOnly := strings.Contains(r.Header.Get("Accept"), "as=PartialObjectMetadata")
	if isMetadataOnly {
		kind = `"kind":"PartialObjectMetadataList","apiVersion":"meta.k8s.io/v1"`
	}
	out := bufio.NewWriterSize(w, 64<<10)
	defer out.Flush()
	fmt.Fprintf(out, `{%s,"metadata":{"resourceVersion":"%d"%s},"items":[`, kind, at, token)
	var fields []byte
	var separator string
	for pod := page.first; pod < page.end; pod++ {
		fields = g.appendFields(fields[:0], g.lastWrite(pod, at), isMetadataOnly)
		fmt.Fprintf(out, "%s{%s}", separator, fields)
		separator = ","
	}
	fmt.Fprintln(out, "]}")
}

func (g *generatedPods) watch(w http.ResponseWriter, r *http.Request, selected podRange) {
	var timeout <-chan time.Time
	if seconds := numberParameter(r, "timeoutSeconds"); seconds > 0 {
		timeout = time.After(time.Duration(seconds) * time.Second)
	}
	var fields []byte
	for sent := numberParameter(r, "resourceVersion"); ; {
		revision, advanced := g.current()
		for ; sent < revision; sent++ {
			if pod := sent % g.count; pod >= selected.first && pod < selected.end {
				fields = g.appendFields(fields[:0], sent+1, false)
				fmt.Fprintf(w, `{"type":"MODIFIED","object":{"kind":"Pod","apiVersion":"v1",%s}}`+"\n", fields)
			}
		}
		w.(http.Flusher).Flush()
		select {
		case <-advanced:
		case <-timeout:
			return
		case <-r.Context().Done():
			return
		}
	}
}
