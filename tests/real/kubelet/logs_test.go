// Tests of log streaming.

package kubelet

import (
	"bufio"
	"context"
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

// TestUG06_FollowedLogs runs kubectl logs -f. Each line must arrive before the next is written, and kubectl
// must exit when the container does.
func TestUG06_FollowedLogs(t *testing.T) {
	k := kubectlWith(t, nil)
	name, _ := createPod(t)
	log := backend.Log(podNamespace, name)
	command := k.command(t.Context(), "logs", "-f", name)
	out, err := command.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	lines := make(chan string)
	go func() {
		defer close(lines)
		for scanner := bufio.NewScanner(out); scanner.Scan(); {
			lines <- scanner.Text()
		}
	}()
	for i := range 20 {
		want := fmt.Sprintf("line %d of 20", i)
		log.Write(want + "\n")
		select {
		case got := <-lines:
			if got != want {
				t.Fatalf("got %q, want %q", got, want)
			}
		case <-time.After(waitTimeout):
			t.Fatalf("line %d did not come before the next was written", i)
		}
	}
	log.End()
	if line, open := <-lines; open {
		t.Errorf("got %q after the last line", line)
	}
	if err := command.Wait(); err != nil {
		t.Errorf("kubectl logs -f: %v", err)
	}
}

// TestUG06_ClientDisconnectReachesKubelet disconnects from a log that is silent after a whole or a partial line.
func TestUG06_ClientDisconnectReachesKubelet(t *testing.T) {
	for _, last := range []string{"half a line", "a line\n"} {
		assertDisconnectArrives(t, last)
	}
}

// assertDisconnectArrives follows a log until last arrives, disconnects, and waits for the kubelet to notice.
func assertDisconnectArrives(t *testing.T, last string) {
	t.Helper()
	name, path := createPod(t)
	log := backend.Log(podNamespace, name)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	response, err := weirClient(t).Open(ctx, client.Request{Path: path + "/log?follow=true"})
	if err != nil {
		t.Fatal(err)
	}
	log.Write(last)
	if _, err := io.ReadFull(response.Body, make([]byte, len(last))); err != nil {
		t.Fatal(err)
	}
	if n := log.Followers(); n != 1 {
		t.Fatalf("%d followers, want one", n)
	}
	cancel()
	wait.Eventually(t, fmt.Sprintf("no follower remains after %q", last), waitTimeout, func() error {
		if n := log.Followers(); n != 0 {
			return fmt.Errorf("%d are left", n)
		}
		return nil
	})
}

// TestUG06_LogOptionsAreForwardedUnchanged compares the kubelet's request and the response with and without
// weir.
func TestUG06_LogOptionsAreForwardedUnchanged(t *testing.T) {
	name, path := createPod(t)
	backend.Log(podNamespace, name).Write(strings.Repeat("all of this could be packed\n", 10_000))
	weir, upstream := weirClient(t), upstreamClient(t)
	for _, query := range []string{"", "?limitBytes=10&tailLines=3", "?previous=true&timestamps=true", "?sinceSeconds=5&container=main"} {
		header := http.Header{"Accept-Encoding": {"gzip"}, "Accept": {"*/*"}}
		var responses []client.Response
		var requested []string
		for _, c := range []*client.Client{weir, upstream} {
			before := len(backend.Requests())
			responses = append(responses, c.Must(t, client.Request{Path: path + "/log" + query, Header: header}))
			for _, request := range backend.Requests()[before:] {
				requested = append(requested, request.URI)
			}
		}
		if len(requested) != 2 || requested[0] != requested[1] {
			t.Errorf("log%s: the kubelet received %q", query, requested)
		}
		for _, name := range []string{"Content-Type", "Content-Encoding"} {
			if got, want := responses[0].Header.Values(name), responses[1].Header.Values(name); fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("log%s: %s is %q, want %q", query, name, got, want)
			}
		}
		if responses[0].Status != responses[1].Status || string(responses[0].Body) != string(responses[1].Body) {
			t.Errorf("log%s: %d and %d bytes, want %d and %d", query, responses[0].Status, len(responses[0].Body), responses[1].Status, len(responses[1].Body))
		}
	}
}

// TestUG07_StalledReadersDoNotBlockWrites checks that creates and gets succeed while 100 log readers, each on
// its own connection, have stopped reading.
func TestUG07_StalledReadersDoNotBlockWrites(t *testing.T) {
	const readers = 100
	name, path := createPod(t)
	log := backend.Log(podNamespace, name)
	log.Flood([]byte(strings.Repeat("a line that nobody reads\n", 2_000)))
	for range readers {
		stall(t, path+"/log?follow=true")
	}
	wait.Eventually(t, "all readers are connected", waitTimeout, func() error {
		if n := log.Followers(); n != readers {
			return fmt.Errorf("%d are", n)
		}
		return nil
	})
	c := weirClient(t)
	for i := range 30 {
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		one := fmt.Sprintf("beside-%s-%d", name, i)
		body := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":%q}}`, one)
		_, err := c.Write(ctx, http.MethodPost, "/api/v1/namespaces/"+podNamespace+"/configmaps", body)
		response, read := c.Send(ctx, client.Request{Path: "/api/v1/namespaces/" + podNamespace + "/configmaps/" + one})
		cancel()
		if err != nil || read != nil || response.Status != http.StatusOK {
			t.Fatalf("object %d with %d stalled readers: %v; read: %d %v", i, readers, err, response.Status, read)
		}
	}
	if n := log.Followers(); n != readers {
		t.Errorf("%d readers are left of %d", n, readers)
	}
}

// stall sends a request and leaves the response body unread until the test ends.
func stall(t testing.TB, path string) {
	t.Helper()
	connection, err := client.Stall(plane.Weir.Endpoint(0), cluster.AdminToken, path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { connection.Close() })
}
