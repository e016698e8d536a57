// Slots: the hash of a uid, and sets of slots with their two text forms.

package sharding

import (
	"fmt"
	"hash/fnv"
	"iter"
	"math/bits"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/types"
)

const slotCount = 256

// SlotOf returns the slot of a uid: the top byte of its 64-bit FNV-1a hash.
func SlotOf(uid types.UID) uint8 { return slotOfHash(hashOf(uid)) }

func hashOf(uid types.UID) uint64 {
	hash := fnv.New64a()
	hash.Write([]byte(uid))
	return hash.Sum64()
}

func slotOfHash(hash uint64) uint8 { return uint8(hash >> 56) }

// Slots is a set of slots. The zero value is empty, and values can be compared with ==.
type Slots struct{ words [slotCount / 64]uint64 }

var allSlots = Slots{[4]uint64{^uint64(0), ^uint64(0), ^uint64(0), ^uint64(0)}}

// Has reports whether the set contains the slot.
func (s Slots) Has(slot uint8) bool { return s.words[slot/64]&(1<<(slot%64)) != 0 }

// Len returns the number of slots in the set.
func (s Slots) Len() (n int) {
	for _, word := range s.words {
		n += bits.OnesCount64(word)
	}
	return n
}

func (s Slots) with(slot uint8) Slots {
	s.words[slot/64] |= 1 << (slot % 64)
	return s
}

func (s Slots) union(other Slots) Slots {
	for i := range s.words {
		s.words[i] |= other.words[i]
	}
	return s
}

func (s Slots) minus(other Slots) Slots {
	for i := range s.words {
		s.words[i] &^= other.words[i]
	}
	return s
}

func (s Slots) intersect(other Slots) Slots { return s.minus(s.minus(other)) }

// all yields the slots in ascending order.
func (s Slots) all() iter.Seq[uint8] {
	return func(yield func(uint8) bool) {
		for slot := range slotCount {
			if s.Has(uint8(slot)) && !yield(uint8(slot)) {
				return
			}
		}
	}
}

// lowest returns at most n slots, and none if n is negative.
func (s Slots) lowest(n int) (lowest Slots) {
	ascending := slices.Collect(s.all())
	for _, slot := range ascending[:min(max(n, 0), len(ascending))] {
		lowest = lowest.with(slot)
	}
	return lowest
}

// run is a range of adjacent slots, including both ends.
type run struct{ first, last int }

func (s Slots) runs() (runs []run) {
	for slot := range s.all() {
		if n := len(runs); n > 0 && runs[n-1].last+1 == int(slot) {
			runs[n-1].last++
		} else {
			runs = append(runs, run{int(slot), int(slot)})
		}
	}
	return runs
}

// String returns the set as the Lease has it, for example "128-200,255".
func (s Slots) String() string {
	var parts []string
	for _, r := range s.runs() {
		if r.first == r.last {
			parts = append(parts, strconv.Itoa(r.first))
		} else {
			parts = append(parts, fmt.Sprintf("%d-%d", r.first, r.last))
		}
	}
	return strings.Join(parts, ",")
}

// MarshalText writes the form of [Slots.String].
func (s Slots) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText reads the form of [Slots.String].
func (s *Slots) UnmarshalText(text []byte) error {
	*s = Slots{}
	if len(text) == 0 {
		return nil
	}
	for part := range strings.SplitSeq(string(text), ",") {
		from, to, isRange := strings.Cut(part, "-")
		if !isRange {
			to = from
		}
		first, firstErr := strconv.ParseUint(from, 10, 8)
		last, lastErr := strconv.ParseUint(to, 10, 8)
		if firstErr != nil || lastErr != nil || first > last {
			return fmt.Errorf("%q is not a slot from 0 to 255 or a range of slots", part)
		}
		for slot := first; slot <= last; slot++ {
			*s = s.with(uint8(slot))
		}
	}
	return nil
}

// selector returns a shardSelector with one term for each run.
func (s Slots) selector(field string) string {
	var terms []string
	for _, r := range s.runs() {
		// The end of slot 255 is 2^64, which has 17 digits.
		terms = append(terms, fmt.Sprintf("shardRange(%s, '0x%02x00000000000000', '0x%02x00000000000000')", field, r.first, r.last+1))
	}
	return strings.Join(terms, " || ")
}
