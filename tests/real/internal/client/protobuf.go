// Decoding Kubernetes protobuf.

package client

import (
	"encoding/binary"
	"fmt"
	"io"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
)

// Protobuf and ProtobufStream are the Kubernetes protobuf media types.
const (
	Protobuf       = "application/vnd.kubernetes.protobuf"
	ProtobufStream = Protobuf + ";stream=watch"
)

// magic is the prefix of the Kubernetes protobuf envelope.
const magic = "k8s\x00"

// Frame is one event of a protobuf watch.
type Frame struct {
	Type   string
	Object []byte // the message, without its envelope
	Bytes  []byte // the whole frame, including the length prefix
}

// OpenEnvelope decodes the runtime.Unknown envelope of a protobuf body.
func OpenEnvelope(body []byte) (*runtime.Unknown, error) {
	if len(body) < len(magic) || string(body[:len(magic)]) != magic {
		return nil, fmt.Errorf("no envelope: %q", Excerpt(body))
	}
	unknown := &runtime.Unknown{}
	return unknown, unknown.Unmarshal(body[len(magic):])
}

// ParseProtobufList decodes the list and item metadata of any protobuf list.
func ParseProtobufList(body []byte) (*metav1.PartialObjectMetadataList, error) {
	unknown, err := OpenEnvelope(body)
	if err != nil {
		return nil, err
	}
	list := &metav1.PartialObjectMetadataList{}
	return list, list.Unmarshal(unknown.Raw)
}

// ReadFrame reads the next watch event, whose object must be in an envelope. It returns io.EOF after a clean
// end.
func ReadFrame(body io.Reader) (Frame, error) {
	length := make([]byte, 4)
	if _, err := io.ReadFull(body, length); err != nil {
		return Frame{}, err
	}
	event := make([]byte, binary.BigEndian.Uint32(length))
	if _, err := io.ReadFull(body, event); err != nil {
		return Frame{}, fmt.Errorf("truncated frame of %d bytes: %w", len(event), io.ErrUnexpectedEOF)
	}
	message := metav1.WatchEvent{}
	if err := message.Unmarshal(event); err != nil {
		return Frame{}, err
	}
	unknown, err := OpenEnvelope(message.Object.Raw)
	if err != nil {
		return Frame{}, err
	}
	return Frame{Type: message.Type, Object: unknown.Raw, Bytes: append(length, event...)}, nil
}

// Meta is the metadata of the frame's object.
func (f Frame) Meta() (*metav1.PartialObjectMetadata, error) {
	object := &metav1.PartialObjectMetadata{}
	return object, object.Unmarshal(f.Object)
}

// IsError returns the Status of an ERROR event, and false for any other frame.
func (f Frame) IsError() (*metav1.Status, bool) {
	if f.Type != string(watch.Error) {
		return nil, false
	}
	status := &metav1.Status{}
	return status, status.Unmarshal(f.Object) == nil
}
