// Reading a response, which for a watch may go on.

package compare

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"weir.dev/tests/real/internal/client"
)

// responseTimeout is the timeout for headers, and for more of a body that is no stream. kube-apiserver's own is 60 s.
const responseTimeout = 70 * time.Second

// Response is a response before normalization.
type Response struct {
	Status int
	Header http.Header
	Body   []byte // decompressed
	// IsStream is set for a watch response. Ended is set if the server ended the response.
	IsStream, Ended bool
}

// Reader collects a response as it arrives.
type Reader struct {
	Status int
	Header http.Header

	isStream bool
	done     chan struct{} // closed when the body has ended or failed

	mu    sync.Mutex
	body  []byte
	last  time.Time // of the last data
	ended bool
	err   error
}

// Open sends the request and waits for the headers. The body is read until ctx is done.
func Open(ctx context.Context, c *client.Client, request Request) (*Reader, error) {
	ctx, cancel := context.WithCancel(ctx)
	opened := time.AfterFunc(responseTimeout, cancel)
	response, err := c.Open(ctx, client.Request{Method: request.Method, Path: request.Path, Header: request.Header})
	opened.Stop()
	if err != nil {
		cancel()
		return nil, fmt.Errorf("%s: %w", c.Endpoint.Name, err)
	}
	r := &Reader{Status: response.StatusCode, Header: response.Header, done: make(chan struct{}), last: time.Now()}
	r.isStream = request.IsWatch() && r.Status == http.StatusOK
	go func() {
		defer close(r.done)
		defer cancel()
		defer response.Body.Close()
		r.collect(response.Body)
	}()
	return r, nil
}

func (r *Reader) collect(body io.Reader) {
	part := make([]byte, 16<<10)
	for {
		n, err := body.Read(part)
		r.mu.Lock()
		r.body, r.last, r.ended, r.err = append(r.body, part[:n]...), time.Now(), errors.Is(err, io.EOF), err
		r.mu.Unlock()
		if err != nil {
			return
		}
	}
}

// Await returns the whole response. For a stream that stays open, it returns what has arrived once nothing more has for
// the length of silence. A later call may return more.
func (r *Reader) Await(silence time.Duration) (Response, error) {
	if !r.isStream {
		silence = responseTimeout
	}
	expired := time.After(silence + responseTimeout)
	for r.IsOpen() && r.silentFor() < silence {
		select {
		case <-expired:
			return Response{}, errors.New("the response neither ends nor falls silent")
		case <-r.done:
		case <-time.After(silence - r.silentFor()):
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.isStream && !r.ended {
		return Response{}, errors.Join(errors.New("incomplete response"), r.err)
	}
	body, err := decompress(r.Header, bytes.Clone(r.body))
	return Response{Status: r.Status, Header: r.Header, Body: body, IsStream: r.isStream, Ended: r.ended}, err
}

// IsOpen reports whether more may arrive.
func (r *Reader) IsOpen() bool {
	select {
	case <-r.done:
		return false
	default:
		return true
	}
}

func (r *Reader) silentFor() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Since(r.last)
}

// decompress decodes a gzip body with any number of members. It accepts truncation, as in a cancelled
// watch.
func decompress(header http.Header, body []byte) ([]byte, error) {
	if header.Get("Content-Encoding") != "gzip" || len(body) == 0 {
		return body, nil
	}
	members, err := gzip.NewReader(bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("gzip: %w", err)
	}
	plain, err := io.ReadAll(members)
	if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, fmt.Errorf("gzip: %w", err)
	}
	return plain, nil
}
