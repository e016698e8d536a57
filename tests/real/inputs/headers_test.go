// The headers that an apiserver is configured to add, and the time in its Date header.

package inputs

import (
	"bufio"
	"bytes"
	"fmt"
	"net/http"
	"net/http/httputil"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

var headerFlags = []string{`--cors-allowed-origins=//dash\.test$`, "--strict-transport-security-directives=max-age=600,includeSubDomains"}

// TestMirrorsFollowTheAPIServersHeaders moves the apiserver's Date ten days ahead of weir's clock.
func TestMirrorsFollowTheAPIServersHeaders(t *testing.T) {
	server, err := plane.A.Intercept(func(apiserver *httputil.ReverseProxy) http.Handler {
		apiserver.ModifyResponse = func(response *http.Response) error {
			response.Header.Set("Date", time.Now().Add(241*time.Hour).UTC().Format(http.TimeFormat))
			return nil
		}
		return apiserver
	})
	check(t, err)
	defer server.Close()
	defer plane.A.Relay.SetTarget(plane.A.Address())
	for name, topology := range map[string]cluster.Topology{"serve": {}, "processes": {Shards: 1, Replicas: 1, Proxies: 1}} {
		t.Run(name, func(t *testing.T) {
			w, err := plane.StartTopology(t.Context(), "headers-"+name, topology, []string{"namespaces"})
			check(t, err)
			defer w.Kill()
			c := client.New(w.Endpoint(0), cluster.AdminToken, "inputs").WithRepeats()
			defer c.Close()
			awaitMirror(t, c)
			assertConfiguredHeaders(t, c)
			assertAge(t, c.WithAccept("application/json;as=Table;v=v1;g=meta.k8s.io"), `"10d"`)
		})
	}
}

func assertConfiguredHeaders(t *testing.T, c *client.Client) {
	direct := plane.Upstream(cluster.AdminToken, "inputs")
	defer direct.Close()
	for origin, count := range map[string]int{"": 1, "https://dash.test": 6, "http://dash.test": 6, "https://other.test": 1} {
		for _, path := range []string{listPath, listPath + "&watch=1", listPath + "&shardSelector=x", "/api/v1/namespaces/default?resourceVersion=0"} {
			got, isMirrored := configuredHeaders(t, c, path, origin)
			want, _ := configuredHeaders(t, direct, path, origin)
			if !isMirrored || len(want) != count || fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("%s from %q: mirrored %t, headers %v, upstream %v", path, origin, isMirrored, got, want)
			}
		}
	}
}

func configuredHeaders(t *testing.T, c *client.Client, path, origin string) (configured http.Header, isMirrored bool) {
	request := client.Request{Path: path}
	if origin != "" {
		request.Header = http.Header{"Origin": {origin}}
	}
	response, err := c.Open(t.Context(), request)
	check(t, err)
	defer response.Body.Close()
	configured = http.Header{}
	for name, values := range response.Header {
		if name == "Strict-Transport-Security" || strings.HasPrefix(name, "Access-Control-") {
			configured[name] = values
		}
	}
	return configured, client.FromMirror(response.Header)
}

func assertAge(t *testing.T, tables *client.Client, age string) {
	awaitMirror(t, tables)
	if list := tables.Get(t, listPath); !client.FromMirror(list.Header) || !bytes.Contains(list.Body, []byte(age)) {
		t.Errorf("the list from %q lacks the age %s", list.Header.Get(client.AnsweredByHeader), age)
	}
	response, err := tables.Open(t.Context(), client.Request{Path: listPath + "&watch=1"})
	check(t, err)
	defer response.Body.Close()
	event, err := bufio.NewReader(response.Body).ReadString('\n')
	check(t, err)
	if !client.FromMirror(response.Header) || !strings.Contains(event, age) {
		t.Errorf("the event from %q lacks the age %s", response.Header.Get(client.AnsweredByHeader), age)
	}
}
