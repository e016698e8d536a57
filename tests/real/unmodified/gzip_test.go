// The gzip decoders of five HTTP clients, on weir's concatenated blocks.

package unmodified

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// These programs copy the response of the URL in their argument to stdout, with the library of their language's client.
const (
	pythonReader = `import sys, urllib3
response = urllib3.request("GET", sys.argv[1], headers={"Accept-Encoding": "gzip"}, preload_content=False)
for chunk in response.stream(amt=None, decode_content=True):
    sys.stdout.buffer.write(chunk)
    sys.stdout.buffer.flush()`
	nodeReader = `fetch(process.argv[1]).then(async ({ body }) => { for await (const chunk of body) process.stdout.write(chunk); })`
)

func TestClientsDecodeListsAndStreamingLists(t *testing.T) {
	if !modes.IsLong() || modes.IsPlain() {
		t.Skip("needs Node.js, and a weir")
	}
	const collection, objects = "/api/v1/namespaces/kube-public/configmaps", 60
	admin := plane.Upstream(cluster.AdminToken, "clients-suite")
	defer admin.Close()
	create := func(t *testing.T, name string) {
		body := fmt.Appendf(nil, `{"metadata":{"name":%q},"data":{"k":%q}}`, name, strings.Repeat(name, 2_000))
		if _, err := admin.Write(t.Context(), http.MethodPost, collection, body); err != nil {
			t.Fatal(err)
		}
	}
	for n := range objects {
		create(t, fmt.Sprint("object-", n))
	}
	weir, err := plane.StartMeasured(t.Context(), "gzip", []string{"configmaps"})
	if err != nil {
		t.Fatal(err)
	}
	defer weir.Kill()
	through := client.New(weir.Endpoint(0), cluster.AdminToken, "clients-suite").WithRepeats()
	defer through.Close()
	front := httptest.NewServer(relayCompressed(t, through))
	defer front.Close()
	python, err := cluster.PythonBinary()
	if err != nil {
		t.Fatal(err)
	}
	for name, command := range map[string][]string{
		"go":      nil,
		"curl":    {"curl", "--silent", "--show-error", "--no-buffer", "--compressed", "--noproxy", "*"},
		"python":  {python, "-c", pythonReader},
		"node":    {"node", "--eval", nodeReader},
		"kube-rs": {filepath.Join(filepath.Dir(cluster.WeirBinary()), "examples/read_gzip")},
	} {
		t.Run(name, func(t *testing.T) {
			plain := through.Must(t, client.Request{Path: collection})
			list, err := client.ParseList(plain.Body)
			if err != nil {
				t.Fatal(err)
			}
			exact := collection + "?resourceVersionMatch=Exact&resourceVersion=" + list.Metadata.ResourceVersion
			wait.Eventually(t, "the mirror has the list's revision", waitTimeout, func() error {
				if plain = through.Must(t, client.Request{Path: exact}); !client.FromMirror(plain.Header) {
					return fmt.Errorf("%d %v", plain.Status, plain.Header)
				}
				return nil
			})
			if got, err := io.ReadAll(decode(t, command, front.URL+exact)); err != nil || !bytes.Equal(got, plain.Body) {
				t.Errorf("the list has %d bytes, want %d: %v", len(got), len(plain.Body), err)
			}

			streaming := collection + "?watch=1&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan"
			want, err := through.Open(t.Context(), client.Request{Path: streaming})
			if err != nil {
				t.Fatal(err)
			}
			defer want.Body.Close()
			gotLines, wantLines := bufio.NewReader(decode(t, command, front.URL+streaming)), bufio.NewReader(want.Body)
			for n := range len(list.Items) + 1 {
				if n == len(list.Items) {
					create(t, "later-"+name)
				}
				if got, want := nextChange(t, gotLines), nextChange(t, wantLines); got != want {
					t.Fatalf("event %d is %.200q, want %.200q", n, got, want)
				}
			}

			// Only a watch that ends has a trailer. On a slow machine it may end too early.
			wait.Eventually(t, "a streaming list is read to its end", waitTimeout, func() error {
				got, err := io.ReadAll(decode(t, command, front.URL+streaming+"&timeoutSeconds=1"))
				if err != nil {
					t.Fatal(err)
				}
				if !bytes.Contains(got, []byte("initial-events-end")) {
					return fmt.Errorf("the initial events have no end after %d bytes", len(got))
				}
				return nil
			})
		})
	}
}

// relayCompressed spares the programs TLS and tokens. It passes on weir's bytes, which must be gzip from a mirror.
func relayCompressed(t *testing.T, weir *client.Client) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		header := http.Header{"Accept-Encoding": r.Header.Values("Accept-Encoding")}
		response, err := weir.Open(r.Context(), client.Request{Path: r.RequestURI, Header: header})
		if err != nil {
			t.Error(err)
			return
		}
		defer response.Body.Close()
		if !client.FromMirror(response.Header) || response.Header.Get("Content-Encoding") != "gzip" {
			t.Errorf("%s with %v: %v", r.RequestURI, header, response.Header)
		}
		w.Header().Set("Content-Encoding", "gzip")
		for buffer := make([]byte, 32<<10); err == nil; w.(http.Flusher).Flush() {
			var n int
			n, err = response.Body.Read(buffer)
			_, _ = w.Write(buffer[:n]) // a client that has left cancels the next read
		}
	}
}

// decode returns the output of the command for the URL, or without a command the body that Go's client decodes.
// If the command fails, so does the last read.
func decode(t *testing.T, command []string, url string) io.Reader {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), scenarioTimeout)
	t.Cleanup(cancel)
	if command == nil {
		request, _ := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		return response.Body
	}
	program := exec.CommandContext(ctx, command[0], append(command[1:], url)...)
	out, in := io.Pipe()
	program.Stdout, program.Stderr = in, os.Stderr
	var running sync.WaitGroup
	running.Go(func() { in.CloseWithError(program.Run()) })
	t.Cleanup(func() {
		out.Close()
		running.Wait() // the end of the test kills a watch
	})
	return out
}

// nextChange returns the next event that is no bookmark.
func nextChange(t *testing.T, lines *bufio.Reader) string {
	t.Helper()
	for {
		line, err := lines.ReadString('\n')
		if err != nil {
			t.Fatal(err)
		}
		if !strings.HasPrefix(line, `{"type":"BOOKMARK"`) {
			return line
		}
	}
}
