// The resources, and their upstream.

package memory

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"weir.dev/tests/real/internal/fakeupstream"
)

const (
	busyMirrors   = 50
	objectsOfEach = 2
	// payloadBytes is near the largest config map.
	payloadBytes = 900_000
	// unreviewedToken may read, but its access reviews fail. Its watches are passed through, and wait to move to their mirror.
	unreviewedToken = "unreviewed"
)

// encoder makes objects with this payload.
func encoder(payload string) fakeupstream.Encoder {
	return func(text []byte, object, revision int, isMetadataOnly bool) []byte {
		const metadata = `"metadata":{"name":"` + fakeupstream.NameFormat + `","uid":"uid-%[1]d","namespace":%q,"resourceVersion":"%d"}`
		text = fmt.Appendf(text, metadata, object, fakeupstream.Namespace, revision)
		if isMetadataOnly {
			return text
		}
		return append(append(append(text, `,"data":"`...), payload...), '"')
	}
}

var encode = encoder(strings.Repeat("x", payloadBytes))

func newResource(kind string) *fakeupstream.Resource {
	return fakeupstream.NewResource(strings.ToLower(kind)+"s", kind, objectsOfEach, encode)
}

type upstream struct {
	busy []*fakeupstream.Resource
	// popular changes rarely and has many watchers, like a config map that all nodes mount.
	popular *fakeupstream.Resource
	// unmirrored changes as often as a busy resource.
	unmirrored *fakeupstream.Resource
}

func newUpstream() *upstream {
	u := &upstream{popular: newResource("Popular"), unmirrored: newResource("Unmirrored")}
	for n := range busyMirrors {
		u.busy = append(u.busy, newResource(fmt.Sprint("Busy", n)))
	}
	return u
}

func (u *upstream) mirrors() []string {
	names := []string{u.popular.Name}
	for _, resource := range u.busy {
		names = append(names, resource.Name)
	}
	return names
}

func (u *upstream) handler() http.Handler {
	resources := fakeupstream.Handler(append(slices.Clone(u.busy), u.popular, u.unmirrored)...)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost && r.Header.Get("Authorization") == "Bearer "+unreviewedToken {
			_, _ = io.Copy(io.Discard, r.Body) // an unread body would reset the stream
			http.Error(w, "the review has failed", http.StatusInternalServerError)
			return
		}
		resources.ServeHTTP(w, r)
	})
}
