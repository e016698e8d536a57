// As much of the Kubernetes API as weir needs to mirror generated objects in JSON.

package fakeupstream

import (
	"bufio"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// constantResponses are by pattern. Every caller is an administrator.
var constantResponses = map[string]string{
	"GET /livez":                         "ok",
	"GET /readyz":                        "ok",
	"GET /version":                       `{"major":"1","minor":"37","gitVersion":"v1.37.0"}`,
	"GET /api":                           `{"kind":"APIVersions","versions":["v1"]}`,
	"GET /apis":                          `{"kind":"APIGroupList","groups":[]}`,
	"GET /api/v1/namespaces/kube-system": `{"metadata":{"name":"kube-system","uid":"generated","resourceVersion":"1"}}`,
	"POST /apis/authorization.k8s.io/":   `{"status":{"allowed":true}}`,
	"POST /apis/authentication.k8s.io/":  `{"status":{"userInfo":{"username":"admin","groups":["system:masters","system:authenticated"]}}}`,
}

// Handler serves one resource or more.
func Handler(resources ...*Resource) http.Handler {
	mux := http.NewServeMux()
	for pattern, body := range constantResponses {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost {
				_, _ = io.Copy(io.Discard, r.Body) // an unread body would reset the stream
				w.WriteHeader(http.StatusCreated)
			}
			fmt.Fprint(w, body)
		})
	}
	var discovery []string
	for _, g := range resources {
		mux.HandleFunc("GET /api/v1/"+g.Name, g.serveSelected)
		mux.HandleFunc("GET /api/v1/namespaces/{namespace}/"+g.Name, g.serveSelected)
		discovery = append(discovery, fmt.Sprintf(`{"name":%q,"kind":%q,"namespaced":true,"verbs":["get","list","watch"]}`, g.Name, g.Kind))
	}
	mux.HandleFunc("GET /api/v1", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"kind":"APIResourceList","groupVersion":"v1","resources":[%s]}`, strings.Join(discovery, ","))
	})
	mux.HandleFunc("GET /apis/rbac.authorization.k8s.io/v1/{resource}", func(w http.ResponseWriter, r *http.Request) {
		resources[0].serve(w, r, objectRange{})
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Audit-Id", rand.Text()) // without it, weir takes a 404 for a gateway's
		mux.ServeHTTP(w, r)
	})
}

// objectRange is the objects from first up to, but without, end.
type objectRange struct{ first, end int }

// serveSelected selects by namespace and name. Any other field selector matches nothing.
func (g *Resource) serveSelected(w http.ResponseWriter, r *http.Request) {
	var selected objectRange
	if namespace := r.PathValue("namespace"); namespace == "" || namespace == Namespace {
		var object int
		if selector := r.FormValue("fieldSelector"); selector == "" {
			selected.end = g.Count
		} else if _, err := fmt.Sscanf(selector, "metadata.name="+NameFormat, &object); err == nil {
			selected = objectRange{object, min(object+1, g.Count)}
		}
	}
	g.serve(w, r, selected)
}

func (g *Resource) serve(w http.ResponseWriter, r *http.Request, selected objectRange) {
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

func (g *Resource) list(w http.ResponseWriter, r *http.Request, page objectRange) {
	at := g.Revision()
	if r.FormValue("resourceVersionMatch") == "Exact" {
		at = numberParameter(r, "resourceVersion")
	}
	_, _ = fmt.Sscanf(r.FormValue("continue"), "%d-%d", &at, &page.first) // the first page has no token
	var token string
	if limit := numberParameter(r, "limit"); limit > 0 && page.first+limit < page.end {
		page.end = page.first + limit
		token = fmt.Sprintf(`,"continue":"%d-%d"`, at, page.end)
	}
	kind := `"kind":"` + g.Kind + `List","apiVersion":"v1"`
	isMetadataOnly := strings.Contains(r.Header.Get("Accept"), "as=PartialObjectMetadata")
	if isMetadataOnly {
		kind = `"kind":"PartialObjectMetadataList","apiVersion":"meta.k8s.io/v1"`
	}
	out := bufio.NewWriterSize(w, 64<<10)
	defer out.Flush()
	fmt.Fprintf(out, `{%s,"metadata":{"resourceVersion":"%d"%s},"items":[`, kind, at, token)
	var fields []byte
	var separator string
	for object := page.first; object < page.end; object++ {
		fields = g.encode(fields[:0], object, g.lastWrite(object, at), isMetadataOnly)
		fmt.Fprintf(out, "%s{%s}", separator, fields)
		separator = ","
	}
	fmt.Fprintln(out, "]}")
}

func (g *Resource) watch(w http.ResponseWriter, r *http.Request, selected objectRange) {
	var timeout <-chan time.Time
	if seconds := numberParameter(r, "timeoutSeconds"); seconds > 0 {
		timeout = time.After(time.Duration(seconds) * time.Second)
	}
	var fields []byte
	for sent := numberParameter(r, "resourceVersion"); ; {
		revision, advanced := g.current()
		if selected.end > 0 && g.isExpired(sent) {
			fmt.Fprintln(w, `{"type":"ERROR","object":{"kind":"Status","status":"Failure","reason":"Expired","code":410}}`)
			return
		}
		for ; sent < revision; sent++ {
			if object := sent % g.Count; object >= selected.first && object < selected.end {
				fields = g.encode(fields[:0], object, sent+1, false)
				fmt.Fprintf(w, `{"type":"MODIFIED","object":{"kind":%q,"apiVersion":"v1",%s}}`+"\n", g.Kind, fields)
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
