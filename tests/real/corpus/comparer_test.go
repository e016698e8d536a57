// Comparing one request on both servers.

package corpus

import (
	"context"
	_ "embed"
	"encoding/base64"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/compare"
	"weir.dev/tests/real/internal/wait"
)

// defaultUserAgent is the default user agent.
const defaultUserAgent = "weir-diff"

// consistentReads bounds the lists and gets without a resourceVersion that run at once. When the machine stalls, all of
// them miss the deadline of their proofs together, and each takes a retry.
var consistentReads = make(chan struct{}, freeRetries-1)

//go:embed rulings.tsv
var rulingsTable string

// comparer sends the same requests to upstream and to weir.
type comparer struct {
	weir     *cluster.Weir
	mirrored []string // resources that weir must serve from a mirror
	rulings  []compare.Ruling

	retries retries

	mu           sync.Mutex
	clients      map[string]*client.Client
	rulingCounts map[string]int // count by ruling name
	sourceCounts map[string]int // count by response source
	servedRVs    map[string]uint64
	streams      map[string]projection // see watchProjection
	upstreamRV   uint64                // upstream's revision as of readAt
	readAt       time.Time
}

func newComparer(t *testing.T) *comparer {
	t.Helper()
	rulings, err := compare.ParseRulings(rulingsTable)
	if err != nil {
		t.Fatal(err)
	}
	p := &comparer{weir: plane.Weir, mirrored: mirroredResources, rulings: rulings, clients: map[string]*client.Client{}, rulingCounts: map[string]int{}, sourceCounts: map[string]int{}, servedRVs: map[string]uint64{}, streams: map[string]projection{}}
	t.Cleanup(func() {
		for _, c := range p.clients {
			c.Close()
		}
		t.Logf("by rulings: %v; answered by: %v; %d retried: %v", p.rulingCounts, p.sourceCounts, len(p.retries.retried), p.retries.retried)
		if err := p.retries.excess(); err != nil {
			t.Error(err)
		}
	})
	return p
}

// client returns the cached client for an endpoint and user.
func (p *comparer) client(endpoint client.Endpoint, auth string) (*client.Client, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	key := endpoint.URL + " " + auth
	if c, known := p.clients[key]; known {
		return c, nil
	}
	var c *client.Client
	kind, name, _ := strings.Cut(auth, ":")
	switch kind {
	case "admin":
		c = client.New(endpoint, cluster.AdminToken, defaultUserAgent)
	case "bob":
		c = client.New(endpoint, cluster.BobToken, defaultUserAgent)
	case "none":
		c = client.New(endpoint, "", defaultUserAgent)
	case "cert":
		certificate, err := plane.Certificate(cluster.ClientCertificate{Name: name, Groups: []string{"devs"}})
		if err != nil {
			return nil, err
		}
		c = client.NewWithCertificate(endpoint, certificate, "", defaultUserAgent)
	default:
		return nil, fmt.Errorf("unknown user %q", auth)
	}
	c = c.WithRepeats()
	p.clients[key] = c
	return c, nil
}

// compareRow compares the responses to a row. The error says how they differ.
func (p *comparer) compareRow(ctx context.Context, r row) error {
	_, err := p.comparedResponse(ctx, r)
	return err
}

// comparedResponse is like compareRow, and also returns weir's response.
func (p *comparer) comparedResponse(ctx context.Context, r row) (got compare.Response, err error) {
	err = p.retries.run(func() (err error) {
		got, err = p.compareOnce(ctx, r)
		return err
	})
	return got, err
}

func (p *comparer) compareOnce(ctx context.Context, r row) (got compare.Response, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	path, err := p.expand(ctx, r.path)
	if err != nil {
		return compare.Response{}, fmt.Errorf("%s: %w", r, err)
	}
	r.path = path
	request := compare.Request{Method: r.method, Path: r.path, Header: r.header}
	if !request.IsWatch() && request.Option("resourceVersion") == "" {
		consistentReads <- struct{}{}
		defer func() { <-consistentReads }()
	}
	floor := p.highestServed(request)
	readers, err := p.open(ctx, r, request)
	if err != nil {
		return got, fmt.Errorf("%s: %w", r, err)
	}
	timeout := wait.Timeout
	if _, isShort := request.ShortTimeout(); isShort {
		timeout = 0 // a watch that outlasts its timeoutSeconds is a difference
	}
	err = readers.awaitMatch(request.Silence(), timeout, func(want, seen compare.Response) error {
		got = seen
		return p.check(ctx, r, request, want, got, floor)
	})
	return got, err
}

