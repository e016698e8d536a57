// Package modes reads the test run's settings from the environment and flags. Any non-empty value enables
// WEIR_PLAIN or WEIR_LONG.
package modes

import (
	"flag"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"
)

// IsPlain reports whether an apiserver is substituted for weir, to validate the tests' expectations.
func IsPlain() bool { return os.Getenv("WEIR_PLAIN") != "" }

// IsLong reports whether long mode is enabled.
func IsLong() bool { return os.Getenv("WEIR_LONG") != "" }

// SkipUnlessLong leaves a test to the long mode. tests/skips.txt must list it.
func SkipUnlessLong(t testing.TB) {
	t.Helper()
	if !IsLong() {
		t.Skip("`make test-long` runs it")
	}
}

// Pick returns the value for the ordinary run or the one for the long mode.
func Pick[T any](short, long T) T {
	if IsLong() {
		return long
	}
	return short
}

// Count is like Pick, unless the environment variable has a number.
func Count(t testing.TB, variable string, short, long int) int {
	t.Helper()
	text := os.Getenv(variable)
	if text == "" {
		return Pick(short, long)
	}
	count, err := strconv.Atoi(text)
	if err != nil {
		t.Fatalf("%s: %v", variable, err)
	}
	return count
}

// HasLocalReplicas reports whether a fleet's proxy keeps local replicas. WEIR_LOCAL_REPLICAS selects all or none. By
// default every second proxy does, so that one run covers both paths.
func HasLocalReplicas(proxy int) bool {
	switch mode := os.Getenv("WEIR_LOCAL_REPLICAS"); mode {
	case "":
		return proxy%2 == 1
	case "all", "none":
		return mode == "all"
	default:
		panic(fmt.Sprintf(`WEIR_LOCAL_REPLICAS is %q, want "", "all" or "none"`, mode))
	}
}

// IsOldest reports whether weir runs against the oldest supported Kubernetes release.
func IsOldest() bool { return os.Getenv("WEIR_RELEASE") == "oldest" }

// IsNewest reports whether weir runs against the newest Kubernetes release, which install-newest.sh builds.
func IsNewest() bool { return os.Getenv("WEIR_RELEASE") == "newest" }

// InconsistencyDetectorEnv makes client-go's reflectors compare their store with an Exact list and panic on a difference. client-go reads
// it while it is loaded, so it has to be there before the process starts.
const InconsistencyDetectorEnv = "KUBE_WATCHLIST_INCONSISTENCY_DETECTOR"

// EnableInconsistencyDetector enables client-go's watch-list inconsistency detector, re-executing the process if necessary.
func EnableInconsistencyDetector() {
	if os.Getenv(InconsistencyDetectorEnv) != "" {
		return
	}
	os.Setenv(InconsistencyDetectorEnv, "true")
	err := syscall.Exec("/proc/self/exe", os.Args, os.Environ())
	fmt.Fprintln(os.Stderr, "cannot re-execute with", InconsistencyDetectorEnv, err)
	os.Exit(1)
}

// SetParallelism sets -test.parallel unless the command line overrides it, because most tests wait on timers and
// streams rather than the CPU. Call it before the tests run.
func SetParallelism(tests int) {
	if flag.Parse(); flag.Lookup("test.parallel").Value.String() == strconv.Itoa(runtime.GOMAXPROCS(0)) {
		flag.Set("test.parallel", strconv.Itoa(tests))
	}
}

// Seed returns the random seed for a package's tests. It is fixed in ordinary runs, so that a failure points
// to a change rather than chance, and new for each run in long mode. Set WEIR_SEED to reproduce a failure.
// The seed is always printed, and the gate repeats it in the job's summary line.
var Seed = sync.OnceValue(func() uint64 {
	seed := uint64(1)
	if IsLong() {
		seed = uint64(time.Now().UnixNano())
	}
	if text := os.Getenv("WEIR_SEED"); text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			panic(fmt.Sprintf("WEIR_SEED is not a number: %v", err))
		}
	}
	fmt.Fprintf(os.Stderr, "WEIR_SEED=%d\n", seed)
	return seed
})
