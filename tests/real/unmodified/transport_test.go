// Making a lost connection look the same to client-go every time.

package unmodified

import (
	"compress/gzip"
	"errors"
	"io"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/iotest"
)

// maxConversions are those of one fault: a body and the next request, for each resource. More would point to the server.
const maxConversions = 4

// lossAsEOF reports a lost connection as an unexpected EOF, after which a reflector resumes its watch.
//
// Go's HTTP/2 client usually does so itself. It has other errors if a write notices the loss first, or if the connection
// was unused, and a reflector then lists again whatever the server. Statuses and protocol errors pass unchanged.
type lossAsEOF struct {
	next        http.RoundTripper
	conversions *atomic.Int64
}

func (l lossAsEOF) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := l.next.RoundTrip(request)
	if err != nil {
		return nil, l.convert(err)
	}
	response.Body = lossAsEOFBody{response.Body, l}
	return response, nil
}

type lossAsEOFBody struct {
	io.ReadCloser
	transport lossAsEOF
}

func (b lossAsEOFBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	return n, b.transport.convert(err)
}

func (l lossAsEOF) convert(err error) error {
	// The HTTP/2 client exports neither error.
	says := func(text string) bool { return err != nil && strings.Contains(err.Error(), text) }
	if errors.Is(err, syscall.EPIPE) || says("client connection force closed") || says("client conn could not be established") {
		l.conversions.Add(1)
		return io.ErrUnexpectedEOF
	}
	return err
}

func TestOnlyALostConnectionBecomesEOF(t *testing.T) {
	for cause, isLoss := range map[error]bool{
		os.NewSyscallError("write", syscall.EPIPE):                true,
		errors.New("http2: client conn could not be established"): true,
		errors.New("stream error: stream ID 3; INTERNAL_ERROR"):   false,
		errors.New("connection error: PROTOCOL_ERROR"):            false,
		gzip.ErrChecksum: false,
		io.EOF:           false,
	} {
		want, wantCount := cause, int64(0)
		if isLoss {
			want, wantCount = io.ErrUnexpectedEOF, 1
		}
		var count atomic.Int64
		body := lossAsEOFBody{io.NopCloser(iotest.ErrReader(cause)), lossAsEOF{conversions: &count}}
		if _, err := body.Read(make([]byte, 1)); err != want || count.Load() != wantCount {
			t.Errorf("%v: got %v and %d conversions, want %v and %d", cause, err, count.Load(), want, wantCount)
		}
	}
}
