// Reading JSON watches.

package client

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"
)

// Event is one line of a JSON watch.
type Event struct {
	Type   string          `json:"type"`
	Object json.RawMessage `json:"object"`
	Line   []byte          `json:"-"` // the raw line, without the newline
	At     time.Time       `json:"-"` // when it was read
}

// ErrNoEvent means that no event arrived before the timeout. The stream is still open.
var ErrNoEvent = errors.New("timed out waiting for an event")

// Stream is an open watch. A goroutine buffers its events until the stream ends or Close is called.
type Stream struct {
	Header http.Header

	events chan Event
	err    error // why events was closed; valid only afterwards
	cancel context.CancelFunc
}

// StatusError is the error for a watch request whose status is not 200.
type StatusError struct{ Answer Response }

func (r *StatusError) Error() string {
	return fmt.Sprintf("watch failed with status %d %s", r.Answer.Status, Excerpt(r.Answer.Body))
}

// defaultBufferSize is the default event buffer size. It exceeds what any test leaves unread on one stream.
const defaultBufferSize = 1 << 14

// Watch opens a watch. It returns *StatusError if the status is not 200.
func (c *Client) Watch(ctx context.Context, path string) (*Stream, error) {
	return c.WatchBuffered(ctx, path, defaultBufferSize)
}

// WatchBuffered is like Watch, but buffers at most bufferSize events and stops reading while the buffer is full.
func (c *Client) WatchBuffered(ctx context.Context, path string, bufferSize int) (*Stream, error) {
	ctx, cancel := context.WithCancel(ctx)
	response, err := c.Open(ctx, Request{Path: path})
	if err != nil {
		cancel()
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		defer cancel()
		defer response.Body.Close()
		body, _ := io.ReadAll(response.Body)
		return nil, &StatusError{Response{response.StatusCode, response.Header, body}}
	}
	s := &Stream{Header: response.Header, events: make(chan Event, bufferSize), cancel: cancel}
	go s.read(ctx, response.Body)
	return s, nil
}

// MustWatch is like Watch, but fails the test on error and closes the stream when the test ends.
func (c *Client) MustWatch(t testing.TB, path string) *Stream {
	t.Helper()
	stream, err := c.Watch(t.Context(), path)
	if err != nil {
		t.Fatalf("%s: watch %s: %v", c.Endpoint.Name, path, err)
	}
	t.Cleanup(stream.Close)
	return stream
}

func (s *Stream) read(ctx context.Context, body io.ReadCloser) {
	defer close(s.events)
	defer body.Close()
	lines := bufio.NewReaderSize(body, 64<<10)
	for {
		line, err := lines.ReadBytes('\n')
		if len(line) > 0 {
			event := Event{At: time.Now(), Line: bytes.TrimSuffix(line, []byte("\n"))}
			if err := json.Unmarshal(line, &event); err != nil {
				s.err = fmt.Errorf("malformed event %q: %w", Excerpt(line), err)
				return
			}
			select {
			case s.events <- event:
			case <-ctx.Done():
				s.err = ctx.Err()
				return
			}
		}
		if err != nil {
			s.err = err
			return
		}
	}
}

// Close cancels the watch.
func (s *Stream) Close() { s.cancel() }

// Next waits for one event. It returns io.EOF after a clean end and ErrNoEvent on timeout.
func (s *Stream) Next(timeout time.Duration) (Event, error) {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case event, open := <-s.events:
		if !open {
			return Event{}, s.err
		}
		return event, nil
	case <-timer.C:
		return Event{}, ErrNoEvent
	}
}

// Must is like Next, but fails the test on error.
func (s *Stream) Must(t testing.TB, timeout time.Duration) Event {
	t.Helper()
	event, err := s.Next(timeout)
	if err != nil {
		t.Fatalf("watch: %v", err)
	}
	return event
}

// ReadAll reads events until the server ends the stream or the timeout expires.
func (s *Stream) ReadAll(timeout time.Duration) ([]Event, error) {
	var events []Event
	deadline := time.Now().Add(timeout)
	for {
		event, err := s.Next(time.Until(deadline))
		if errors.Is(err, io.EOF) {
			return events, nil
		}
		if err != nil {
			return events, err
		}
		events = append(events, event)
	}
}

// Take reads n events, each within the timeout.
func (s *Stream) Take(t testing.TB, n int, timeout time.Duration) []Event {
	t.Helper()
	events := make([]Event, 0, n)
	for len(events) < n {
		event, err := s.Next(timeout)
		if err != nil {
			t.Fatalf("watch: %v after %d of %d events", err, len(events), n)
		}
		events = append(events, event)
	}
	return events
}
