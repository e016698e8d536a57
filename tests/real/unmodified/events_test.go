// A client's event log.

package unmodified

import (
	"fmt"
	"maps"
	"slices"
	"sync"
)

// typ is the type of an event that a client reports.
type typ string

// A list is reported as listing, then listed for each object, then synced; dropped is an object that a relist
// found missing. Watch events are applied or deleted. expired is a 410, and failed is any other error, which
// the client must handle itself.
const (
	listing typ = "listing"
	listed  typ = "listed"
	synced  typ = "synced"
	dropped typ = "dropped"
	applied typ = "applied"
	deleted typ = "deleted"
	expired typ = "expired"
	failed  typ = "failed"
)

// clientEvent is one event that a client reported.
type clientEvent struct {
	Kind   string `json:"kind"` // plural resource name
	Type   typ    `json:"what"`
	Key    string `json:"key"`
	RV     uint64 `json:"rv,string"`
	Reason string `json:"why"`

	phase int
}

func (s clientEvent) String() string {
	return fmt.Sprintf("%s %s %s at %d %s", s.Kind, s.Type, s.Key, s.RV, s.Reason)
}

// eventLog is a client's event log.
type eventLog struct {
	mu      sync.Mutex
	phase   int
	entries []clientEvent
}

func (t *eventLog) add(s clientEvent) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s.phase = t.phase
	t.entries = append(t.entries, s)
}

// nextPhase begins the next phase.
func (t *eventLog) nextPhase() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.phase++
}

// forResource returns the events for one resource.
func (t *eventLog) forResource(k resource) []clientEvent {
	t.mu.Lock()
	defer t.mu.Unlock()
	var all []clientEvent
	for _, s := range t.entries {
		if s.Kind == k.plural {
			all = append(all, s)
		}
	}
	return all
}

// newest returns the highest revision reported for a resource.
func (t *eventLog) newest(k resource) uint64 {
	newest := uint64(0)
	for _, s := range t.forResource(k) {
		newest = max(newest, s.RV)
	}
	return newest
}

// replay replays the log and returns the resulting state.
func (t *eventLog) replay() state {
	sum := state{}
	for _, k := range resources {
		cached := map[string]uint64{}
		for _, s := range t.forResource(k) {
			switch s.Type {
			case listing:
				clear(cached)
			case listed, applied:
				cached[s.Key] = s.RV
			case deleted, dropped:
				delete(cached, s.Key)
			case synced, expired, failed:
			}
		}
		sum[k.plural] = cached
	}
	return sum
}

// difference returns an error that describes the first difference between two states, or nil.
func difference(got, want state) error {
	for _, k := range resources {
		if maps.Equal(got[k.plural], want[k.plural]) {
			continue
		}
		keys := slices.Concat(slices.Collect(maps.Keys(got[k.plural])), slices.Collect(maps.Keys(want[k.plural])))
		slices.Sort(keys)
		for _, key := range keys {
			if g, w := got[k.plural][key], want[k.plural][key]; g != w {
				return fmt.Errorf("%s %s is at %d, want %d (0 is none); %d objects, want %d", k.plural, key, g, w, len(got[k.plural]), len(want[k.plural]))
			}
		}
	}
	return nil
}

// summary formats the number of events by phase and type.
func (t *eventLog) summary() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	counts := make([]map[typ]int, t.phase+1)
	for _, s := range t.entries {
		if counts[s.phase] == nil {
			counts[s.phase] = map[typ]int{}
		}
		counts[s.phase][s.Type]++
	}
	return fmt.Sprint(counts)
}
