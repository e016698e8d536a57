// Comparing responses.

package rights

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"

	"sigs.k8s.io/yaml"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/compare"
)

// comparedHeaders are the response headers that can affect a client.
var comparedHeaders = []string{
	"Content-Type", "Content-Encoding", "Cache-Control", "Warning", "Retry-After", "Www-Authenticate", "X-Content-Type-Options", "Location", "Allow",
}

// compareResponses returns an error if weir's response differs from upstream's.
func compareResponses(got, want client.Response) error {
	if got.Status != want.Status {
		return fmt.Errorf("status %d, upstream %d\n got: %s\nwant: %s", got.Status, want.Status, client.Excerpt(got.Body), client.Excerpt(want.Body))
	}
	for _, name := range comparedHeaders {
		if g, w := got.Header.Values(name), want.Header.Values(name); fmt.Sprint(g) != fmt.Sprint(w) {
			return fmt.Errorf("header %s is %q, upstream %q", name, g, w)
		}
	}
	if client.FromMirror(got.Header) && got.Header.Get("Content-Type") == "application/yaml" {
		return compareYAML(got.Body, want.Body)
	}
	if mayHaveGainedBookmarks(got, want) {
		got.Body = bytes.Replace(got.Body, []byte("?allowWatchBookmarks=true&amp;"), []byte("?"), 1)
	}
	if g, w := maskVolatileFields(got), maskVolatileFields(want); !bytes.Equal(g, w) {
		return fmt.Errorf("body differs\n got: %s\nwant: %s", client.Excerpt(g), client.Excerpt(w))
	}
	return nil
}

// compareYAML compares the values of two documents. weir lays out its own errors differently from upstream.
func compareYAML(got, want []byte) error {
	g, gotErr := yaml.YAMLToJSON(got)
	w, wantErr := yaml.YAMLToJSON(want)
	if err := errors.Join(gotErr, wantErr); err != nil {
		return err
	}
	if !bytes.Equal(g, w) {
		return fmt.Errorf("values differ\n got: %s\nwant: %s", g, w)
	}
	return nil
}

// quotedWatch matches the URL of a watch in an error, which escapes it for HTML.
var quotedWatch = regexp.MustCompile(`/watch/|(?:\?|&amp;)watch=1`)

// mayHaveGainedBookmarks reports whether the responses are an authorizer's error for a watch without bookmarks. The error
// quotes the URL, and weir asks for bookmarks on a watch that it passes without a decision, to move it to its mirror later.
func mayHaveGainedBookmarks(got, want client.Response) bool {
	return got.Status == http.StatusInternalServerError && got.Header.Get(client.AnsweredByHeader) == "passed; no permit" &&
		quotedWatch.Match(want.Body) && !bytes.Contains(want.Body, []byte("allowWatchBookmarks"))
}

var (
	// listRevision matches the resourceVersion of a list or bookmark. An object's metadata starts with its
	// name.
	listRevision = regexp.MustCompile(`("metadata":\s*\{\s*(?:"continue":\s*"[^"]*",\s*)?"resourceVersion":\s*")\d+`)
	revision     = regexp.MustCompile(`"resourceVersion":"\d+"`)
	longNumber   = regexp.MustCompile(`\d{3,}`)
	ownAddress   = regexp.MustCompile(`"serverAddress":"[^"]*"`)
	token        = regexp.MustCompile(`eyJ[\w-]+`)
)

const initialEventsEnd = `"k8s.io/initial-events-end":"true"`

// maskVolatileFields masks the parts of a body that change without writes: list revisions, continue tokens, events after
// the initial ones, and the apiserver's address. Error bodies are left unchanged.
func maskVolatileFields(response client.Response) []byte {
	kind := response.Header.Get("Content-Type")
	switch {
	case response.Status != http.StatusOK:
		return response.Body
	case bytes.Contains(response.Body, []byte("meta.k8s.io")) && bytes.Contains(response.Body, []byte("columnDefinitions")):
		return nil // Tables contain ages
	case strings.Contains(kind, "stream=watch"):
		return withoutBookmarks(response.Body)
	case strings.Contains(kind, "protobuf"), strings.Contains(kind, "yaml"):
		return compare.MaskList(kind, response.Body)
	case !strings.HasPrefix(kind, "application/json"):
		return token.ReplaceAll(longNumber.ReplaceAll(response.Body, []byte("#")), []byte("#"))
	}
	var lines [][]byte
	for line := range bytes.Lines(response.Body) {
		isBookmark := bytes.HasPrefix(line, []byte(`{"type":"BOOKMARK"`))
		if isBookmark {
			line = revision.ReplaceAll(line, []byte(`"resourceVersion":"#"`))
		}
		lines = append(lines, line)
		if isBookmark && bytes.Contains(line, []byte(initialEventsEnd)) {
			break
		}
	}
	body := listRevision.ReplaceAll(bytes.Join(lines, nil), []byte("${1}#"))
	body = ownAddress.ReplaceAll(body, []byte(`"serverAddress":"#"`))
	return token.ReplaceAll(body, []byte("#"))
}

// withoutBookmarks removes the bookmarks from a protobuf watch, because their timing varies.
func withoutBookmarks(body []byte) (kept []byte) {
	for {
		frame, err := client.ReadFrame(bytes.NewReader(body))
		if err != nil {
			return append(kept, body...)
		}
		if frame.Type != "BOOKMARK" {
			kept = append(kept, frame.Bytes...)
		}
		body = body[len(frame.Bytes):]
	}
}
