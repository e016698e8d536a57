// Classifying responses as whole objects, metadata or neither.

package corpus

import (
	"context"
	"net/http"
	"strings"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/compare"
)

// extent is how much of each object a response contains. Each extent has separate JSON and protobuf mirrors.
type extent string

const (
	whole    extent = "whole objects"
	metadata extent = "metadata"
	// nothing is content that no mirror serves: Tables, YAML, v1beta1 metadata and errors.
	nothing extent = "nothing"
)

// forms are the Accept headers that mirrors serve.
var forms = []string{
	"application/json", client.Protobuf + ",application/json",
	partial, client.Protobuf + ";as=PartialObjectMetadata;g=meta.k8s.io;v=v1",
}

// extentOf returns the extent of an upstream response. For an empty stream it uses that of another stream
// with the same Accept header.
func (p *pair) extentOf(ctx context.Context, r row, answer compare.Response) (extent, error) {
	media, _, _ := strings.Cut(answer.Header.Get("Content-Type"), ";")
	if answer.Status != http.StatusOK || media != "application/json" && media != client.Protobuf {
		return nothing, nil
	}
	kind, isKnown := compare.KindOf(answer)
	if !isKnown {
		accept := r.header.Get("Accept")
		if accept == "" || !answer.IsStream {
			return whole, nil
		}
		return p.streamed(ctx, accept, strings.HasPrefix(r.path, "/apis/metering.weir.test/"))
	}
	return extentOfKind(kind), nil
}

func extentOfKind(kind compare.Kind) extent {
	switch {
	case kind.Name == "Table":
		return nothing
	case !strings.HasPrefix(kind.Name, "PartialObjectMetadata"):
		return whole
	case kind.APIVersion == "meta.k8s.io/v1":
		return metadata
	default:
		return nothing
	}
}

// streamed returns the extent of upstream's watch events for an Accept header. It watches a non-empty
// collection once and caches the result. The extent is nothing if the header requests a list kind.
func (p *pair) streamed(ctx context.Context, accept string, isCustom bool) (extent, error) {
	path := "/api/v1/namespaces"
	if isCustom {
		path = "/apis/metering.weir.test/v1/gauges"
	}
	key := path + " as " + accept
	p.mu.Lock()
	shown, isKnown := p.streams[key]
	p.mu.Unlock()
	if isKnown {
		return shown, nil
	}
	upstream, err := p.client(plane.A.Direct(), "admin")
	if err != nil {
		return nothing, err
	}
	request := compare.Request{Method: http.MethodGet, Path: path + "?watch=1&resourceVersion=0&timeoutSeconds=1", Header: http.Header{"Accept": {accept}}}
	answer, err := compare.Fetch(ctx, upstream, request, attempts[0])
	if err != nil {
		return nothing, err
	}
	shown = nothing
	if kind, isKnown := compare.KindOf(answer); isKnown {
		shown = extentOfKind(kind)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.streams[key] = shown
	return shown, nil
}

// selectsBehindMetadata reports whether the field selector uses a field outside metadata.
func selectsBehindMetadata(request compare.Request) bool {
	for _, term := range strings.Split(request.Option("fieldSelector"), ",") {
		if term != "" && !strings.HasPrefix(term, "metadata.") {
			return true
		}
	}
	return false
}
