// Classifying responses as whole objects, metadata, rows or none of these.

package corpus

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/compare"
	"weir.dev/tests/real/internal/wait"
)

// projection is how much of each object a response contains. Each projection has mirrors of its own.
type projection string

const (
	fullObjects  projection = "whole objects"
	metadataOnly projection = "metadata"
	tableRows    projection = "rows"
	// noObjects is content that no mirror serves: YAML, v1beta1 metadata and Tables, and errors.
	noObjects projection = "nothing"
)

// tableResources are the mirrored resources whose Tables are mirrored too.
var tableResources = []string{"pods", "configmaps", "nodes", "services", "namespaces", "deployments", "daemonsets", "replicasets", "endpointslices"}

// mirroredAccepts are the Accept headers that mirrors serve for every resource.
var mirroredAccepts = []string{
	"application/json", client.Protobuf + ",application/json",
	partial, client.Protobuf + ";as=PartialObjectMetadata;g=meta.k8s.io;v=v1",
}

// projectionOf returns the projection of an upstream response. For an empty stream it uses that of another stream
// with the same Accept header.
func (p *comparer) projectionOf(ctx context.Context, r row, response compare.Response) (projection, error) {
	media, _, _ := strings.Cut(response.Header.Get("Content-Type"), ";")
	if response.Status != http.StatusOK || media != "application/json" && media != client.Protobuf {
		return noObjects, nil
	}
	kind, isKnown := compare.KindOf(response)
	if !isKnown {
		accept := r.header.Get("Accept")
		if accept == "" || !response.IsStream {
			return fullObjects, nil
		}
		return p.watchProjection(ctx, accept, strings.HasPrefix(r.path, "/apis/metering.weir.test/"))
	}
	return projectionOfKind(kind), nil
}

func projectionOfKind(kind compare.Kind) projection {
	switch {
	case kind.Name == "Table" && kind.APIVersion == "meta.k8s.io/v1":
		return tableRows
	case kind.Name == "Table":
		return noObjects
	case !strings.HasPrefix(kind.Name, "PartialObjectMetadata"):
		return fullObjects
	case kind.APIVersion == "meta.k8s.io/v1":
		return metadataOnly
	default:
		return noObjects
	}
}

// watchProjection returns the projection of upstream's watch events for an Accept header. It watches a non-empty
// collection once and caches the result. The result is noObjects if the header requests a list kind.
func (p *comparer) watchProjection(ctx context.Context, accept string, isCustom bool) (projection, error) {
	path := "/api/v1/namespaces"
	if isCustom {
		path = "/apis/metering.weir.test/v1/gauges"
	}
	key := path + " as " + accept
	p.mu.Lock()
	served, isKnown := p.streams[key]
	p.mu.Unlock()
	if isKnown {
		return served, nil
	}
	upstream, err := p.client(plane.A.Direct(), "admin")
	if err != nil {
		return noObjects, err
	}
	request := compare.Request{Method: http.MethodGet, Path: path + "?watch=1&resourceVersion=0", Header: http.Header{"Accept": {accept}}}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	reader, err := compare.Open(ctx, upstream, request)
	if err != nil {
		return noObjects, err
	}
	var response compare.Response
	err = wait.Within(wait.Timeout, func() (err error) {
		if response, err = reader.Await(request.Silence()); err == nil && len(response.Body) == 0 && !response.Ended {
			err = errors.New("upstream sends no initial event")
		}
		return err
	})
	if err != nil {
		return noObjects, err
	}
	served = noObjects
	if kind, isKnown := compare.KindOf(response); isKnown {
		served = projectionOfKind(kind)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.streams[key] = served
	return served, nil
}

// hasMirror reports whether a mirror holds the projection for this request.
func (served projection) hasMirror(request compare.Request) bool {
	switch served {
	case fullObjects:
		return true
	case metadataOnly:
		return !selectsOutsideMetadata(request)
	case tableRows:
		path, _, _ := strings.Cut(request.Path, "?")
		parts := readPath.FindStringSubmatch(path)
		included := request.Option("includeObject")
		return parts != nil && slices.Contains(tableResources, parts[3]) && !isGet(request) && (included == "" || included == "Metadata")
	default:
		return false
	}
}

// selectsOutsideMetadata reports whether the field selector uses a field outside metadata.
func selectsOutsideMetadata(request compare.Request) bool {
	for _, term := range strings.Split(request.Option("fieldSelector"), ",") {
		if term != "" && !strings.HasPrefix(term, "metadata.") {
			return true
		}
	}
	return false
}
