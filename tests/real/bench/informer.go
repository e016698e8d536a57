// The requests of a client-go informer, without its decoding and its store.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"weir.dev/tests/real/client"
)

const (
	// client-go asks for a timeout between minWatchTimeout and twice that.
	minWatchTimeout  = 5 * time.Minute
	meanWatchTimeout = minWatchTimeout * 3 / 2
	// maxAttempts bounds an informer's consecutive failed requests.
	maxAttempts = 30
)

func watchTimeout() time.Duration { return minWatchTimeout + rand.N(minWatchTimeout) }

// informerCounts collects the outcomes of many informers.
type informerCounts struct {
	// answers holds the responses since it was last replaced.
	answers  atomic.Pointer[samples]
	renewals atomic.Int64
	retries  atomic.Int64
}

// informer starts with a consistent WatchList in protobuf with gzip, and renews its watch from the last resourceVersion.
type informer struct {
	client *client.Client
	// path is a collection, with or without a query.
	path   string
	counts *informerCounts
	// resourceVersion is empty until the initial events have ended.
	resourceVersion string
}

// retriableError is a failure after which client-go tries again.
type retriableError struct{ error }

// start runs the informer until ctx is done. The channel is closed when it has synced or given up.
func (i *informer) start(ctx context.Context, firstTimeout time.Duration, running *sync.WaitGroup) <-chan struct{} {
	synced := make(chan struct{})
	onSync := sync.OnceFunc(func() { close(synced) })
	running.Go(func() {
		defer onSync()
		if err := i.run(ctx, firstTimeout, onSync); ctx.Err() == nil {
			i.counts.answers.Load().record(time.Now(), nil, err)
		}
	})
	return synced
}

func (i *informer) run(ctx context.Context, timeout time.Duration, onSync func()) error {
	for attempts := 1; ; attempts++ {
		err := i.watch(ctx, timeout, onSync)
		if err == nil {
			i.counts.renewals.Add(1)
			attempts = 0
			timeout = watchTimeout()
			continue
		}
		if ctx.Err() != nil || !errors.As(err, new(retriableError)) || attempts == maxAttempts {
			return err
		}
		i.counts.retries.Add(1)
		if err := sleep(ctx, time.Second+rand.N(time.Second)); err != nil {
			return err
		}
	}
}

// watch sends one request, and returns nil if the server ended it after the initial events.
func (i *informer) watch(ctx context.Context, timeout time.Duration, onSync func()) error {
	response, err := i.client.Open(ctx, client.Request{Path: i.url(timeout), Header: withGzip(client.Protobuf)})
	if err != nil {
		// An overloaded server drops connections whose handshake takes too long.
		return retriableError{err}
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		_, _ = io.Copy(io.Discard, response.Body) // closing an unread body would reset the stream
		return i.reject(response.StatusCode)
	}
	i.counts.answers.Load().record(time.Now(), response.Header, nil)
	body, err := decoded(response, nil)
	if err != nil {
		return retriableError{err}
	}
	for {
		frame, err := client.ReadFrame(body)
		switch {
		case err == io.EOF && i.resourceVersion == "":
			return retriableError{errors.New("the watch ended within its initial events")}
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		}
		if err := i.apply(frame, onSync); err != nil {
			return err
		}
	}
}

func (i *informer) url(timeout time.Duration) string {
	separator := "?"
	if strings.Contains(i.path, "?") {
		separator = "&"
	}
	from := "resourceVersion=" + i.resourceVersion
	if i.resourceVersion == "" {
		from = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan"
	}
	return fmt.Sprintf("%s%swatch=true&allowWatchBookmarks=true&timeoutSeconds=%.0f&%s", i.path, separator, timeout.Seconds(), from)
}

// apply advances the resourceVersion. Initial events are not decoded, which keeps the driver cheap.
func (i *informer) apply(frame client.Frame, onSync func()) error {
	if status, isError := frame.IsError(); isError {
		return i.reject(int(status.Code))
	}
	if i.resourceVersion == "" && frame.Type != string(watch.Bookmark) {
		return nil
	}
	object, err := frame.Meta()
	if err != nil {
		return err
	}
	if i.resourceVersion != "" || object.Annotations[metav1.InitialEventsAnnotationKey] == "true" {
		i.resourceVersion = object.ResourceVersion
		onSync()
	}
	return nil
}

// reject returns the error for a status code. After a 410 the next request is a WatchList.
func (i *informer) reject(code int) error {
	err := fmt.Errorf("status %d", code)
	switch code {
	case http.StatusGone:
		i.resourceVersion = ""
		return retriableError{err}
	// The Node authorizer learns of a new pod a moment after its kubelet.
	case http.StatusForbidden, http.StatusTooManyRequests, http.StatusGatewayTimeout:
		return retriableError{err}
	}
	return err
}
