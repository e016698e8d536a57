// Runs the cases that the Rust library must pass too.

package sharding

import (
	"cmp"
	"encoding/json"
	"maps"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

type vectorRead struct {
	At      float64
	UID     types.UID
	Members members
	Frozen  map[string]*string
}

type vectors struct {
	Slots []struct {
		UID  types.UID
		Slot uint8
	}
	Sets []struct {
		Text, Selector string
		Count          int
	}
	BadTables []struct{ Table, Error string }
	Wakes     []struct {
		Name, Last, Current string
		Suspect             Slots
		Hashes              []uint64
	}
	Beats     []string
	Decisions []struct {
		Name  string
		State struct {
			Former                     string
			Joined, Leaving, Departing bool
			Owned, Draining, Busy      Slots
			Renewed                    float64
		}
		Reads []vectorRead
		Want  struct {
			Action   action
			Draining Slots
			Members  members
			Evicted  []string
			Patch    any
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func readVectors(t *testing.T) (v vectors) {
	text, err := os.ReadFile("../../vectors.json")
	must(t, err)
	must(t, json.Unmarshal(text, &v))
	if min(len(v.Slots), len(v.Sets), len(v.BadTables), len(v.Wakes), len(v.Beats), len(v.Decisions)) == 0 {
		t.Fatal("a section of the vectors is empty")
	}
	return v
}

func TestVectorsOfSlotsAndTables(t *testing.T) {
	v := readVectors(t)
	for _, c := range v.Slots {
		if got := SlotOf(c.UID); got != c.Slot {
			t.Errorf("the slot of %q is %d, want %d", c.UID, got, c.Slot)
		}
	}
	for _, c := range v.Sets {
		var s Slots
		must(t, s.UnmarshalText([]byte(c.Text)))
		if s.String() != c.Text || s.Len() != c.Count || s.selector("f") != c.Selector {
			t.Errorf("got %q, %d, %q; want %+v", s, s.Len(), s.selector("f"), c)
		}
	}
	for _, c := range v.BadTables {
		_, err := parseLease(metav1.ObjectMeta{Annotations: map[string]string{tableAnnotation: c.Table}})
		if err == nil || !strings.Contains(err.Error(), c.Error) {
			t.Errorf("%s: got %v, want %q", c.Table, err, c.Error)
		}
	}
}

func TestVectorsOfWakes(t *testing.T) {
	v := readVectors(t)
	for _, text := range v.Beats {
		if got := parseBeat(text).String(); got != text {
			t.Errorf("%q has become %q", text, got)
		}
	}
	for _, c := range v.Wakes {
		if got := wakeBetween(c.Last, c.Current); got.suspect != c.Suspect || !slices.Equal(slices.Sorted(maps.Keys(got.hashes)), c.Hashes) {
			t.Errorf("%s: got %v and %v", c.Name, got.suspect, got.hashes)
		}
	}
}

func (r vectorRead) lease(t *testing.T, index int) *lease {
	if r.Members == nil {
		return nil
	}
	annotations := map[string]string{tableAnnotation: encodeTable(7, r.Members)}
	for name := range r.Members {
		if value, isFrozen := r.Frozen[name]; !isFrozen {
			annotations[heartbeatPrefix+name] = strconv.Itoa(100 + index)
		} else if value != nil {
			annotations[heartbeatPrefix+name] = *value
		}
	}
	l, err := parseLease(metav1.ObjectMeta{UID: cmp.Or(r.UID, "lease"), Annotations: annotations})
	must(t, err)
	return l
}

func TestVectorsOfDecisions(t *testing.T) {
	seconds := func(n float64) time.Duration { return time.Duration(n * float64(time.Second)) }
	for _, c := range readVectors(t).Decisions {
		s := &state{times: scaledTimes(1), membership: membership{
			name: "b", former: c.State.Former, joined: c.State.Joined, joinedUID: "lease", renewedAt: seconds(c.State.Renewed),
			leaving: c.State.Leaving, departing: c.State.Departing, owned: c.State.Owned, draining: c.State.Draining, busy: c.State.Busy,
		}}
		var l *lease
		var now time.Duration
		for index, read := range c.Reads {
			now = seconds(read.At)
			if l = read.lease(t, index); l != nil {
				s.seen.observe(l, now)
			}
		}
		d := decide(s, l, now)
		if d.action != c.Want.Action || d.draining.union(s.draining) != c.Want.Draining ||
			!reflect.DeepEqual(d.members, c.Want.Members) || !slices.Equal(d.evicted, c.Want.Evicted) {
			t.Errorf("%s:\n got %+v\nwant %+v", c.Name, d, c.Want)
		}
		if c.Want.Patch != nil {
			var patch any
			must(t, json.Unmarshal(l.patch("b", beat{count: 42}, d), &patch))
			if !reflect.DeepEqual(patch, c.Want.Patch) {
				t.Errorf("%s:\n got %v\nwant %v", c.Name, patch, c.Want.Patch)
			}
		}
	}
}
