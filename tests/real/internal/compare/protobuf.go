// Normalizing protobuf responses.

package compare

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
)

// protobufStart is the prefix of the Kubernetes protobuf envelope. Watch frames do not start with it.
var protobufStart = []byte("k8s\x00")

// Protobuf field numbers. This package needs no other schema information.
const (
	envelopeType, envelopeRaw                 = 1, 2
	listMeta                                  = 1
	metaRevision, metaContinue, metaRemaining = 2, 3, 4
	eventType, eventObject, extensionRaw      = 1, 2, 1
	typeMetaVersion, typeMetaKind             = 1, 2
)

// field is one protobuf field. whole is its raw encoding, including the tag.
type field struct {
	number protowire.Number
	value  []byte // length-delimited fields only
	whole  []byte
}

// fields returns a message's fields in order, or nil if it is malformed.
func fields(message []byte) []field {
	var all []field
	for len(message) > 0 {
		number, kind, size := protowire.ConsumeTag(message)
		if size < 0 {
			return nil
		}
		length := protowire.ConsumeFieldValue(number, kind, message[size:])
		if length < 0 {
			return nil
		}
		f := field{number: number, whole: message[:size+length]}
		if kind == protowire.BytesType {
			f.value, _ = protowire.ConsumeBytes(message[size:])
		}
		all = append(all, f)
		message = message[size+length:]
	}
	return all
}

// first returns the value of the first field with the given number.
func first(message []byte, number protowire.Number) []byte {
	for _, f := range fields(message) {
		if f.number == number {
			return f.value
		}
	}
	return nil
}

// protobufList renders the metadata of a list or Status as masked text and keeps the other fields verbatim.
func protobufList(body []byte, pinnedRV uint64) ([]byte, uint64) {
	envelope := body[len(protobufStart):]
	kind := string(first(first(envelope, envelopeType), typeMetaKind))
	if !strings.HasSuffix(kind, "List") && kind != "Status" {
		return body, 0
	}
	var masked bytes.Buffer
	revision := uint64(0)
	for _, outer := range fields(envelope) {
		if outer.number != envelopeRaw {
			fmt.Fprintf(&masked, "%d=%q ", outer.number, outer.value)
			continue
		}
		for _, inner := range fields(outer.value) {
			if inner.number != listMeta {
				masked.Write(inner.whole)
				continue
			}
			var text string
			text, revision = protobufMeta(inner.value, pinnedRV)
			masked.WriteString(text)
		}
	}
	return masked.Bytes(), revision
}

func protobufMeta(meta []byte, pinnedRV uint64) (string, uint64) {
	revision, _ := strconv.ParseUint(string(first(meta, metaRevision)), 10, 64)
	text := ""
	for _, f := range fields(meta) {
		switch f.number {
		case metaRevision:
			if len(f.value) > 0 {
				text += "revision=" + maskRevision(string(f.value), pinnedRV) + " "
			}
		case metaContinue:
			text += "continue=" + MaskToken(string(f.value), pinnedRV) + " "
		case metaRemaining:
			text += fmt.Sprintf("remaining=%x ", f.whole)
		default:
			text += fmt.Sprintf("%d=%q ", f.number, f.value)
		}
	}
	return text, revision
}

// protobufEvent normalizes one frame. It returns false for a periodic bookmark, which is not compared.
func protobufEvent(frame []byte) (string, bool) {
	object := first(first(frame, eventObject), extensionRaw)
	switch string(first(frame, eventType)) {
	case "BOOKMARK":
		kind := first(bytes.TrimPrefix(object, protobufStart), envelopeType)
		return fmt.Sprintf("BOOKMARK %q at the end of the state", kind), bytes.Contains(object, []byte(initialEventsEnd))
	case "ERROR":
		return maskMessage(string(frame)), true
	default:
		return string(frame), true
	}
}
