// A client's event log.

package clients

import (
	"fmt"
	"maps"
	"slices"
	"sync"
)

// what is the type of an event that a client reports.
type what string

// A list is reported as listing, then listed for each object, then synced; dropped is an object that a relist
// found missing. Watch events are applied or deleted. expired is a 410, and failed is any other error, which
// the client must handle itself.
const (
	listing what = "listing"
	listed  what = "listed"
	synced  what = "synced"
	dropped what = "dropped"
	applied what = "applied"
	deleted what = "deleted"
	expired what = "expired"
	failed  what = "failed"
)

// shown is one event that a client reported.
type shown struct {
	Kind string `json:"kind"` // plural resource name
	What what   `json:"what"`
	Key  string `json:"key"`
	RV   uint64 `json:"rv,string"`
	Why  string `json:"why"`

	chapter int
}

func (s shown) String() string {
	return fmt.Sprintf("%s %s %s at %d %s", s.Kind, s.What, s.Key, s.RV, s.Why)
}

// tale is a client's event log.
type tale struct {
	mu      sync.Mutex
	chapter int
	shown   []shown
}

func (t *tale) tell(s shown) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s.chapter = t.chapter
	t.shown = append(t.shown, s)
}

// turn begins the next chapter.
func (t *tale) turn() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.chapter++
}

// of returns the events for one resource.
func (t *tale) of(k kind) []shown {
	t.mu.Lock()
	defer t.mu.Unlock()
	var all []shown
	for _, s := range t.shown {
		if s.Kind == k.plural {
			all = append(all, s)
		}
	}
	return all
}

// newest returns the highest revision reported for a resource.
func (t *tale) newest(k kind) uint64 {
	newest := uint64(0)
	for _, s := range t.of(k) {
		newest = max(newest, s.RV)
	}
	return newest
}

// sum replays the log and returns the resulting state.
func (t *tale) sum() state {
	sum := state{}
	for _, k := range kinds {
		held := map[string]uint64{}
		for _, s := range t.of(k) {
			switch s.What {
			case listing:
				clear(held)
			case listed, applied:
				held[s.Key] = s.RV
			case deleted, dropped:
				delete(held, s.Key)
			case synced, expired, failed:
			}
		}
		sum[k.plural] = held
	}
	return sum
}

// difference returns an error that describes the first difference between two states, or nil.
func difference(got, want state) error {
	for _, k := range kinds {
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

// count formats the number of events by chapter and type.
func (t *tale) count() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	counts := make([]map[what]int, t.chapter+1)
	for _, s := range t.shown {
		if counts[s.chapter] == nil {
			counts[s.chapter] = map[what]int{}
		}
		counts[s.chapter][s.What]++
	}
	return fmt.Sprint(counts)
}