// check describes how weir's response differs from upstream's. floor is the oldest revision that a list may have.
func (p *comparer) check(ctx context.Context, r row, request compare.Request, want, got compare.Response, floor uint64) error {
	exactRevision := exactRV(request)
	w, g := compare.Normalize(want, exactRevision), compare.Normalize(got, exactRevision)
	if problem := diffFromNote(r, want); problem != "" {
		return fmt.Errorf("%s\n%s", r, problem)
	}
	// No ruling excuses this.
	if client.FromMirror(got.Header) && sourceIfUnknown(request) != "" {
		return fmt.Errorf("%s\na mirror has served a request with an unknown part", r)
	}
	problems := compare.Differences(w, g)
	if len(problems) > 0 && p.isIntendedDifference(r, w, g) {
		return nil
	}
	responses := responsePair{want, got, w, g}
	if stale := p.checkStaleness(request, responses, floor); len(stale) > 0 {
		return fmt.Errorf("%s (%s)\n%w: %s", r, got.Header.Get(client.AnsweredByHeader), errStale, strings.Join(stale, "\n"))
	}
	if problem := p.checkSource(ctx, r, request, responses); problem != "" {
		problems = append(problems, problem)
	}
	if len(problems) > 0 {
		return fmt.Errorf("%s (%s)\n%s", r, got.Header.Get(client.AnsweredByHeader), strings.Join(problems, "\n"))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sourceCounts[got.Header.Get(client.AnsweredByHeader)]++
	return nil
}

// responsePair holds both responses, raw and normalized.
type responsePair struct {
	want, got                     compare.Response
	wantNormalized, gotNormalized compare.Normalized
}

// open sends the request to both servers. Watches start concurrently. Other requests go to upstream first, so
// that a consistent read from weir must be at least as new as upstream's.
func (p *comparer) open(ctx context.Context, r row, request compare.Request) (readers readerPair, err error) {
	send := func(endpoint client.Endpoint, to **compare.Reader) error {
		c, err := p.client(endpoint, r.auth)
		if err == nil {
			*to, err = openWithRetry(ctx, c, request)
		}
		return err
	}
	var group errgroup.Group
	if !request.IsWatch() {
		group.SetLimit(1)
	}
	group.Go(func() error { return send(referenceInstance(request).Direct(), &readers.want) })
	group.Go(func() error { return send(p.weir.Endpoint(0), &readers.got) })
	if err = group.Wait(); err != nil {
		return readers, err
	}
	// A selector on a resource that is never mirrored gets what it would get from weir's own upstream.
	if referenceInstance(request) != plane.A && readers.got.Header.Get(client.AnsweredByHeader) == "passed; not mirrored" {
		err = send(plane.A.Direct(), &readers.want)
		// weir's list must again be the later one.
		if err == nil && !request.IsWatch() {
			err = send(p.weir.Endpoint(0), &readers.got)
		}
	}
	return readers, err
}

// openWithRetry sends the request and retries after a 429, honouring Retry-After.
func openWithRetry(ctx context.Context, c *client.Client, request compare.Request) (*compare.Reader, error) {
	const maximum = 5
	for n := 1; ; n++ {
		reader, err := compare.Open(ctx, c, request)
		if err != nil {
			return nil, err
		}
		seconds, later := strconv.Atoi(reader.Header.Get("Retry-After"))
		if reader.Status != http.StatusTooManyRequests || later != nil || n == maximum {
			return reader, nil
		}
		wait.Sleep(ctx, time.Duration(seconds)*time.Second)
	}
}

// referenceInstance returns the reference apiserver for a request. Only the gated one supports shard selectors.
func referenceInstance(request compare.Request) *cluster.Instance {
	if strings.Contains(request.Path, "shardSelector=") {
		return plane.Gated
	}
	return plane.A
}

// discoveryPath matches discovery paths, whose address and ordering differ between apiservers.
var discoveryPath = regexp.MustCompile(`^/(?:api|apis(?:/[^/?]+){0,2})/?(?:\?|$)`)

func (p *comparer) isIntendedDifference(r row, want, got compare.Normalized) bool {
	if p.weir.Plain {
		return discoveryPath.MatchString(r.path)
	}
	for _, ruling := range p.rulings {
		if ruling.Allows(r.String(), want, got) {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.rulingCounts[ruling.Name]++
			return true
		}
	}
	return false
}

var (
	numbers = regexp.MustCompile(`\{(h|expired|rv(?:[+-]\d+)?)\}`)
	tokens  = regexp.MustCompile(`\{token:([^{}:]*):([^{}]*)\}`)
	fetched = regexp.MustCompile(`\{(continue|weir):([^{}]*)\}`)
)

// expand replaces a path's placeholders with revisions, forged continue tokens, and real tokens fetched from
// upstream or weir.
func (p *comparer) expand(ctx context.Context, path string) (string, error) {
	if !strings.Contains(path, "{") {
		return path, nil
	}
	now, err := p.currentRV(ctx)
	if err != nil {
		return "", err
	}
	path = numbers.ReplaceAllStringFunc(path, func(text string) string {
		switch name := strings.Trim(text, "{}"); name {
		case "h":
			return fmt.Sprint(preStartRV)
		case "expired":
			return fmt.Sprint(expiredRV)
		default:
			offset, _ := strconv.ParseInt(strings.TrimPrefix(name, "rv"), 10, 64)
			return fmt.Sprint(int64(now) + offset)
		}
	})
	path = tokens.ReplaceAllStringFunc(path, func(text string) string {
		parts := tokens.FindStringSubmatch(text)
		plain := fmt.Sprintf(`{"v":"meta.k8s.io/v1","rv":%s,"start":"%s\u0000"}`, parts[1], parts[2])
		return base64.RawURLEncoding.EncodeToString([]byte(plain))
	})
	for _, found := range fetched.FindAllStringSubmatch(path, -1) {
		token, err := p.token(ctx, found[1] == "weir", found[2])
		if err != nil {
			return "", err
		}
		path = strings.Replace(path, found[0], token, 1)
	}
	return path, nil
}

// currentRV returns upstream's revision. It is cached briefly, because only the apiservers themselves are writing.
func (p *comparer) currentRV(ctx context.Context) (uint64, error) {
	const goodFor = 500 * time.Millisecond
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.readAt) < goodFor {
		return p.upstreamRV, nil
	}
	newest, err := revision(ctx)
	p.upstreamRV, p.readAt = newest, time.Now()
	return newest, err
}

