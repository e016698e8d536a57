// Consistent reads in protobuf.

package fresh

import (
	"context"
	"fmt"
	"io"
	"net/http"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/client"
)

// protobufReadings are the reads of kubelets and built-in controllers. A separate mirror serves them, with
// its own proofs.
var protobufReadings = []reading{
	{"list in protobuf", listedInProtobuf, (*lane).state},
	{"stream of one name in protobuf", streamedInProtobuf, (*lane).lastOnly},
}

func openProtobuf(ctx context.Context, c *client.Client, path string) (io.ReadCloser, shown, error) {
	response, err := c.Open(ctx, client.Request{Path: path, Header: http.Header{"Accept": {client.Protobuf}}})
	if err != nil {
		return nil, shown{}, err
	}
	got := shown{0, map[string]uint64{}, response.Header.Get(client.AnsweredByHeader)}
	if response.StatusCode != http.StatusOK {
		response.Body.Close()
		return nil, got, fmt.Errorf("%s: %s", response.Status, path)
	}
	return response.Body, got, nil
}

func listedInProtobuf(ctx context.Context, c *client.Client, l *lane) (shown, error) {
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
		got.held[item.Name] = client.RV(item.ResourceVersion)
	}
	return got, nil
}

func streamedInProtobuf(ctx context.Context, c *client.Client, l *lane) (shown, error) {
	ctx, cancel := context.WithTimeout(ctx, streamLimit)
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
			got.held[object.Name] = client.RV(object.ResourceVersion)
		case err == nil && object.Annotations[metav1.InitialEventsAnnotationKey] == "true":
			got.rv = client.RV(object.ResourceVersion)
			return got, nil
		default:
			return got, fmt.Errorf("among the initial events: %q", client.Excerpt(frame.Bytes))
		}
	}
}
