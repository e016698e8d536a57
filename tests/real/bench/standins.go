// The stand-ins of the phase agents. Each has a connection and a token of its own, and sends the requests of Cilium's agent. It
// decompresses the responses but keeps nothing, so a small machine can bear a thousand.

package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/cilium"
	"weir.dev/tests/real/internal/client"
)

const (
	standInAgent = "stand-in/1"
	// arrivalStride is the distance between the stand-ins that record when their events arrive.
	arrivalStride = 25
)

// standIns is a fleet. Its watches last until the context of their start is done.
type standIns struct {
	// events and wireBytes count what has arrived after the initial events, without bookmarks in the former.
	events, wireBytes atomic.Int64

	mu sync.Mutex
	// sources counts the lists and watches by resource and by the header of weir.
	sources map[string]map[string]int
	// arrivals has, by resource, the times of each recording watch's events.
	arrivals map[string][]*[]time.Time
	// objects has, by resource, the size of each list and streaming list.
	objects map[string][]int
	failure error
}

func newStandIns() *standIns {
	return &standIns{sources: map[string]map[string]int{}, arrivals: map[string][]*[]time.Time{}, objects: map[string][]int{}}
}

// start returns once a stand-in has all responses and initial events.
func (s *standIns) start(ctx context.Context, node int, server client.Endpoint, token string, requests []cilium.Request) error {
	c := client.New(server, token, standInAgent)
	context.AfterFunc(ctx, c.Close)
	var chains errgroup.Group
	for n, chain := range chainsOf(requests) {
		chains.Go(func() error { return s.sendInTurn(ctx, c, node, chain) })
		// The other requests find the connection of the first.
		if n == 0 {
			if err := chains.Wait(); err != nil {
				return err
			}
		}
	}
	return chains.Wait()
}

// chainsOf puts each watch that follows a list behind that list. Every other request is a chain of its own.
func chainsOf(requests []cilium.Request) (chains [][]cilium.Request) {
	var watches []cilium.Request
	for _, request := range requests {
		if strings.Contains(request.Path, cilium.RevisionPlaceholder) {
			watches = append(watches, request)
		} else {
			chains = append(chains, []cilium.Request{request})
		}
	}
	for _, watch := range watches {
		collection, _, _ := strings.Cut(watch.Path, "?")
		isItsList := func(chain []cilium.Request) bool {
			return strings.HasPrefix(chain[0].Path, collection+"?") && !chain[0].IsWatch()
		}
		n := slices.IndexFunc(chains, isItsList)
		chains[n] = append(chains[n], watch)
	}
	return chains
}

func (s *standIns) sendInTurn(ctx context.Context, c *client.Client, node int, chain []cilium.Request) error {
	var revision string
	for _, request := range chain {
		request.Path = strings.Replace(request.Path, cilium.RevisionPlaceholder, revision, 1)
		response, err := openAsClientGo(ctx, c, request)
		if err != nil {
			return err
		}
		if request.IsWatch() {
			return s.watch(ctx, node, request, response)
		}
		body, err := readAll(response)
		if err == nil && len(chain) > 1 {
			s.countSource(request.Resource(), response.Header)
			revision, err = s.countList(request.Resource(), body, isProtobuf(response))
		}
		if err != nil {
			return fmt.Errorf("%s: %w", request.Path, err)
		}
	}
	return nil
}

func readAll(response *http.Response) ([]byte, error) {
	defer response.Body.Close()
	reader, err := decoded(response, nil)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(reader)
}

// countList counts the objects of a list, and returns its resourceVersion.
func (s *standIns) countList(resource string, body []byte, isProtobuf bool) (string, error) {
	if isProtobuf {
		list, err := client.ParseProtobufList(body)
		if err != nil {
			return "", err
		}
		s.countObjects(resource, len(list.Items))
		return list.ResourceVersion, nil
	}
	var list struct {
		Metadata metav1.ListMeta
		Items    []struct{}
	}
	err := json.Unmarshal(body, &list)
	s.countObjects(resource, len(list.Items))
	return list.Metadata.ResourceVersion, err
}

func (s *standIns) countObjects(resource string, count int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.objects[resource] = append(s.objects[resource], count)
}

// fewestObjects returns the size of the smallest list of a resource, or 0 without any.
func (s *standIns) fewestObjects(resource string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.objects[resource]) == 0 {
		return 0
	}
	return slices.Min(s.objects[resource])
}

