// Recording client-go's traffic.

package client

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"sync"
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

	mu   sync.Mutex
	body bytes.Buffer
}

// Wrap is a rest.Config.WrapTransport function that installs the tap.
func (t *Tap) Wrap(next http.RoundTripper) http.RoundTripper { return tapTransport{t, next} }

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
	exchange := &Exchange{Path: request.URL.Path, Query: request.URL.Query()}
	response, err := t.next.RoundTrip(request)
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
	return n, err
}
