// Recording client-go's traffic.

package client

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync"
	"time"
)

// Tap transparently records a client-go client's requests and raw responses.
type Tap struct {
	mu        sync.Mutex
	exchanges []*Exchange
}

// Exchange is one request and the part of its response that the client has read.
type Exchange struct {
	Path   string
	Query  url.Values
	Status int // 0 if there was no response
	Header http.Header

	start time.Time

	mu   sync.Mutex
	body bytes.Buffer
	err  error // what ended the request or its body
}

// String describes the exchange and its end, for a failure message.
func (e *Exchange) String() string {
	const tail = 160
	e.mu.Lock()
	defer e.mu.Unlock()
	body := e.body.Bytes()
	return fmt.Sprintf("%s %s?%s: status %d, %d bytes, error %v, last bytes %q",
		e.start.UTC().Format("15:04:05.000"), e.Path, e.Query.Encode(), e.Status, len(body), e.err, body[max(0, len(body)-tail):])
}

// Wrap is a rest.Config.WrapTransport function that installs the tap.
func (t *Tap) Wrap(next http.RoundTripper) http.RoundTripper { return tapTransport{t, next} }

// Record adds an exchange of a client in another process, without its body.
func (t *Tap) Record(target *url.URL, status int, header http.Header) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.exchanges = append(t.exchanges, &Exchange{Path: target.Path, Query: target.Query(), Status: status, Header: header, start: time.Now()})
}

// Exchanges returns all exchanges so far, in response order.
func (t *Tap) Exchanges() []*Exchange {
	t.mu.Lock()
	defer t.mu.Unlock()
	return append([]*Exchange(nil), t.exchanges...)
}

// Body returns the response bytes read so far.
func (e *Exchange) Body() []byte {
	e.mu.Lock()
	defer e.mu.Unlock()
	return bytes.Clone(e.body.Bytes())
}

// IsWatch reports whether the request is a watch.
func (e *Exchange) IsWatch() bool { return e.Query.Get("watch") != "" }

// Events decodes the complete watch events read so far.
func (e *Exchange) Events() ([]Event, error) {
	body := e.Body()
	var events []Event
	for {
		line, rest, complete := bytes.Cut(body, []byte("\n"))
		if !complete {
			return events, nil
		}
		event := Event{Line: line}
		if err := json.Unmarshal(line, &event); err != nil {
			return events, err
		}
		events, body = append(events, event), rest
	}
}

type tapTransport struct {
	tap  *Tap
	next http.RoundTripper
}

func (t tapTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	exchange := &Exchange{Path: request.URL.Path, Query: request.URL.Query(), start: time.Now()}
	response, err := t.next.RoundTrip(request)
	exchange.err = err
	if err == nil {
		exchange.Status, exchange.Header = response.StatusCode, response.Header
		response.Body = tapBody{response.Body, exchange}
	}
	t.tap.mu.Lock()
	defer t.tap.mu.Unlock()
	t.tap.exchanges = append(t.tap.exchanges, exchange)
	return response, err
}

type tapBody struct {
	io.ReadCloser
	exchange *Exchange
}

func (t tapBody) Read(p []byte) (int, error) {
	n, err := t.ReadCloser.Read(p)
	t.exchange.mu.Lock()
	defer t.exchange.mu.Unlock()
	t.exchange.body.Write(p[:n])
	t.exchange.err = cmp.Or(t.exchange.err, err)
	return n, err
}
