// The client of the round-trips subcommand. It does not decode objects, because it shares the cores with the servers.

package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/hosts"
)

const (
	// farPayloadKey occurs once in each object.
	farPayloadKey = "payload"
	// farPages gives client-go's pages of 500 objects.
	farPages = 4
	// timedLists keeps the lists for which weir renews its upstream connection, every 15 s, a minority.
	timedLists = 2
	// listHeadBytes hold a list's metadata.
	listHeadBytes = 1_000
)

var continueField = regexp.MustCompile(`"continue":"([^"]+)"`)

// farList is one way to read the collection, and its times.
type farList struct {
	server client.Endpoint
	// source is the start of the expected Weir-Answered-By.
	source  string
	isPaged bool
	times   latencies
}

type farClient struct {
	host     hosts.Host
	objects  int
	revision string
}

// timeHandshake measures one round trip.
func (c farClient) timeHandshake(ctx context.Context, server client.Endpoint) (time.Duration, error) {
	start := time.Now()
	connection, err := c.host.DialContext(ctx, "tcp", strings.TrimPrefix(server.URL, "https://"))
	if err != nil {
		return 0, err
	}
	return time.Since(start), connection.Close()
}

// timeList times lists on a new connection, after a first list that pays for the handshakes and TCP's slow start.
func (c farClient) timeList(ctx context.Context, list *farList) error {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(list.server.CA)
	transport := &http.Transport{
		DialContext: c.host.DialContext, TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true, DisableCompression: true,
	}
	defer transport.CloseIdleConnections()
	// An allocation during a list would hold up the link, which runs in this process.
	body := bytes.NewBuffer(make([]byte, 0, 2*c.objects*farPayloadBytes))
	if err := c.read(ctx, transport, list, body); err != nil {
		return err
	}
	for range timedLists {
		start := time.Now()
		if err := c.read(ctx, transport, list, body); err != nil {
			return err
		}
		list.times = append(list.times, time.Since(start))
		if objects := bytes.Count(body.Bytes(), []byte(`"`+farPayloadKey+`"`)); objects != c.objects {
			return fmt.Errorf("%s has sent %d objects, want %d", list.server.URL, objects, c.objects)
		}
	}
	return nil
}

// read replaces body with all pages.
func (c farClient) read(ctx context.Context, transport *http.Transport, list *farList, body *bytes.Buffer) error {
	body.Reset()
	// This read needs no proof, and unlike resourceVersion=0 it honors a limit.
	query := "resourceVersionMatch=NotOlderThan&resourceVersion=" + c.revision
	if !list.isPaged {
		return list.appendPage(ctx, transport, query, body)
	}
	for page := 1; ; page++ {
		start := body.Len()
		if err := list.appendPage(ctx, transport, fmt.Sprint(query, "&limit=", c.objects/farPages), body); err != nil {
			return err
		}
		token := continueField.FindSubmatch(body.Bytes()[start:min(start+listHeadBytes, body.Len())])
		if token == nil && page < farPages {
			return fmt.Errorf("%s has sent %d pages, want %d", list.server.URL, page, farPages)
		}
		if token == nil {
			return nil
		}
		query = "continue=" + url.QueryEscape(string(token[1]))
	}
}

func (l *farList) appendPage(ctx context.Context, transport *http.Transport, query string, body *bytes.Buffer) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, l.server.URL+farCollection+"?"+query, nil)
	if err != nil {
		return err
	}
	request.Header = http.Header{"Authorization": {"Bearer " + cluster.AdminToken}, "Accept": {jsonMediaType}}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if source := response.Header.Get(client.AnsweredByHeader); response.StatusCode != http.StatusOK || !strings.HasPrefix(source, l.source) {
		return fmt.Errorf("%s: %s from %q, want 200 from %q", request.URL, response.Status, source, l.source)
	}
	_, err = body.ReadFrom(response.Body)
	return err
}
