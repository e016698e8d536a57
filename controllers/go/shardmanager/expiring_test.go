// Checks the memory of an expiring map. The tests of tombstones check its lives.

package shardmanager

import (
	"runtime"
	"strconv"
	"testing"
	"time"

	clocktesting "k8s.io/utils/clock/testing"
)

func liveBytes() int64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

func TestMemoryFollowsTheNamesAndNotTheirEvents(t *testing.T) {
	clock := clocktesting.NewFakeClock(time.Now())
	buried := newTombstones(clock)
	before := liveBytes()
	for event := range 500_000 {
		clock.Step(10 * time.Millisecond)
		buried.add(key(strconv.Itoa(event%10_000)), "uid")
	}
	if grown := liveBytes() - before; grown > 5<<20 {
		t.Errorf("10,000 tombstones hold %d bytes", grown)
	}
	expectEqual(t, "uid", string(buried.uid(key("0"))), "uid")
}

func TestAWriteRemovesTheExpiredEntries(t *testing.T) {
	clock := clocktesting.NewFakeClock(time.Now())
	names := newExpiring[string, bool](clock)
	names.set("expires", true, time.Hour)
	names.set("stays", true, 2*time.Hour)
	clock.Step(time.Hour)
	names.set("new", true, time.Hour)
	if _, isKept := names.entries["expires"]; isKept || len(names.entries) != 2 {
		t.Errorf("the entries are %v", names.entries)
	}
}
