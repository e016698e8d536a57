// Package client is a raw HTTP client for an apiserver or weir. The suite compares bytes, headers and frames,
// all of which client-go hides. Tests of real client behaviour use client-go as well.
package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"
)

// Endpoint is a server's URL and CA certificate.
type Endpoint struct {
	Name string
	URL  string
	CA   []byte
}

// Client sends requests to one endpoint as one user. Its user agent identifies them in the audit logs.
type Client struct {
	Endpoint Endpoint
	Agent    string

	token  string
	accept string
	http   *http.Client
}

// Answer is one complete response.
type Answer struct {
	Status int
	Header http.Header
	Body   []byte
}

// AnsweredBy is the header in which weir reports the response source.
const AnsweredBy = "Weir-Answered-By"

// FromMirror reports whether weir served the response from a mirror, with or without a freshness proof.
func FromMirror(header http.Header) bool {
	who, _, _ := strings.Cut(header.Get(AnsweredBy), "; ")
	return who == "mirror"
}

// Request describes an HTTP request. Zero fields are omitted.
type Request struct {
	Method string
	Path   string // path and query, sent verbatim
	Header http.Header
	Body   []byte
}

// requestLimit is the timeout for a non-streaming request. kube-apiserver's own is 60 s.
const requestLimit = 70 * time.Second

// New returns a client with its own connection pool. An empty token makes it anonymous.
func New(endpoint Endpoint, token, agent string) *Client {
	return newClient(endpoint, token, agent, &tls.Config{})
}

// NewShowing returns a client that presents the certificate regardless of the CAs that the server advertises.
// The token may be empty.
func NewShowing(endpoint Endpoint, certificate tls.Certificate, token, agent string) *Client {
	show := func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &certificate, nil }
	return newClient(endpoint, token, agent, &tls.Config{GetClientCertificate: show})
}

func newClient(endpoint Endpoint, token, agent string, config *tls.Config) *Client {
	config.RootCAs = x509.NewCertPool()
	config.RootCAs.AppendCertsFromPEM(endpoint.CA)
	transport := &http.Transport{
		TLSClientConfig:     config,
		ForceAttemptHTTP2:   true,
		DisableCompression:  true,
		MaxIdleConnsPerHost: 64,
	}
	// Do not follow redirects: tests must see them.
	stay := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &Client{endpoint, agent, token, "application/json", &http.Client{Transport: transport, CheckRedirect: stay}}
}

// Accepting returns a copy of the client with a different Accept header.
func (c *Client) Accepting(form string) *Client {
	other := *c
	other.accept = form
	return &other
}

// Close drops the client's idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Open sends a request and returns once the response headers arrive. The caller closes the body.
func (c *Client) Open(ctx context.Context, r Request) (*http.Response, error) {
	method := r.Method
	if method == "" {
		method = http.MethodGet
	}
	request, err := http.NewRequestWithContext(ctx, method, c.Endpoint.URL, bytes.NewReader(r.Body))
	if err != nil {
		return nil, err
	}
	if len(r.Body) == 0 {
		request.Body, request.ContentLength = nil, 0
	}
	if request.URL, err = url.Parse(c.Endpoint.URL + r.Path); err != nil {
		return nil, err
	}
	request.Header.Set("User-Agent", c.Agent)
	request.Header.Set("Accept", c.accept)
	if c.token != "" {
		request.Header.Set("Authorization", "Bearer "+c.token)
	}
	for name, values := range r.Header {
		request.Header[http.CanonicalHeaderKey(name)] = values
	}
	return c.http.Do(request)
}

// Send sends a request and reads the whole response.
func (c *Client) Send(ctx context.Context, r Request) (Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	response, err := c.Open(ctx, r)
	if err != nil {
		return Answer{}, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return Answer{response.StatusCode, response.Header, body}, err
}

// Must is like Send, but fails the test on error.
func (c *Client) Must(t testing.TB, r Request) Answer {
	t.Helper()
	answer, err := c.Send(t.Context(), r)
	if err != nil {
		t.Fatalf("%s: %s %s: %v", c.Endpoint.Name, r.Method, r.Path, err)
	}
	return answer
}

// Get sends a GET request and fails the test unless the status is 200.
func (c *Client) Get(t testing.TB, path string) Answer {
	t.Helper()
	answer := c.Must(t, Request{Path: path})
	if answer.Status != http.StatusOK {
		t.Fatalf("%s: GET %s: %d\n%s", c.Endpoint.Name, path, answer.Status, Excerpt(answer.Body))
	}
	return answer
}

// Write sends a JSON body (PATCH: as a merge patch) and expects success.
func (c *Client) Write(ctx context.Context, method, path string, body []byte) (Answer, error) {
	content := "application/json"
	if method == http.MethodPatch {
		content = "application/merge-patch+json"
	}
	answer, err := c.Send(ctx, Request{method, path, http.Header{"Content-Type": {content}}, body})
	if err == nil && answer.Status >= 300 {
		err = fmt.Errorf("%s: %s %s: %d %s", c.Endpoint.Name, method, path, answer.Status, Excerpt(answer.Body))
	}
	return answer, err
}

// Excerpt truncates a body for test output.
func Excerpt(body []byte) string {
	const most = 600
	if len(body) <= most {
		return string(body)
	}
	return fmt.Sprintf("%s… (%d bytes)", body[:most], len(body))
}
