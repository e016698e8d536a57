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
	// ServerName is the name in the server's certificate, if that is not the URL's host.
	ServerName string
	// AccessLog is empty unless the server is a weir that writes one.
	AccessLog AccessLog
}

// Client sends requests to one endpoint as one user. Its user agent identifies them in the audit logs.
type Client struct {
	Endpoint Endpoint
	Agent    string

	token    string
	accept   string
	http     *http.Client
	repeater repeater
}

// Response is one complete response.
type Response struct {
	Status int
	Header http.Header
	Body   []byte
}

// AnsweredByHeader is the header in which weir reports the response source.
const AnsweredByHeader = "Weir-Answered-By"

// FromMirror reports whether weir served the response from a mirror, with or without a freshness proof.
func FromMirror(header http.Header) bool {
	source, _, _ := strings.Cut(header.Get(AnsweredByHeader), "; ")
	return source == "mirror"
}

// Request describes an HTTP request. Zero fields are omitted.
type Request struct {
	Method string
	Path   string // path and query, sent verbatim
	Header http.Header
	Body   []byte
}

// requestTimeout is the timeout for a non-streaming request. kube-apiserver's own is 60 s.
const requestTimeout = 70 * time.Second

// New returns a client with its own connection pool. An empty token makes it anonymous.
func New(endpoint Endpoint, token, agent string) *Client {
	return newClient(endpoint, token, agent, &tls.Config{})
}

// NewHTTP1 is like New, but the client does not offer HTTP/2.
func NewHTTP1(endpoint Endpoint, token, agent string) *Client {
	c := New(endpoint, token, agent)
	c.http.Transport.(*http.Transport).ForceAttemptHTTP2 = false
	return c
}

// NewWithCertificate returns a client that presents the certificate regardless of the CAs that the server advertises.
// The token may be empty.
func NewWithCertificate(endpoint Endpoint, certificate tls.Certificate, token, agent string) *Client {
	getCertificate := func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &certificate, nil }
	return newClient(endpoint, token, agent, &tls.Config{GetClientCertificate: getCertificate})
}

func newClient(endpoint Endpoint, token, agent string, config *tls.Config) *Client {
	config.RootCAs, config.ServerName = x509.NewCertPool(), endpoint.ServerName
	config.RootCAs.AppendCertsFromPEM(endpoint.CA)
	transport := &http.Transport{
		TLSClientConfig:     config,
		ForceAttemptHTTP2:   true,
		DisableCompression:  true,
		MaxIdleConnsPerHost: 64,
	}
	// Do not follow redirects: tests must see them.
	noRedirect := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &Client{
		Endpoint: endpoint, Agent: agent, token: token, accept: "application/json",
		http: &http.Client{Transport: transport, CheckRedirect: noRedirect},
	}
}

// WithAccept returns a copy of the client with a different Accept header.
func (c *Client) WithAccept(mediaType string) *Client {
	other := *c
	other.accept = mediaType
	return &other
}

// Close drops the client's idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Open sends a request and returns once the response headers arrive. The caller closes the body.
func (c *Client) Open(ctx context.Context, r Request) (*http.Response, error) {
	request, err := c.newRequest(ctx, r)
	if err != nil {
		return nil, err
	}
	return c.repeater.send(request, c.http.Do, isWatch(request))
}

func (c *Client) newRequest(ctx context.Context, r Request) (*http.Request, error) {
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
	return request, nil
}

// Send sends a request and reads the whole response.
func (c *Client) Send(ctx context.Context, r Request) (Response, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	request, err := c.newRequest(ctx, r)
	if err != nil {
		return Response{}, err
	}
	response, err := c.repeater.send(request, c.http.Do, false)
	if err != nil {
		return Response{}, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return Response{response.StatusCode, response.Header, body}, err
}

// Must is like Send, but fails the test on error.
func (c *Client) Must(t testing.TB, r Request) Response {
	t.Helper()
	response, err := c.Send(t.Context(), r)
	if err != nil {
		t.Fatalf("%s: %s %s: %v", c.Endpoint.Name, r.Method, r.Path, err)
	}
	return response
}

// Get sends a GET request and fails the test unless the status is 200.
func (c *Client) Get(t testing.TB, path string) Response {
	t.Helper()
	response := c.Must(t, Request{Path: path})
	if response.Status != http.StatusOK {
		t.Fatalf("%s: GET %s: %d\n%s", c.Endpoint.Name, path, response.Status, Excerpt(response.Body))
	}
	return response
}

// Write sends a JSON body (PATCH: as a merge patch) and expects success.
func (c *Client) Write(ctx context.Context, method, path string, body []byte) (Response, error) {
	contentType := "application/json"
	if method == http.MethodPatch {
		contentType = "application/merge-patch+json"
	}
	response, err := c.Send(ctx, Request{method, path, http.Header{"Content-Type": {contentType}}, body})
	if err == nil && response.Status >= 300 {
		err = fmt.Errorf("%s: %s %s: %d %s", c.Endpoint.Name, method, path, response.Status, Excerpt(response.Body))
	}
	return response, err
}

// Excerpt truncates a body for test output.
func Excerpt(body []byte) string {
	const maxBytes = 600
	if len(body) <= maxBytes {
		return string(body)
	}
	return fmt.Sprintf("%s… (%d bytes)", body[:maxBytes], len(body))
}
