// A registry in memory, whose lookups can fail.

package release

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync"
	"testing"
)

type blob struct {
	mediaType string
	content   []byte
}

func (b blob) digest() string { return fmt.Sprintf("sha256:%x", sha256.Sum256(b.content)) }

// failure is an error response of the distribution API.
type failure struct {
	status  int
	code    string
	message string
}

func (f failure) write(w http.ResponseWriter) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(f.status)
	fmt.Fprintf(w, `{"errors": [{"code": %q, "message": %q}]}`, f.code, f.message)
}

type registry struct {
	address string

	mu       sync.Mutex
	stored   map[string]blob    // by path
	failures map[string]failure // by method and path
	writes   int
}

func newRegistry(t *testing.T) *registry {
	r := &registry{stored: map[string]blob{"/v2/": {}}, failures: map[string]failure{}}
	server := httptest.NewServer(r)
	t.Cleanup(server.Close)
	r.address = server.Listener.Addr().String()
	return r
}

// failOnce answers the next request with this method and path by the failure.
func (r *registry) failOnce(method, path string, f failure) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failures[method+" "+path] = f
}

func (r *registry) has(path string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, ok := r.stored[path]
	return ok
}

// takeWrites returns the number of requests that were not reads, since the last call.
func (r *registry) takeWrites() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	writes := r.writes
	r.writes = 0
	return writes
}

func (r *registry) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	body, _ := io.ReadAll(request.Body)
	at := request.URL.Path
	r.mu.Lock()
	defer r.mu.Unlock()
	if f, ok := r.failures[request.Method+" "+at]; ok {
		delete(r.failures, request.Method+" "+at)
		f.write(w)
		return
	}
	if request.Method == http.MethodGet || request.Method == http.MethodHead {
		r.serveRead(w, at)
		return
	}
	r.writes++
	switch request.Method {
	case http.MethodPost:
		w.Header().Set("Location", at+rand.Text())
		w.WriteHeader(http.StatusAccepted)
	case http.MethodPatch:
		r.stored[at] = blob{content: body}
		w.Header().Set("Location", at)
		w.WriteHeader(http.StatusAccepted)
	case http.MethodPut:
		parent := path.Dir(at)
		if blobs, isUpload := strings.CutSuffix(parent, "/uploads"); isUpload {
			parent, body = blobs, append(r.stored[at].content, body...)
		}
		b := blob{request.Header.Get("Content-Type"), body}
		r.stored[at], r.stored[parent+"/"+b.digest()] = b, b
		w.Header().Set("Docker-Content-Digest", b.digest())
		w.WriteHeader(http.StatusCreated)
	}
}

func (r *registry) serveRead(w http.ResponseWriter, at string) {
	b, ok := r.stored[at]
	if !ok {
		failure{http.StatusNotFound, "MANIFEST_UNKNOWN", "manifest unknown"}.write(w)
		return
	}
	w.Header().Set("Content-Type", b.mediaType)
	w.Header().Set("Content-Length", fmt.Sprint(len(b.content)))
	w.Header().Set("Docker-Content-Digest", b.digest())
	w.Write(b.content)
}
