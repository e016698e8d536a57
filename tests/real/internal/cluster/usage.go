// CPU time and resident memory of a process.

package cluster

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"syscall"
	"time"
	"unsafe"
)

// CPUTime returns a process's user and system CPU time, summed over all threads. It reads the process's CPU clock,
// because /proc counts in steps of 10 ms. The time of a thread that is running can lag by one scheduler tick.
func CPUTime(pid int) (time.Duration, error) {
	// Linux's clock_getcpuclockid: the complement of the pid, and three bits that select the scheduler's clock.
	clock := ^pid<<3 | 2
	var used syscall.Timespec
	if _, _, errno := syscall.Syscall(syscall.SYS_CLOCK_GETTIME, uintptr(clock), uintptr(unsafe.Pointer(&used)), 0); errno != 0 {
		return 0, fmt.Errorf("cannot read the CPU clock of process %d, which may have exited: %w", pid, errno)
	}
	return time.Duration(used.Nano()), nil
}

// ResidentBytes returns a process's resident set size in bytes.
func ResidentBytes(pid int) (int64, error) { return statusBytes(pid, "VmRSS:") }

// PeakResidentBytes returns the largest resident set size that a process has had.
func PeakResidentBytes(pid int) (int64, error) { return statusBytes(pid, "VmHWM:") }

// ResidentFileBytes returns the part of the resident set that maps files, such as the program itself.
func ResidentFileBytes(pid int) (int64, error) { return statusBytes(pid, "RssFile:") }

func statusBytes(pid int, field string) (int64, error) {
	raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	_, after, found := bytes.Cut(raw, []byte(field))
	fields := bytes.Fields(after)
	if !found || len(fields) == 0 {
		return 0, fmt.Errorf("no resident memory in %q", raw)
	}
	kib, err := strconv.ParseInt(string(fields[0]), 10, 64)
	return kib << 10, err
}
