// CPU time and resident memory from /proc.

package cluster

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"time"
)

// tick is the unit of CPU time in /proc (USER_HZ), independent of the kernel's timer frequency.
const tick = 10 * time.Millisecond

// Indexes of utime (field 14) and stime (field 15) in /proc/PID/stat, counted from after the command name,
// which may contain spaces.
const (
	afterName  = 2
	userTime   = 14 - afterName - 1
	systemTime = 15 - afterName - 1
)

// CPUTime returns a process's user and system CPU time, summed over all threads.
func CPUTime(pid int) (time.Duration, error) {
	raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	return parseCPUTime(raw)
}

func parseCPUTime(stat []byte) (time.Duration, error) {
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) <= systemTime {
		return 0, fmt.Errorf("malformed stat %q", stat)
	}
	var used time.Duration
	for _, field := range fields[userTime : systemTime+1] {
		ticks, err := strconv.ParseInt(string(field), 10, 64)
		if err != nil {
			return 0, err
		}
		used += time.Duration(ticks) * tick
	}
	return used, nil
}

// ResidentBytes returns a process's resident set size in bytes.
func ResidentBytes(pid int) (int64, error) {
	raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	_, after, found := bytes.Cut(raw, []byte("VmRSS:"))
	fields := bytes.Fields(after)
	if !found || len(fields) == 0 {
		return 0, fmt.Errorf("no resident memory in %q", raw)
	}
	kib, err := strconv.ParseInt(string(fields[0]), 10, 64)
	return kib << 10, err
}
