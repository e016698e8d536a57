// Package modes says how the environment and the command ask for the tests to be run. Both modes are off unless their variable
// has a value, whichever it is.
package modes

import (
	"flag"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"sync"
	"syscall"
	"time"
)

// IsPlain asks for an apiserver in weir's place, which shows whether the expectations themselves are right.
func IsPlain() bool { return os.Getenv("WEIR_PLAIN") != "" }

// IsLong asks for the long modes.
func IsLong() bool { return os.Getenv("WEIR_LONG") != "" }

// Pick returns the value for the ordinary run or the one for the long mode.
func Pick[T any](short, long T) T {
	if IsLong() {
		return long
	}
	return short
}

// IsOldest asks for the oldest supported Kubernetes release behind weir.
func IsOldest() bool { return os.Getenv("WEIR_RELEASE") == "oldest" }

// Detector makes client-go's reflectors compare their store with an Exact list and panic on a difference. client-go reads
// it while it is loaded, so it has to be there before the process starts.
const Detector = "KUBE_WATCHLIST_INCONSISTENCY_DETECTOR"

// Detecting sees to it that client-go's detector of inconsistencies is on, if need be by starting the process again.
func Detecting() {
	if os.Getenv(Detector) != "" {
		return
	}
	os.Setenv(Detector, "true")
	err := syscall.Exec("/proc/self/exe", os.Args, os.Environ())
	fmt.Fprintln(os.Stderr, "restart with", Detector, err)
	os.Exit(1)
}

// AtOnce has so many tests of a package run side by side unless the command says how many: most wait for clocks and streams, not
// for processors. It is called before the tests run.
func AtOnce(tests int) {
	if flag.Parse(); flag.Lookup("test.parallel").Value.String() == strconv.Itoa(runtime.GOMAXPROCS(0)) {
		flag.Set("test.parallel", strconv.Itoa(tests))
	}
}

// Seed is that of everything random in the tests of a package. Ordinary runs have the same one, so that what fails in them was changed
// and not met by chance; the long mode has a new one each time. WEIR_SEED chooses another, and repeats what failed. It is printed, and
// the gate repeats it in the line of the job, whether or not anything failed.
var Seed = sync.OnceValue(func() uint64 {
	seed := uint64(1)
	if IsLong() {
		seed = uint64(time.Now().UnixNano())
	}
	if text := os.Getenv("WEIR_SEED"); text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			panic(fmt.Sprintf("WEIR_SEED is no number: %v", err))
		}
	}
	fmt.Fprintf(os.Stderr, "WEIR_SEED=%d\n", seed)
	return seed
})
