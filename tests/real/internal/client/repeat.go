// Repeating a read that weir has passed through because a review, a load or a proof was slow.

package client

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"time"
)

const (
	// maxRepeatsOfRead gives a review or a load about 9 s, since weir waits 1 s in each attempt.
	maxRepeatsOfRead = 8
	// maxRepeatsOfPackage allows for one stall of the apiserver under the 96 concurrent reads of rights/.
	maxRepeatsOfPackage = 100
)

// repeats counts the repeats of one process, and so of one package.
type repeats struct {
	out io.Writer

	mu       sync.Mutex
	count    int
	auditIDs map[string]bool
}

var ofPackage = newRepeats(os.Stderr)

func newRepeats(out io.Writer) *repeats { return &repeats{out: out, auditIDs: map[string]bool{}} }

// Repeat calls read until it returns no slow passes. It prints each repeat, and fails beyond the bound of a read or
// of the package. The caller asserts who answered the last attempt.
func Repeat(read func() ([]SlowPass, error)) error { return ofPackage.repeat(read) }

// CountAsRepeat counts a slow pass of a program whose reads cannot be repeated. It fails beyond the package's bound.
func CountAsRepeat(pass SlowPass) error { return ofPackage.add([]SlowPass{pass}) }

// IsRepeated reports whether the request with this audit ID has been counted as a repeat.
func IsRepeated(auditID string) bool {
	ofPackage.mu.Lock()
	defer ofPackage.mu.Unlock()
	return ofPackage.auditIDs[auditID]
}

func (r *repeats) repeat(read func() ([]SlowPass, error)) error {
	for repeated := 0; ; repeated++ {
		passes, err := read()
		if err != nil || len(passes) == 0 {
			return err
		}
		if repeated == maxRepeatsOfRead {
			return fmt.Errorf("a read was still passed through after %d repeats: %v", repeated, passes)
		}
		if err := r.add(passes); err != nil {
			return err
		}
	}
}

// add counts one repeat. Its line starts with the total, for the gate's summary of the job.
func (r *repeats) add(passes []SlowPass) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.count == maxRepeatsOfPackage {
		return fmt.Errorf("the package has used up its %d repeats: %v", r.count, passes)
	}
	r.count++
	for _, pass := range passes {
		if pass.AuditID != "" {
			r.auditIDs[pass.AuditID] = true
		}
	}
	fmt.Fprintf(r.out, "WEIR_REPEATS=%d %v\n", r.count, passes)
	return nil
}

// WithRepeats returns a copy of the client that repeats the reads that weir passes through for one of the causes, or for
// any Cause if none is given. It repeats nothing at an endpoint without an access log.
//
// Only the end of a watch is logged. So Open closes a watch that may be a slow pass, and its body then fails if it had
// another cause. A test that expects weir to pass a watch for the same reason uses a client without repeats.
func (c *Client) WithRepeats(causes ...Cause) *Client {
	other := *c
	other.repeater = repeater{ofPackage, c.Endpoint.AccessLog, causes}
	return &other
}

// Repeating returns a transport that repeats reads as Client.WithRepeats does.
func (l AccessLog) Repeating(next http.RoundTripper, causes ...Cause) http.RoundTripper {
	return repeatingTransport{repeater{ofPackage, l, causes}, next}
}

// RepeatCommand repeats a program that prints its response headers, such as `kubectl -v=8`, and returns its last output.
func (l AccessLog) RepeatCommand(run func() string) (output string, err error) {
	err = Repeat(func() ([]SlowPass, error) {
		output = run()
		return l.SlowPassesIn(output)
	})
	return output, err
}

type repeatingTransport struct {
	repeater
	next http.RoundTripper
}

func (t repeatingTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	return t.send(request, t.next.RoundTrip, isWatch(request))
}

// repeater repeats single requests. Its zero value repeats none.
type repeater struct {
	repeats *repeats
	log     AccessLog
	causes  []Cause
}

// send sends a request until it is no slow pass. mayStayOpen says that a successful response need not end by itself.
func (r repeater) send(request *http.Request, do func(*http.Request) (*http.Response, error), mayStayOpen bool) (*http.Response, error) {
	if len(r.log) == 0 || request.Method != http.MethodGet || request.ContentLength != 0 {
		return do(request)
	}
	var response *http.Response
	err := r.repeats.repeat(func() (_ []SlowPass, err error) {
		started := time.Now()
		if response, err = do(request); err != nil {
			return nil, err
		}
		if time.Since(started) < shortestWait || !mayBeSlowPass(response, r.causes) {
			return nil, nil
		}
		endResponse(response, mayStayOpen)
		return r.log.SlowPasses([]string{response.Header.Get(AuditIDHeader)}, r.causes...)
	})
	if err != nil {
		return nil, err
	}
	return response, nil
}

// mayBeSlowPass leaves out a caller that the apiserver refuses, since no mirror would serve it either.
func mayBeSlowPass(response *http.Response, causes []Cause) bool {
	isRefused := response.StatusCode == http.StatusUnauthorized || response.StatusCode == http.StatusForbidden
	return !isRefused && response.Header.Get(AuditIDHeader) != "" && hasReasonOf(response.Header.Get(AnsweredByHeader), causes)
}

var errClosedWatch = errors.New("weir passed the watch through, and not for slowness; it was closed to read that in the access log")

// endResponse makes weir log the request. It keeps the body for the caller, unless that may stay open.
func endResponse(response *http.Response, mayStayOpen bool) {
	defer response.Body.Close()
	if mayStayOpen && response.StatusCode < http.StatusMultipleChoices {
		response.Body = io.NopCloser(failingReader{errClosedWatch})
		return
	}
	body, err := io.ReadAll(response.Body)
	if err == nil {
		err = io.EOF
	}
	response.Body = io.NopCloser(io.MultiReader(bytes.NewReader(body), failingReader{err}))
}

type failingReader struct{ err error }

func (r failingReader) Read([]byte) (int, error) { return 0, r.err }

var notWatching = regexp.MustCompile(`^(?i:0|false)$`)

func isWatch(request *http.Request) bool {
	query := request.URL.Query()
	return query.Has("watch") && !notWatching.MatchString(query.Get("watch")) || strings.Contains(request.URL.Path, "/watch/")
}
