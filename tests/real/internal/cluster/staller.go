// Stalling selected watches.

package cluster

import (
	"context"
	"io"
	"net/http"
	"net/http/httputil"
	"sync"
)

// WatchStaller is a reverse proxy in front of an instance that can stall selected watches. Lists then run ahead of
// watches on the same connection, which a TCP relay cannot arrange.
type WatchStaller struct {
	instance *Instance
	matches  func(path string) bool
	server   io.Closer

	mu     sync.Mutex
	resume chan struct{} // closed to resume the watches; nil while they are not stalled
	bytes  int           // total bytes stalled
}

// NewWatchStaller intercepts the watches whose path matches, and cuts the relay's connections so that clients
// reconnect through it.
func (i *Instance) NewWatchStaller(matches func(path string) bool) (*WatchStaller, error) {
	s := &WatchStaller{instance: i, matches: matches}
	var err error
	s.server, err = i.Intercept(func(apiserver *httputil.ReverseProxy) http.Handler {
		apiserver.ModifyResponse = s.wrap
		return apiserver
	})
	if err != nil {
		return nil, err
	}
	i.Relay.Cut()
	return s, nil
}

// Stall stalls or resumes the selected watches.
func (s *WatchStaller) Stall(stalled bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case stalled && s.resume == nil:
		s.resume = make(chan struct{})
	case !stalled && s.resume != nil:
		close(s.resume)
		s.resume = nil
	}
}

// StalledBytes returns the number of bytes stalled so far.
func (s *WatchStaller) StalledBytes() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.bytes
}

// Close resumes the watches and routes the relay directly to the instance again.
func (s *WatchStaller) Close() {
	s.Stall(false)
	s.instance.Relay.SetTarget(s.instance.address)
	s.instance.Relay.Cut()
	s.server.Close()
}

func (s *WatchStaller) wrap(response *http.Response) error {
	request := response.Request
	if request.URL.Query().Has("watch") && s.matches(request.URL.Path) {
		response.Body = stallingBody{response.Body, request.Context(), s}
	}
	return nil
}

// await blocks while the watches are stalled, or until ctx is done. It counts n bytes if it blocks.
func (s *WatchStaller) await(ctx context.Context, n int) {
	s.mu.Lock()
	resume := s.resume
	if resume != nil {
		s.bytes += n
	}
	s.mu.Unlock()
	if resume == nil {
		return
	}
	select {
	case <-resume:
	case <-ctx.Done():
	}
}

type stallingBody struct {
	io.ReadCloser
	request context.Context
	staller *WatchStaller
}

func (b stallingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.staller.await(b.request, n)
	return n, err
}
