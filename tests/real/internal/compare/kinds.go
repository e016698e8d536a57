// Detecting the kind of a response.

package compare

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"strings"
)

// Kind is the apiVersion and kind of a response's object, list or watched objects.
type Kind struct {
	APIVersion string `json:"apiVersion"`
	Name       string `json:"kind"`
}

// KindOf returns the kind of a JSON or protobuf response, or false if it has none, as for an empty stream.
func KindOf(s Response) (Kind, bool) {
	isProtobuf := strings.Contains(s.Header.Get("Content-Type"), "protobuf")
	var kind Kind
	switch {
	case s.IsStream && isProtobuf:
		kind = firstInFrames(s.Body)
	case s.IsStream:
		kind = firstInLines(s.Body)
	case isProtobuf:
		kind = kindInProtobuf(s.Body)
	default:
		members := jsonMembers(s.Body)
		for name, to := range map[string]*string{"kind": &kind.Name, "apiVersion": &kind.APIVersion} {
			at := members[name]
			_ = json.Unmarshal(s.Body[at.from:at.to], to) // a missing or non-string value leaves the field empty
		}
	}
	return kind, kind.Name != ""
}

// firstInLines returns the kind of the first non-ERROR event of a JSON stream.
func firstInLines(body []byte) Kind {
	for line := range bytes.Lines(body) {
		var event struct {
			Type   string
			Object Kind
		}
		if json.Unmarshal(line, &event) == nil && event.Type != "ERROR" {
			return event.Object
		}
	}
	return Kind{}
}

func firstInFrames(body []byte) Kind {
	for len(body) >= 4 {
		length := int(binary.BigEndian.Uint32(body))
		if len(body) < 4+length {
			break
		}
		frame := body[4 : 4+length]
		if string(first(frame, eventType)) != "ERROR" {
			return kindInProtobuf(first(first(frame, eventObject), extensionRaw))
		}
		body = body[4+length:]
	}
	return Kind{}
}

func kindInProtobuf(object []byte) Kind {
	typeMeta := first(bytes.TrimPrefix(object, protobufStart), envelopeType)
	return Kind{string(first(typeMeta, typeMetaVersion)), string(first(typeMeta, typeMetaKind))}
}
