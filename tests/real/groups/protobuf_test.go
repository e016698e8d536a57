// Tests of a built-in group that a recent Kubernetes release added.

package groups

import (
	"bytes"
	"fmt"
	"net/http"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/compare"
	"weir.dev/tests/real/internal/wait"
)

// TestNewBuiltInGroupIsMirroredInProtobuf lists a resource whose group name could also be that of a custom resource,
// which would have no protobuf.
func TestNewBuiltInGroupIsMirroredInProtobuf(t *testing.T) {
	t.Parallel()
	const collection = "/apis/lifecycle.k8s.io/v1alpha1/namespaces/default/evictionrequests"
	p := newClientPair(t)
	write(t, p.upstream, http.MethodPost, collection, `{"metadata":{"name":"leaving"},"spec":{
		"target":{"pod":{"name":"leaving","uid":"6f1c1f0e-52f1-4b53-9d0c-3a1f6f4f7a11"}},"requester":"weir.test/tests","intent":"Eviction"}}`)
	for _, accept := range []string{client.Protobuf, client.Protobuf + ",application/json"} {
		want := p.upstream.WithAccept(accept).Get(t, collection)
		var got client.Response
		wait.Eventually(t, "a mirror serves "+accept, waitTimeout, func() (err error) {
			if got, err = getWithTimeout(t, p.weir.WithAccept(accept), collection); err == nil && !isMirrored(got) {
				err = fmt.Errorf("%d by %q", got.Status, got.Header.Get(client.AnsweredByHeader))
			}
			return err
		})
		if list, err := client.ParseProtobufList(got.Body); err != nil || len(list.Items) != 1 {
			t.Fatalf("%s: want one object in protobuf, got %q: %v", accept, client.Excerpt(got.Body), err)
		}
		if !bytes.Equal(compare.MaskList(client.Protobuf, want.Body), compare.MaskList(client.Protobuf, got.Body)) {
			t.Errorf("%s:\n%q\nupstream\n%q", accept, got.Body, want.Body)
		}
	}
}