func (p *comparer) token(ctx context.Context, isWeirs bool, page string) (string, error) {
	endpoint := plane.A.Direct()
	if isWeirs {
		endpoint = p.weir.Endpoint(0)
	}
	c, err := p.client(endpoint, "admin")
	if err != nil {
		return "", err
	}
	response, err := c.Send(ctx, client.Request{Path: page})
	if err != nil {
		return "", err
	}
	meta, err := listMeta(response)
	if err == nil && meta.Continue == "" {
		err = fmt.Errorf("%s: no token", page)
	}
	return meta.Continue, err
}

var (
	// clusterScopedPath matches cluster-scoped collections.
	clusterScopedPath = regexp.MustCompile(`/(?:nodes|namespaces|clusterroles|depots)/?$`)
	// inNamespace matches a field selector for one namespace.
	inNamespace = regexp.MustCompile(`metadata\.namespace==?[^,=]`)
)

// isOneObject reports whether a list can match at most one object: it selects a name, and the namespace is
// fixed or the resource is cluster-scoped.
func isOneObject(request compare.Request) bool {
	path, _, _ := strings.Cut(request.Path, "?")
	fields := request.Option("fieldSelector")
	isPlaced := strings.Contains(path, "/namespaces/") || inNamespace.MatchString(fields) || clusterScopedPath.MatchString(path)
	return isPlaced && strings.Contains(fields, "metadata.name=")
}

var rvOfToken = regexp.MustCompile(`"rv":(\d+)`)

// exactRV returns the exact revision that the response must have, or 0 if the server may choose.
func exactRV(request compare.Request) uint64 {
	if token := request.Option("continue"); token != "" {
		plain, err := base64.RawURLEncoding.DecodeString(token)
		if found := rvOfToken.FindSubmatch(plain); err == nil && found != nil {
			exactRevision, _ := strconv.ParseUint(string(found[1]), 10, 64)
			return exactRevision
		}
		return 0
	}
	exactRevision, err := strconv.ParseUint(request.Option("resourceVersion"), 10, 64)
	match := request.Option("resourceVersionMatch")
	limit, noLimit := strconv.ParseInt(request.Option("limit"), 10, 64)
	hasLimit := noLimit == nil && limit > 0
	if err != nil || match != "Exact" && (match != "" || !hasLimit) {
		return 0
	}
	if match == "" && isOneObject(request) {
		return 0 // a single-object list reads the latest state
	}
	return exactRevision
}
