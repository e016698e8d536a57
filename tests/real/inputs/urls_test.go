// URLs that kube-apiserver accepts and weir's HTTP library does not.

package inputs

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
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
	// The last is a 400 of the apiserver, which must stay as it is.
	for _, path := range []string{longest, listPath + "&labelSelector=size%3E4", listPath + "&limit=x"} {
		got, want := send(w.Endpoint(0), path), send(plane.A.Direct(), path)
		if client.FromMirror(got.Header) != (want.Status == http.StatusOK) || got.Status != want.Status || (got.Status != http.StatusOK && string(got.Body) != string(want.Body)) {
			t.Errorf("%.80s: %d from %q: %s", path, got.Status, got.Header.Get(client.AnsweredByHeader), client.Excerpt(got.Body))
		}
	}
}

func TestANumberSignIsRejectedOnlyInTheURL(t *testing.T) {
	t.Parallel()
	w, err := plane.StartBefore(t.Context(), "number-sign", []string{"namespaces"}, plane.A)
	check(t, err)
	defer w.Kill()
	const maps = "/api/v1/namespaces/default/configmaps"
	const kept = maps + "/number-sign"
	const object = `{"metadata": {"name": "number-sign"}, "data": {"a": "GET /a#b HTTP/1.1"}}`
	steps := []rawStep{
		{"PUT " + kept, object, http.StatusOK, "/a#b"},
		{"DELETE " + kept + "?fieldManager=%237&dryRun=All", "", http.StatusOK, "Success"},
		{"DELETE " + kept + "?fieldManager=#7&dryRun=All", "", http.StatusBadRequest, "%23"},
	}
	pipeline(t, plane.A.Direct(), []rawStep{{"POST " + maps, object, http.StatusCreated, ""}})
	// weir closes the connection after one request in 1,000, to rebalance its clients.
	for attempt := 1; !pipeline(t, w.Endpoint(0), steps); attempt++ {
		if t.Logf("attempt %d: the connection was closed early", attempt); attempt == 3 {
			t.FailNow()
		}
	}
	pipeline(t, plane.A.Direct(), []rawStep{{"GET " + kept, "", http.StatusOK, ""}})
}

// rawStep is a request that is written by hand, because Go's client drops a fragment, and the response that it must get.
type rawStep struct {
	request, body string
	code          int
	text          string
}

// pipeline sends all requests before it checks the responses. It returns false if the server announces an early close.
func pipeline(t *testing.T, at client.Endpoint, steps []rawStep) bool {
	t.Helper()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(at.CA)
	connection, err := tls.Dial("tcp", strings.TrimPrefix(at.URL, "https://"), &tls.Config{RootCAs: roots})
	check(t, err)
	defer connection.Close()
	check(t, connection.SetDeadline(time.Now().Add(wait.Timeout)))
	var requests []byte
	for _, step := range steps {
		requests = fmt.Appendf(requests, "%s HTTP/1.1\r\nHost: weir\r\nAuthorization: Bearer %s\r\nUser-Agent: a #7\r\n"+
			"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", step.request, cluster.AdminToken, len(step.body), step.body)
	}
	_, err = connection.Write(requests)
	check(t, err)
	responses := bufio.NewReader(connection)
	for i, step := range steps {
		response, err := http.ReadResponse(responses, nil)
		check(t, err)
		body, err := io.ReadAll(response.Body)
		check(t, err)
		if response.StatusCode != step.code || !strings.Contains(string(body), step.text) {
			t.Errorf("%s: %d %s", step.request, response.StatusCode, body)
		}
		if response.Close {
			return i == len(steps)-1
		}
	}
	return true
}
