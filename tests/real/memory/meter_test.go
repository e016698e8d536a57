// The memory that a container would be charged for: a process's resident pages, and its sockets' buffers.

package memory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/hosts"
	"weir.dev/tests/real/internal/wait"
)

const sampleInterval = 250 * time.Millisecond

// usage is in bytes.
type usage struct {
	resident, sockets int64
	// program is the part of resident that maps the binary and its libraries. The kernel evicts it before it kills a container.
	program int64
}

func (u usage) total() int64 { return u.resident - u.program + u.sockets }

func (u usage) String() string {
	return fmt.Sprintf("%d MiB (%d resident, less %d for the program, and %d in sockets)", u.total()>>20, u.resident>>20, u.program>>20, u.sockets>>20)
}

// socketLine has a socket's local port, its process unless that has closed it, and its received, reserved and unacknowledged
// bytes, with the kernel's overhead.
var socketLine = regexp.MustCompile(`(?m)^\S+ +\d+ +\d+ +\S+:(\d+) (?:.*pid=(\d+),)?.*skmem:\(r(\d+),.*,f(\d+),w(\d+),`)

// socketBytes returns the memory of each process's TCP sockets. A closed socket counts for the process that listens on its port.
func socketBytes() (map[int]int64, error) {
	sockets, err := hosts.Router.Shell("ss --tcp --all --numeric --memory --processes --oneline")
	matches := socketLine.FindAllStringSubmatch(sockets, -1)
	listeners := map[string]string{}
	for _, match := range matches {
		if strings.HasPrefix(match[0], "LISTEN") {
			listeners[match[1]] = match[2]
		}
	}
	byProcess := map[int]int64{}
	for _, match := range matches {
		pid, _ := strconv.Atoi(cmp.Or(match[2], listeners[match[1]])) // 0 for a socket of no process
		for _, field := range match[3:] {
			// The reserve is signed, and ss prints it as unsigned.
			bytes, _ := strconv.ParseUint(field, 10, 32)
			byProcess[pid] += int64(int32(bytes))
		}
	}
	return byProcess, err
}

// takeResidentPeak returns the peak since the last call, so that no peak falls between two samples.
func takeResidentPeak(pid int) (int64, error) {
	const resetPeak = "5"
	peak, err := cluster.PeakResidentBytes(pid)
	return peak, errors.Join(err, os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte(resetPeak), 0))
}

// meterPeaks samples the members until ctx ends, and returns the largest usage of each. It tells each member of its sockets.
func meterPeaks(ctx context.Context, members []*cluster.Member, cgroups map[string]*cgroup) ([]usage, error) {
	peaks := make([]usage, len(members))
	for ctx.Err() == nil {
		wait.Sleep(ctx, sampleInterval)
		sockets, err := socketBytes()
		if err != nil {
			return nil, err
		}
		for n, member := range members {
			pid := member.Process().PID()
			if _, ok := sockets[pid]; !ok {
				return nil, fmt.Errorf("ss shows no socket of %s, whose log ends:\n%s", member.Name, member.Process().Tail())
			}
			resident, err := takeResidentPeak(pid)
			program, programErr := cluster.ResidentFileBytes(pid)
			if err := errors.Join(err, programErr, cgroups[member.Name].reportSockets(sockets[pid])); err != nil {
				return nil, err
			}
			if now := (usage{resident, sockets[pid], program}); now.total() > peaks[n].total() {
				peaks[n] = now
			}
		}
	}
	return peaks, nil
}
