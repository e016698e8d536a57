// Making a lost connection look the same to client-go every time.

package clients

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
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
