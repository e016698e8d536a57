// The annotations of the group's Lease, and the JSON Patch that changes them.

package sharding

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

const (
	tableAnnotation = "weir.dev/slots"
	heartbeatPrefix = "heartbeat.weir.dev/"
	tableVersion    = 1
	// placeholder holds all slots of a new Lease until the members of a deleted one have stopped.
	placeholder = "placeholder"
)

type entry struct {
	Slots   Slots `json:"slots"`
	Leaving bool  `json:"leaving,omitempty"`
}

// members are the entries of a table by name.
type members map[string]entry

func (m members) free() Slots {
	free := allSlots
	for _, e := range m {
		free = free.minus(e.Slots)
	}
	return free
}

// count leaves the placeholder out.
func (m members) count() int {
	if _, found := m[placeholder]; found {
		return len(m) - 1
	}
	return len(m)
}

type table struct {
	Version    int     `json:"version"`
	Generation uint64  `json:"generation"`
	Members    members `json:"members"`
}

func encodeTable(generation uint64, m members) string {
	text, _ := json.Marshal(table{tableVersion, generation, m}) // no value of these types fails
	return string(text)
}

// lease is the group's Lease as it was read.
type lease struct {
	table
	uid         types.UID
	annotations map[string]string
}

func newAnnotations() map[string]string {
	return map[string]string{
		tableAnnotation:               encodeTable(1, members{placeholder: {Slots: allSlots, Leaving: true}}),
		heartbeatPrefix + placeholder: "0",
	}
}

func parseLease(meta metav1.ObjectMeta) (*lease, error) {
	text, found := meta.Annotations[tableAnnotation]
	if !found {
		return nil, errors.New("it has no annotation " + tableAnnotation +
			", so it serves something else, such as leader election; give the group another name")
	}
	// Another version may have another shape, so the version is read alone.
	var header struct{ Version int }
	if json.Unmarshal([]byte(text), &header) == nil && header.Version != tableVersion {
		return nil, fmt.Errorf("its table has version %d and this library knows version %d; upgrade the library", header.Version, tableVersion)
	}
	l := &lease{uid: meta.UID, annotations: meta.Annotations}
	err := json.Unmarshal([]byte(text), &l.table)
	listed := 0
	for _, e := range l.Members {
		listed += e.Slots.Len()
	}
	if err == nil && l.Members == nil {
		err = errors.New("it lacks the field members")
	} else if err == nil && listed+l.Members.free().Len() != slotCount {
		err = errors.New("two members list one slot")
	}
	if err != nil {
		return nil, fmt.Errorf("its table is malformed (%w); stop the group and delete the Lease", err)
	}
	return l, nil
}

type operation map[string]any

var pointerEscapes = strings.NewReplacer("~", "~0", "/", "~1")

func annotationPath(key string) string { return "/metadata/annotations/" + pointerEscapes.Replace(key) }

// patch returns the write for a decision. It applies only to this Lease with this table.
func (l *lease) patch(name string, heartbeat beat, d decision) []byte {
	own := annotationPath(heartbeatPrefix + name)
	operations := []operation{
		{"op": "test", "path": "/metadata/uid", "value": l.uid},
		{"op": "test", "path": annotationPath(tableAnnotation), "value": l.annotations[tableAnnotation]},
		{"op": "add", "path": own, "value": heartbeat.String()},
	}
	for _, evicted := range d.evicted {
		path := annotationPath(heartbeatPrefix + evicted)
		if value, found := l.annotations[heartbeatPrefix+evicted]; found {
			operations = append(operations, operation{"op": "test", "path": path, "value": value}, operation{"op": "remove", "path": path})
		} else {
			operations = append(operations, operation{"op": "test", "path": path, "value": nil})
		}
	}
	if d.members != nil {
		next := encodeTable(l.Generation+1, d.members)
		operations = append(operations, operation{"op": "replace", "path": annotationPath(tableAnnotation), "value": next})
	}
	if d.removes(name) {
		operations = append(operations, operation{"op": "remove", "path": own})
	}
	text, _ := json.Marshal(operations) // strings only
	return text
}
