// The recording of the agent's reads, from which the benchmark's stand-ins take theirs.

package cilium

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"weir.dev/tests/real/internal/cilium"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// heartbeat is sent at intervals, and not as part of the start.
const heartbeat = "/readyz"

// recorder is a proxy before the apiserver that keeps a line of the recording for each read.
type recorder struct {
	mu    sync.Mutex
	lines []string
}

func (r *recorder) record(t *testing.T, request *http.Request) {
	if request.Method != http.MethodGet || request.URL.Path == heartbeat {
		return
	}
	if encodings := request.Header.Get("Accept-Encoding"); encodings != cilium.AcceptEncoding {
		t.Errorf("%s accepts the encodings %q", request.URL, encodings)
	}
	query := request.URL.Query()
	query.Del("timeout")
	query.Del("timeoutSeconds")
	if revision := query.Get("resourceVersion"); revision != "" && revision != "0" {
		query.Set("resourceVersion", cilium.RevisionPlaceholder)
	}
	path := strings.TrimSuffix(request.URL.Path+"?"+query.Encode(), "?")
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lines = append(r.lines, strings.ReplaceAll(path, cilium.NodeName(ownNode), cilium.NodePlaceholder)+"\t"+request.Header.Get("Accept"))
}

func (r *recorder) sorted() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Sorted(slices.Values(r.lines))
}

func (s *site) startRecorder(t *testing.T) (*recorder, client.Endpoint) {
	t.Helper()
	apiserver := s.plane.A.Direct()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(apiserver.CA)
	proxy := httputil.NewSingleHostReverseProxy(must(url.Parse(apiserver.URL))(t))
	proxy.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	r := &recorder{}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		r.record(t, request)
		proxy.ServeHTTP(w, request)
	}))
	pair := must(tls.LoadX509KeyPair(s.plane.PKIFile("server.crt"), s.plane.PKIFile("server.key")))(t)
	server.TLS, server.EnableHTTP2 = &tls.Config{Certificates: []tls.Certificate{pair}}, true
	server.StartTLS()
	t.Cleanup(server.Close)
	return r, client.Endpoint{URL: server.URL, CA: apiserver.CA}
}

// certain leaves out the reads that depend on timing. The agent repeats a get after a conflict, and may have seen all definitions
// before it begins the watch that follows their list.
func certain(lines []string) cilium.State {
	const afterList = cilium.DefinitionsPath + "?allowWatchBookmarks=true&resourceVersion=" + cilium.RevisionPlaceholder
	lines = slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return strings.HasPrefix(line, afterList) })
	isRepeatedGet := func(a, b string) bool { return a == b && !strings.Contains(a, "?") }
	return cilium.State{"requests": slices.CompactFunc(lines, isRepeatedGet)}
}

// With WEIR_RECORD=1, this test rewrites the recordings.
func TestRequestsAreThoseRecorded(t *testing.T) {
	t.Parallel()
	s := newSite(t, cilium.Values{})
	for name, values := range setups {
		t.Run(name, func(t *testing.T) {
			recording := cilium.PlainLists
			if values.StreamsLists {
				recording = cilium.StreamingLists
			}
			var recorded []string
			for _, request := range recording.Requests(cilium.NodePlaceholder) {
				recorded = append(recorded, request.Path+"\t"+request.Accept)
			}
			check(t, s.Upgrade(t.Context(), values))
			r, endpoint := s.startRecorder(t)
			agent := s.startAgent(t, cilium.AgentOptions{Server: endpoint})
			// Some watches begin after the agent counts as synced.
			wait.Eventually(t, "the agent's state", patience, func() error {
				return compare(predictable(must(agent.State(t.Context()))(t)), newHistory(s.Installation).expected())
			})
			err := wait.Within(wait.Timeout, func() error {
				return compare(certain(r.sorted()), certain(recorded))
			})
			if err != nil && os.Getenv("WEIR_RECORD") != "" {
				path := filepath.Join(must(cluster.Root())(t), cilium.RecordingsDir, string(recording))
				check(t, os.WriteFile(path, []byte(strings.Join(r.sorted(), "\n")+"\n"), 0o644))
			} else if err != nil {
				t.Errorf("the agent differs from %s, which WEIR_RECORD=1 rewrites:\n%v", recording, err)
			}
		})
	}
}
