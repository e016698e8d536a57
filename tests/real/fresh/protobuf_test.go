// Consistent reads in protobuf.

package fresh

import (
	"context"
	"fmt"
	"io"
	"net/http"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/client"
)

// protobufReads are the reads of kubelets and built-in controllers. A separate mirror serves them, with
// its own proofs.
var protobufReads = []readMethod{
	{"list in protobuf", listProtobuf, (*sequentialWriter).state},
	{"stream of one name in protobuf", watchListProtobuf, (*sequentialWriter).lastOnly},
}

func openProtobuf(ctx context.Context, c *client.Client, path string) (io.ReadCloser, readResult, error) {
	response, err := c.Open(ctx, client.Request{Path: path, Header: http.Header{"Accept": {client.Protobuf}}})
	if err != nil {
		return nil, readResult{}, err
	}
	got := readResult{0, map[string]uint64{}, response.Header.Get(client.AnsweredByHeader)}
	if response.StatusCode != http.StatusOK {
		response.Body.Close()
		return nil, got, fmt.Errorf("%s: %s", response.Status, path)
	}
	return response.Body, got, nil
}

func listProtobuf(ctx context.Context, c *client.Client, l *sequentialWriter) (readResult, error) {
	body, got, err := openProtobuf(ctx, c, l.collection())
	if err != nil {
		return got, err
	}
	defer body.Close()
	message, err := io.ReadAll(body)
	if err != nil {
		return got, err
	}
	list, err := client.ParseProtobufList(message)
	if err != nil {
		return got, err
	}
	got.rv = client.RV(list.ResourceVersion)
	for _, item := range list.Items {
		got.state[item.Name] = client.RV(item.ResourceVersion)
	}
	return got, nil
}

func watchListProtobuf(ctx context.Context, c *client.Client, l *sequentialWriter) (readResult, error) {
	ctx, cancel := context.WithTimeout(ctx, eventTimeout)
	defer cancel()
	body, got, err := openProtobuf(ctx, c, l.collection()+initialEvents+"&"+l.byName())
	if err != nil {
		return got, err
	}
	defer body.Close()
	for {
		frame, err := client.ReadFrame(body)
		if err != nil {
			return got, err
		}
		object, err := frame.Meta()
		switch {
		case err == nil && frame.Type == "ADDED":
			got.state[object.Name] = client.RV(object.ResourceVersion)
		case err == nil && object.Annotations[metav1.InitialEventsAnnotationKey] == "true":
			got.rv = client.RV(object.ResourceVersion)
			return got, nil
		default:
			return got, fmt.Errorf("among the initial events: %q", client.Excerpt(frame.Bytes))
		}
	}
}
