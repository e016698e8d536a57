// Checks the memory of an expiring map. The tests of tombstones check its lives.

package shardmanager

import (
	"runtime"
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

func TestEventsOfOneNameDoNotFillTheMemory(t *testing.T) {
	clock := clocktesting.NewFakeClock(time.Now())
	buried := newTombstones(clock)
	before := liveBytes()
	for range 500_000 {
		clock.Step(time.Millisecond)
		buried.add(key("ours"), "uid")
	}
	if grown := liveBytes() - before; grown > 5<<20 {
		t.Errorf("one tombstone holds %d bytes", grown)
	}
	expectEqual(t, "uid", string(buried.uid(key("ours"))), "uid")
}
