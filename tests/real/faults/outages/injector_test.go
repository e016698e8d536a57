package outages

import (
	"fmt"
	"net/http"
	"net/http/httputil"
	"path"
	"strings"
	"sync"
)

// fault may answer a request in the apiserver's place, and reports whether it did.
type fault func(http.ResponseWriter, *http.Request) bool

// injector applies faults to the requests that weir makes under its own identity. Clients' requests are never touched.
type injector struct {
	mu     sync.Mutex
	faults map[string]fault // by the resource's plural
	hits   map[target]int
}

// target is one feed: a weir's identity and a resource's plural.
type target struct{ identity, plural string }

// inject puts an injector without faults in front of the apiserver. Call it before weir starts.
func (r *fixture) inject() *injector {
	r.t.Helper()
	in := &injector{faults: map[string]fault{}, hits: map[target]int{}}
	server, err := r.plane.A.Intercept(func(apiserver *httputil.ReverseProxy) http.Handler {
		return http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
			if !in.apply(response, request) {
				apiserver.ServeHTTP(response, request)
			}
		})
	})
	r.must(err)
	r.t.Cleanup(func() { server.Close() })
	return in
}

func identityOf(request *http.Request) string {
	return strings.TrimPrefix(request.Header.Get("Authorization"), "Bearer ")
}

func (in *injector) apply(response http.ResponseWriter, request *http.Request) bool {
	feed := target{identityOf(request), path.Base(request.URL.Path)}
	in.mu.Lock()
	injected := in.faults[feed.plural]
	in.mu.Unlock()
	isWeir := feed.identity == serve.identity() || feed.identity == processes.identity()
	if !isWeir || injected == nil || !injected(response, request) {
		return false
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.hits[feed]++
	return true
}

// set replaces the fault of a resource; nil removes it. Open watches are not affected.
func (in *injector) set(res resource, injected fault) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.faults[res.plural] = injected
}

// hit checks that a fault has answered a request of this weir for the resource.
func (in *injector) hit(w *weir, res resource) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.hits[target{w.identity(), res.plural}] == 0 {
		return fmt.Errorf("the fault for %s has hit no request", res.plural)
	}
	return nil
}

// when makes a fault that answers the matching requests with a handler.
func when(matches func(*http.Request) bool, handler http.HandlerFunc) fault {
	return func(response http.ResponseWriter, request *http.Request) bool {
		if !matches(request) {
			return false
		}
		handler(response, request)
		return true
	}
}

func isWatch(request *http.Request) bool { return request.URL.Query().Has("watch") }

// isFullWatch spares the watch with a selector by which a feed tests its permissions.
func isFullWatch(request *http.Request) bool {
	return isWatch(request) && !request.URL.Query().Has("fieldSelector")
}

func isFirstPage(request *http.Request) bool { return "?"+request.URL.RawQuery == firstPage }

func isLaterPage(request *http.Request) bool { return request.URL.Query().Has("continue") }

// injectedMessage is the message of every injected Status.
const injectedMessage = "injected fault"

func status(code int) string {
	return fmt.Sprintf(`{"kind":"Status","apiVersion":"v1","status":"Failure","message":%q,"code":%d}`, injectedMessage, code)
}

// respondWithError responds with an error status.
func respondWithError(code int) http.HandlerFunc {
	return func(response http.ResponseWriter, _ *http.Request) {
		response.Header().Set("Content-Type", "application/json")
		response.WriteHeader(code)
		fmt.Fprintln(response, status(code))
	}
}

// throttle responds with 429 and a Retry-After.
func throttle(seconds int) http.HandlerFunc {
	return func(response http.ResponseWriter, request *http.Request) {
		response.Header().Set("Retry-After", fmt.Sprint(seconds))
		respondWithError(http.StatusTooManyRequests)(response, request)
	}
}

// respondOK responds with 200 and a body.
func respondOK(body string) http.HandlerFunc {
	return func(response http.ResponseWriter, _ *http.Request) {
		response.Header().Set("Content-Type", "application/json")
		fmt.Fprint(response, body)
	}
}

// errorEvent is the line with which the apiserver fails a watch that it has accepted.
func errorEvent(code int) string {
	return fmt.Sprintf(`{"type":"ERROR","object":%s}`+"\n", status(code))
}

// hang sends nothing until the client gives up.
func hang(_ http.ResponseWriter, request *http.Request) { <-request.Context().Done() }
