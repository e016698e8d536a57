// Tests of the CPU clock.

package cluster

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

func TestCPUTimeAgreesWithGetrusage(t *testing.T) {
	var usage syscall.Rusage
	before, errBefore := CPUTime(os.Getpid())
	errUsage := syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	after, errAfter := CPUTime(os.Getpid())
	if errBefore != nil || errUsage != nil || errAfter != nil {
		t.Fatal(errBefore, errUsage, errAfter)
	}
	// getrusage rounds both of its times down to microseconds.
	used := time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	if used < before-2*time.Microsecond || used > after {
		t.Errorf("getrusage reports %s, between %s and %s", used, before, after)
	}
}

func TestCPUTimeOfAnExitedProcessIsAnError(t *testing.T) {
	child := exec.Command("true")
	if err := child.Run(); err != nil {
		t.Fatal(err)
	}
	if used, err := CPUTime(child.Process.Pid); err == nil {
		t.Errorf("got %s", used)
	}
}
