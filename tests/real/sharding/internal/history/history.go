// Package history checks the recorded reconciles and slot tables of a group of sharded controllers against the
// library's four promises, and measures how long slots go unserved. It shares no code with the libraries.
package history

import (
	"encoding/json"
	"fmt"
	"hash/fnv"
	"strconv"
	"strings"
	"time"
)

// Slots is the number of slots.
const Slots = 256

// placeholder is the member that holds all slots of a new Lease.
const placeholder = "placeholder"

// SlotOf returns the top byte of a uid's FNV-1a 64 hash.
func SlotOf(uid string) int {
	hash := fnv.New64a()
	hash.Write([]byte(uid))
	return int(hash.Sum64() >> 56)
}

// Revisions are the resourceVersions of an object and its child. Zero means missing, or not written.
type Revisions struct {
	Object uint64 `json:"object,string"`
	Child  uint64 `json:"child,string"`
}

// Reconcile is one call of a reconciler.
type Reconcile struct {
	Member string
	Name   string // never reused for another object
	UID    string // "" if the object was missing
	Start  time.Time
	// End is when the call returned or, if it did not, when it was cancelled, or its process was frozen or had exited.
	End      time.Time
	Returned bool
	Failed   bool
	Read     Revisions // from the member's caches
	Wrote    Revisions // as acknowledged
}

// Table is a slot table that a member has written.
type Table struct {
	Author   string
	Revision uint64
	// Sent and Answered are when a proxy received the patch from its author and the response from the server.
	Sent     time.Time
	Answered time.Time
	Owners   [Slots]string  // "" for a free slot
	Held     map[string]int // the number of slots of each member
}

// History is everything that a group has done.
type History struct {
	Reconciles []Reconcile          // in the order of Start
	Tables     []Table              // in the order of Revision
	Deleted    map[string]time.Time // by name, when an object's deletion was requested
}

// ParseLease reads the table and the revision of a Lease in JSON.
func ParseLease(body []byte) (Table, error) {
	var lease struct {
		Metadata struct {
			ResourceVersion uint64 `json:",string"`
			Annotations     map[string]string
		}
	}
	if err := json.Unmarshal(body, &lease); err != nil {
		return Table{}, err
	}
	var written struct {
		Members map[string]struct{ Slots string }
	}
	if err := json.Unmarshal([]byte(lease.Metadata.Annotations["weir.dev/slots"]), &written); err != nil {
		return Table{}, fmt.Errorf("the annotation weir.dev/slots: %w", err)
	}
	table := Table{Revision: lease.Metadata.ResourceVersion, Held: map[string]int{}}
	for member, entry := range written.Members {
		table.Held[member] = 0
		for run := range strings.FieldsFuncSeq(entry.Slots, func(r rune) bool { return r == ',' }) {
			if err := table.assign(member, run); err != nil {
				return Table{}, err
			}
		}
	}
	return table, nil
}

// assign gives a member a slot, or a run of slots such as "3-7".
func (t *Table) assign(member, run string) error {
	first, last, isRange := strings.Cut(run, "-")
	if !isRange {
		last = first
	}
	low, lowErr := strconv.ParseUint(first, 10, 8)
	high, highErr := strconv.ParseUint(last, 10, 8)
	if lowErr != nil || highErr != nil || low > high {
		return fmt.Errorf("%s has the slots %q", member, run)
	}
	for slot := low; slot <= high; slot++ {
		if t.Owners[slot] != "" {
			return fmt.Errorf("slot %d is listed for %s and for %s", slot, t.Owners[slot], member)
		}
		t.Owners[slot] = member
		t.Held[member]++
	}
	return nil
}

// tenure is the time in which a member may reconcile a slot.
type tenure struct {
	member string
	from   time.Time
	until  time.Time // zero while it lasts
	// released is when the member's own release was applied. It is zero after an eviction.
	released time.Time
}

// tenures lists the owners of a slot in order. An owner must have stopped before it sends a release, however late that is
// applied. The members of a deleted Lease may continue until the new Lease's placeholder is evicted.
func (h History) tenures(slot int) []tenure {
	var all []tenure
	current := ""
	for i := range h.Tables {
		table := &h.Tables[i]
		owner := table.Owners[slot]
		if owner == current || owner == placeholder {
			continue
		}
		if current != "" {
			last := &all[len(all)-1]
			last.until = table.Answered
			if table.Author == current {
				last.until, last.released = table.Sent, table.Answered
			}
		}
		if current = owner; owner != "" {
			all = append(all, tenure{member: owner, from: table.Answered})
		}
	}
	return all
}

// bySlot groups the reconciles that found their object.
func (h History) bySlot() (slots [Slots][]Reconcile) {
	for _, r := range h.Reconciles {
		if r.UID != "" {
			slots[SlotOf(r.UID)] = append(slots[SlotOf(r.UID)], r)
		}
	}
	return slots
}