// watch returns after the initial events, and follows the others in the background.
func (s *standIns) watch(ctx context.Context, node int, request cilium.Request, response *http.Response) error {
	resource := request.Resource()
	s.countSource(resource, response.Header)
	isSynced := false
	events, err := scanEvents(response, func(bytes int) {
		if isSynced {
			s.wireBytes.Add(int64(bytes))
		}
	})
	if err == nil && strings.Contains(request.Path, "sendInitialEvents=true") {
		err = s.countInitialEvents(resource, events)
	}
	if err != nil {
		response.Body.Close()
		return fmt.Errorf("%s: %w", request.Path, err)
	}
	isSynced = true
	arrivals := s.arrivalsOf(node, resource)
	go func() {
		defer response.Body.Close()
		s.follow(events, arrivals)
		if ctx.Err() == nil {
			s.fail(fmt.Errorf("the watch of %s has ended: %v", resource, events.Err()))
		}
	}()
	return nil
}

func (s *standIns) follow(events *bufio.Scanner, arrivals *[]time.Time) {
	for events.Scan() {
		if isBookmark(events.Bytes()) {
			continue
		}
		if arrivals != nil {
			s.mu.Lock()
			*arrivals = append(*arrivals, time.Now())
			s.mu.Unlock()
		}
		s.events.Add(1)
	}
}

// arrivalsOf returns nil for a stand-in that records none.
func (s *standIns) arrivalsOf(node int, resource string) *[]time.Time {
	if node%arrivalStride != 0 {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	arrivals := new([]time.Time)
	s.arrivals[resource] = append(s.arrivals[resource], arrivals)
	return arrivals
}

// delays pairs the events with the starts of their writes, by resource. All stand-ins must have started before the first write.
func (s *standIns) delays(writes map[string][]time.Time) (delays latencies) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for resource, starts := range writes {
		for _, arrivals := range s.arrivals[resource] {
			for n := range min(len(*arrivals), len(starts)) {
				delays = append(delays, (*arrivals)[n].Sub(starts[n]))
			}
		}
	}
	return delays
}

func (s *standIns) countSource(resource string, header http.Header) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sources[resource] == nil {
		s.sources[resource] = map[string]int{}
	}
	source := header.Get(client.AnsweredByHeader)
	if client.FromMirror(header) {
		source = mirrorSource
	}
	s.sources[resource][source]++
}

func (s *standIns) fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failure == nil {
		s.failure = err
	}
}

// err returns the first failure.
func (s *standIns) err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failure
}

// openAsClientGo accepts gzip, and retries a 429. It takes a 403 for a response, which the real agent gets for its probe of leases too.
func openAsClientGo(ctx context.Context, c *client.Client, request cilium.Request) (*http.Response, error) {
	const attempts = 10
	isLeaseProbe := strings.HasSuffix(request.Path, "/leases")
	for attempt := 1; ; attempt++ {
		response, err := c.Open(ctx, client.Request{Path: request.Path, Header: withGzip(request.Accept)})
		if err != nil || response.StatusCode == http.StatusOK || response.StatusCode == http.StatusForbidden && isLeaseProbe {
			return response, err
		}
		response.Body.Close()
		if response.StatusCode != http.StatusTooManyRequests || attempt == attempts {
			return nil, fmt.Errorf("%s: %s", request.Path, response.Status)
		}
		if err := sleep(ctx, time.Second); err != nil {
			return nil, err
		}
	}
}

func isProtobuf(response *http.Response) bool {
	return strings.HasPrefix(response.Header.Get("Content-Type"), client.Protobuf)
}

// scanEvents splits a watch in JSON or protobuf, and counts its bytes on the wire.
func scanEvents(response *http.Response, count func(bytes int)) (*bufio.Scanner, error) {
	const maxEventBytes = 4 << 20
	body, err := decoded(response, count)
	if err != nil {
		return nil, err
	}
	events := bufio.NewScanner(body)
	events.Buffer(nil, maxEventBytes)
	if isProtobuf(response) {
		events.Split(splitFrames)
	}
	return events, nil
}

func splitFrames(data []byte, _ bool) (advance int, frame []byte, err error) {
	const lengthBytes = 4
	if len(data) < lengthBytes {
		return 0, nil, nil
	}
	size := lengthBytes + int(binary.BigEndian.Uint32(data))
	if len(data) < size {
		return 0, nil, nil
	}
	return size, data[lengthBytes:size], nil
}

// isBookmark relies on the type coming first in both encodings.
func isBookmark(event []byte) bool {
	return bytes.Contains(event[:min(len(event), len(`{"type":"BOOKMARK"`))], []byte("BOOKMARK"))
}

func (s *standIns) countInitialEvents(resource string, events *bufio.Scanner) error {
	for count := 0; events.Scan(); count++ {
		if isBookmark(events.Bytes()) && bytes.Contains(events.Bytes(), []byte(metav1.InitialEventsAnnotationKey)) {
			s.countObjects(resource, count)
			return nil
		}
	}
	return fmt.Errorf("the watch has ended within its initial events: %v", events.Err())
}
