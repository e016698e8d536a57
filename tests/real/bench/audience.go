// Checks that many watchers get the same events in order.

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"weir.dev/tests/real/client"
)

// watchSpec is a watch, and a text that each of its events must contain.
type watchSpec struct{ path, required string }

// audience is the watchers of one side. Each checks the order of its events. Their content is checked for all
// together, by the sum of the events' checksums.
type audience struct {
	clients []*client.Client
	running sync.WaitGroup

	count, wantCount atomic.Uint64
	checksum         atomic.Uint64
	wantChecksum     uint64
	reached          chan struct{}
	failed           chan error
}

func newAudience() *audience {
	return &audience{reached: make(chan struct{}, 1), failed: make(chan error, 1)}
}

// follow reads a stream of JSON events in the background, and closes it at its end.
func (a *audience) follow(stream io.ReadCloser, required string) {
	a.running.Go(func() {
		defer stream.Close()
		select {
		case a.failed <- a.read(stream, []byte(required)):
		default:
		}
	})
}

// read returns the reason why it stopped.
func (a *audience) read(stream io.Reader, required []byte) error {
	events := newEventReader(stream, jsonMediaType)
	var last uint64
	for {
		_, event, err := events.next()
		if err != nil {
			return fmt.Errorf("a watch ended: %w", err)
		}
		_, rest, _ := bytes.Cut(event, []byte(`"resourceVersion":"`))
		digits, _, _ := bytes.Cut(rest, []byte(`"`))
		version, err := strconv.ParseUint(string(digits), 10, 64)
		if err != nil || version <= last || !bytes.Contains(event, required) {
			return fmt.Errorf("unexpected event after resourceVersion %d: %s", last, client.Excerpt(event))
		}
		last = version
		a.checksum.Add(uint64(crc32.ChecksumIEEE(event)))
		if a.count.Add(1) >= a.wantCount.Load() {
			select {
			case a.reached <- struct{}{}:
			default:
			}
		}
	}
}

// await waits until this many watchers have received each line of events.
func (a *audience) await(ctx context.Context, events []byte, watchers int) error {
	for event := range bytes.Lines(events) {
		a.wantCount.Add(uint64(watchers))
		a.wantChecksum += uint64(watchers) * uint64(crc32.ChecksumIEEE(bytes.TrimSuffix(event, []byte("\n"))))
	}
	timeout := time.After(requestTimeout)
	for a.count.Load() < a.wantCount.Load() {
		select {
		case <-a.reached:
		case err := <-a.failed:
			return err
		case <-timeout:
			return fmt.Errorf("%d of %d events arrived", a.count.Load(), a.wantCount.Load())
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if a.checksum.Load() != a.wantChecksum {
		return errors.New("the events differ from the apiserver's")
	}
	return nil
}

// close waits for the watchers, whose streams the caller has ended, and closes their connections.
func (a *audience) close() {
	a.running.Wait()
	for _, c := range a.clients {
		c.Close()
	}
}
