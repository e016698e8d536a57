// The listeners subcommand, a child process of the cluster subcommand. A listener stands for a node's kube-proxy: it has a connection
// and a token of its own, and watches all Services and EndpointSlices. It decodes nothing, so a small machine can bear thousands.

package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/watch"

	"weir.dev/tests/real/internal/client"
)

const (
	listenersCommand = "listeners"
	// listenersAddress serves a listenerStatus. The cluster has a network namespace of its own.
	listenersAddress = "127.0.0.1:9101"

	listenedSlices   = allSlices + "?" + kubeProxySelector
	listenedServices = "/api/v1/services?fieldSelector=spec.clusterIP%21%3DNone"
	// fromNow starts a watch without initial events.
	fromNow = "resourceVersion=0&resourceVersionMatch=NotOlderThan&sendInitialEvents=false"
)

// listenersInput is read from standard input.
type listenersInput struct {
	Endpoint client.Endpoint
	Tokens   []string
}

// listenerStatus has the totals of all listeners.
type listenerStatus struct {
	// Opened counts the watches that have had a response, and Resumed their further requests.
	Opened, Resumed int64
	// Passed counts the responses of weir that no mirror served.
	Passed int64
	// Events and Bytes are those of EndpointSlices.
	Events, Bytes int64
	// Behind counts the listeners that have fewer such events than another has.
	Behind int
	// Error is the first failure of a watch.
	Error string
}

type listeners struct {
	opened, resumed, passed atomic.Int64
	slices                  []eventCount // by listener
	failure                 atomic.Pointer[error]
}

type eventCount struct{ events, bytes atomic.Int64 }

func runListeners(ctx context.Context, _ settings) error {
	var input listenersInput
	if err := json.NewDecoder(os.Stdin).Decode(&input); err != nil {
		return err
	}
	l := &listeners{slices: make([]eventCount, len(input.Tokens))}
	go inParallel(len(input.Tokens), 8, func(n int) error {
		c := client.New(input.Endpoint, input.Tokens[n], "listener/1").WithAccept(client.Protobuf)
		// The second watch finds the connection of the first.
		l.start(ctx, c, listenedSlices, &l.slices[n])
		l.start(ctx, c, listenedServices, new(eventCount))
		return nil
	})
	server := &http.Server{Addr: listenersAddress, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(l.status()) // the parent reports a broken response
	})}
	context.AfterFunc(ctx, func() { server.Close() })
	return server.ListenAndServe()
}

func (l *listeners) status() listenerStatus {
	s := listenerStatus{Opened: l.opened.Load(), Resumed: l.resumed.Load(), Passed: l.passed.Load()}
	counts := make([]int64, len(l.slices))
	for n := range counts {
		counts[n] = l.slices[n].events.Load()
		s.Events += counts[n]
		s.Bytes += l.slices[n].bytes.Load()
	}
	most := slices.Max(counts)
	s.Behind = len(slices.DeleteFunc(counts, func(count int64) bool { return count == most }))
	if err := l.failure.Load(); err != nil {
		s.Error = (*err).Error()
	}
	return s
}

// start returns once the watch is open or has failed.
func (l *listeners) start(ctx context.Context, c *client.Client, path string, count *eventCount) {
	body, err := l.open(ctx, c, path, fromNow)
	if err != nil {
		l.failure.CompareAndSwap(nil, &err)
		return
	}
	l.opened.Add(1)
	go func() {
		err := l.follow(ctx, c, path, body, count)
		l.failure.CompareAndSwap(nil, &err)
	}()
}

// open retries a 429, as client-go does.
func (l *listeners) open(ctx context.Context, c *client.Client, path, start string) (io.ReadCloser, error) {
	const attempts = 10
	for attempt := 1; ; attempt++ {
		response, err := c.Open(ctx, client.Request{Path: path + "&watch=true&timeoutSeconds=3600&" + start})
		if err != nil {
			return nil, err
		}
		if response.StatusCode == http.StatusOK {
			if response.Header.Get(client.AnsweredByHeader) != "" && !client.FromMirror(response.Header) {
				l.passed.Add(1)
			}
			return response.Body, nil
		}
		response.Body.Close()
		if response.StatusCode != http.StatusTooManyRequests || attempt == attempts {
			return nil, fmt.Errorf("%s: %s", path, response.Status)
		}
		if err := sleep(ctx, time.Second); err != nil {
			return nil, err
		}
	}
}

// follow counts events until the watch fails. It resumes a watch that ends, as the apiserver's do when they fall behind.
func (l *listeners) follow(ctx context.Context, c *client.Client, path string, body io.ReadCloser, count *eventCount) error {
	var last []byte
	for range maxResumes {
		var err error
		last, err = countEvents(bufio.NewReader(body), last, count)
		body.Close()
		start, errStart := resumption(last)
		if !errors.Is(err, io.EOF) || errStart != nil {
			return errors.Join(err, errStart)
		}
		l.resumed.Add(1)
		if body, err = l.open(ctx, c, path, start); err != nil {
			return err
		}
	}
	return fmt.Errorf("%s: the watch has ended %d times", path, maxResumes)
}

// countEvents reads frames into the buffer, and returns the last one. The error is io.EOF after a clean end.
func countEvents(body *bufio.Reader, frame []byte, count *eventCount) ([]byte, error) {
	const lengthBytes = 4
	for {
		length, err := body.Peek(lengthBytes)
		if err != nil {
			return frame, err
		}
		size := lengthBytes + int(binary.BigEndian.Uint32(length))
		frame = slices.Grow(frame[:0], size)[:size]
		if _, err := io.ReadFull(body, frame); err != nil {
			return nil, err
		}
		count.events.Add(1)
		count.bytes.Add(int64(size))
	}
}

// resumption returns the query of a watch that continues after the frame, which is nil before the first event.
func resumption(last []byte) (string, error) {
	if last == nil {
		return fromNow, nil
	}
	frame, err := client.ReadFrame(bytes.NewReader(last))
	if err != nil {
		return "", err
	}
	if frame.Type == string(watch.Error) {
		status, _ := frame.IsError()
		return "", errors.New(status.Message)
	}
	object, err := frame.Meta()
	return "resourceVersion=" + object.ResourceVersion, err
}
