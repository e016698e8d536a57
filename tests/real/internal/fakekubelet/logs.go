// Serving container logs.

package fakekubelet

import (
	"context"
	"io"
	"net/http"
	"sync"
)

// Log is the output of one container. It can be followed by any number of readers, each at its own pace.
type Log struct {
	mu        sync.Mutex
	changed   chan struct{} // closed and replaced on every change
	text      []byte
	filler    []byte // if set, repeated forever after text
	ended     bool
	followers int
}

func newLog() *Log { return &Log{changed: make(chan struct{})} }

// Write appends to the log.
func (l *Log) Write(text string) { l.change(func() { l.text = append(l.text, text...) }) }

// End marks the container as exited, which ends followed logs.
func (l *Log) End() { l.change(func() { l.ended = true }) }

// Flood makes the log repeat filler forever.
func (l *Log) Flood(filler []byte) { l.change(func() { l.filler = filler }) }

// Followers returns the number of connected readers.
func (l *Log) Followers() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.followers
}

func (l *Log) change(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change()
	close(l.changed)
	l.changed = make(chan struct{})
}

// follow streams the log to a writer until the container exits or the client disconnects. Unless follow is
// set, it stops at the current end of the log.
func (l *Log) follow(ctx context.Context, to io.Writer, flush func(), follow bool) {
	l.change(func() { l.followers++ })
	defer l.change(func() { l.followers-- })
	at := 0
	for {
		l.mu.Lock()
		piece, filler, ended, changed := l.text[at:], l.filler, l.ended, l.changed
		l.mu.Unlock()
		at += len(piece)
		if len(piece) == 0 {
			piece = filler
		}
		if len(piece) > 0 {
			if _, err := to.Write(piece); err != nil {
				return
			}
			flush()
			continue
		}
		if ended || !follow {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

func (k *Kubelet) containerLogs(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/plain")
	w.Header().Set("Transfer-Encoding", "chunked")
	w.WriteHeader(http.StatusOK)
	flush := w.(http.Flusher).Flush
	flush()
	log := k.Log(r.PathValue("namespace"), r.PathValue("pod"))
	log.follow(r.Context(), w, flush, r.URL.Query().Get("follow") == "true")
}
