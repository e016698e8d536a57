// The requests of kubelets and kube-proxies, as the nodes saw them.

package kubemark

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Source is the server that answered a node.
type Source string

// A response without Weir-Answered-By is the apiserver's.
const (
	FromMirror    Source = "mirror"
	PassedThrough Source = "passed"
	FromAPIServer Source = "apiserver"
	Unanswered    Source = "nobody"
)

// NodeRequest is one line of the output of cmd/hollow.
type NodeRequest struct {
	Start time.Time
	// Wait is the time until the response's headers.
	Wait    time.Duration
	Program Caller
	Node    string
	URI     string
	// Verb is get, list, watch, "streaming list", or the method of a write.
	Verb string
	// Resource includes the subresource.
	Resource string
	Code     int
	Source   Source
}

// IsOpenedWatch reports whether the request is a watch or a streaming list that got 200.
func (r NodeRequest) IsOpenedWatch() bool {
	return r.Code == http.StatusOK && (r.Verb == "watch" || r.Verb == "streaming list")
}

// NodeRequestsSince returns the nodes' requests that began from start on, in the order of their responses.
func (c *Cluster) NodeRequestsSince(start time.Time) ([]NodeRequest, error) {
	return c.requests.since(start)
}

// requestLog reads each line once, and keeps it.
type requestLog struct {
	path     string
	offset   int64
	requests []NodeRequest
}

// since returns the requests that began from then on, in the order of their responses.
func (l *requestLog) since(start time.Time) ([]NodeRequest, error) {
	text, err := readFrom(l.path, l.offset)
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(text[:strings.LastIndexByte(text, '\n')+1]) {
		request, err := parseRequest(strings.TrimSuffix(line, "\n"))
		if err != nil {
			return nil, fmt.Errorf("%s: %q: %w", l.path, line, err)
		}
		l.requests = append(l.requests, request)
		l.offset += int64(len(line))
	}
	var selected []NodeRequest
	for _, request := range l.requests {
		if !request.Start.Before(start) {
			selected = append(selected, request)
		}
	}
	return selected, nil
}

// resourcePath captures the resource, the name and the subresource.
var resourcePath = regexp.MustCompile(`^/(?:api|apis/[^/]+)/v\w+/(?:namespaces/[^/]+/)?(\w+)(/[^/?]+)?(/\w+)?`)

func parseRequest(line string) (NodeRequest, error) {
	fields := strings.Split(line, "\t")
	if len(fields) != 8 {
		return NodeRequest{}, fmt.Errorf("%d fields, want 8", len(fields))
	}
	start, errStart := strconv.ParseInt(fields[0], 10, 64)
	waited, errWait := strconv.Atoi(fields[1])
	code, errCode := strconv.Atoi(fields[6])
	source, _, _ := strings.Cut(fields[7], ";")
	r := NodeRequest{
		Start: time.UnixMicro(start), Wait: time.Duration(waited) * time.Microsecond, Program: Caller(fields[2]), Node: fields[3],
		Verb: strings.ToLower(fields[4]), URI: fields[5], Code: code, Source: cmp.Or(Source(source), FromAPIServer),
	}
	if code == 0 {
		r.Source = Unanswered
	}
	if path := resourcePath.FindStringSubmatch(r.URI); path != nil {
		r.Resource = path[1] + path[3]
		if r.Verb == "get" && path[2] == "" {
			r.Verb = collectionVerb(r.URI)
		}
	}
	return r, cmp.Or(errStart, errWait, errCode)
}

func collectionVerb(uri string) string {
	switch {
	case strings.Contains(uri, "sendInitialEvents=true"):
		return "streaming list"
	case strings.Contains(uri, "watch=true"):
		return "watch"
	default:
		return "list"
	}
}

// program is the kubelet or the kube-proxy of one node.
type program struct {
	name Caller
	node string
}

// mainWatches returns the source of each kubelet's last watch of pods, and of each kube-proxy's last watch of EndpointSlices.
func mainWatches(requests []NodeRequest) map[program]Source {
	sources := map[program]Source{}
	for _, r := range requests {
		if r.IsOpenedWatch() && (r.Resource == "pods" || r.Resource == "endpointslices") {
			sources[program{r.Program, r.Node}] = r.Source
		}
	}
	return sources
}

// countInformers counts the distinct watches among the requests.
func countInformers(requests []NodeRequest) int {
	type informer struct {
		program
		path, selector string
	}
	informers := map[informer]bool{}
	for _, r := range requests {
		if target, err := url.Parse(r.URI); err == nil && r.IsOpenedWatch() {
			informers[informer{program{r.Program, r.Node}, target.Path, target.Query().Get("fieldSelector")}] = true
		}
	}
	return len(informers)
}

// readFrom returns a file's content from the offset on.
func readFrom(path string, offset int64) (string, error) {
	file, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer file.Close()
	if _, err := file.Seek(offset, io.SeekStart); err != nil {
		return "", err
	}
	text, err := io.ReadAll(file)
	return string(text), err
}
