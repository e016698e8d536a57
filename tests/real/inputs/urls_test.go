// URLs that kube-apiserver accepts and weir's HTTP library does not.

package inputs

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

func TestRejectedURLsNameTheRemedy(t *testing.T) {
	t.Parallel()
	w, err := plane.StartBefore(t.Context(), "urls", []string{"namespaces"}, plane.A)
	check(t, err)
	defer w.Kill()
	send := func(at client.Endpoint, path string) client.Response {
		c := client.NewHTTP1(at, cluster.AdminToken, "inputs").WithRepeats()
		defer c.Close()
		return c.Must(t, client.Request{Path: path})
	}
	longest := (listPath + "&pretty=" + strings.Repeat("x", 1<<16))[:65534]
	for path, want := range map[string]struct {
		code   int
		remedy string
	}{
		longest + "x":                                  {http.StatusRequestURITooLong, "standard input"},
		listPath + "&labelSelector=size>4":             {http.StatusBadRequest, "%3E"},
		listPath + "&labelSelector=size<9":             {http.StatusBadRequest, "%3C"},
		listPath + `&fieldSelector=metadata.name!="x"`: {http.StatusBadRequest, "%22"},
	} {
		if direct := send(plane.A.Direct(), path); direct.Status != http.StatusOK {
			t.Errorf("%.80s: upstream responds with %d", path, direct.Status)
		}
		got := send(w.Endpoint(0), path)
		var status struct{ Kind, Message string }
		if json.Unmarshal(got.Body, &status) != nil || got.Status != want.code || status.Kind != "Status" || !strings.Contains(status.Message, want.remedy) {
			t.Errorf("%.80s: %d %s", path, got.Status, got.Body)
		}
	}
	// The last is a 400 of the handler, which must stay as it is.
	for _, path := range []string{longest, listPath + "&labelSelector=size%3E4", listPath + "&limit=x"} {
		got, want := send(w.Endpoint(0), path), send(plane.A.Direct(), path)
		if !client.FromMirror(got.Header) || got.Status != want.Status || (got.Status != http.StatusOK && string(got.Body) != string(want.Body)) {
			t.Errorf("%.80s: %d from %q: %s", path, got.Status, got.Header.Get(client.AnsweredByHeader), client.Excerpt(got.Body))
		}
	}
}
