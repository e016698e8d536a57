// The client of every watch. It does not decode objects, because it shares the cores with the servers.

package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"

	"google.golang.org/protobuf/encoding/protowire"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/client"
)

// watchResponse is an open watch. The caller closes its body.
type watchResponse struct {
	*http.Response
	eventReader
}

// openWatch is like open. count gets the bytes of the body as they arrive, unless it is nil.
func openWatch(ctx context.Context, c *client.Client, path string, header http.Header, count func(bytes int)) (watchResponse, error) {
	response, err := open(ctx, c, path, header)
	if err != nil {
		return watchResponse{}, err
	}
	body, err := decoded(response, count)
	if err != nil {
		response.Body.Close()
		return watchResponse{}, err
	}
	return watchResponse{response, newEventReader(body, header.Get("Accept"))}, nil
}

// hold discards events until the watch ends, and closes it.
func (w watchResponse) hold() {
	defer w.Body.Close()
	for w.events.Scan() {
	}
}

type eventReader struct {
	events *bufio.Scanner
	isJSON bool
}

func newEventReader(body io.Reader, accept string) eventReader {
	r := eventReader{bufio.NewScanner(body), accept != client.Protobuf}
	if !r.isJSON {
		r.events.Split(func(data []byte, _ bool) (int, []byte, error) {
			if len(data) < 4 || len(data)-4 < int(binary.BigEndian.Uint32(data)) {
				return 0, nil, nil
			}
			end := 4 + int(binary.BigEndian.Uint32(data))
			return end, data[:end], nil
		})
	}
	return r
}

// next returns the type of an event, and its line or frame, which is valid until the next call.
func (r eventReader) next() (kind string, event []byte, err error) {
	if !r.events.Scan() {
		return "", nil, cmp.Or(r.events.Err(), io.EOF)
	}
	event = r.events.Bytes()
	if r.isJSON {
		name, _, _ := bytes.Cut(bytes.TrimPrefix(event, []byte(`{"type":"`)), []byte(`"`))
		return string(name), event, nil
	}
	kind, _ = protowire.ConsumeString(bytes.TrimPrefix(event[4:], []byte{0x0a}))
	return kind, event, nil
}

// readInitial reads a streaming list up to its end bookmark. It returns the number of events and the sum of their checksums.
func (r eventReader) readInitial() (count int, sum uint32, err error) {
	for ; ; count++ {
		switch kind, event, err := r.next(); {
		case err != nil:
			return count, 0, err
		case kind == "ADDED":
			sum += crc32.ChecksumIEEE(event)
		case bytes.Contains(event, []byte(metav1.InitialEventsAnnotationKey)):
			return count, sum, nil
		default:
			return count, 0, fmt.Errorf("%s among the initial events", kind)
		}
	}
}
