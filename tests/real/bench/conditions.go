// The conditions of a run, which head each table.

package main

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"time"

	"weir.dev/tests/real/internal/cluster"
)

const unknown = "(unknown)"

type conditions struct {
	Time     string `json:"time"`
	Hardware string `json:"hardware"`
	// Load is the machine's load average for the minute before the run.
	Load string `json:"load"`
	// Weir is the version under test, followed by BENCH_BUILD.
	Weir string `json:"weir"`
	// Binary is the start of the binary's SHA-256, since all builds between two releases print the same version.
	Binary string `json:"binary,omitempty"`
}

func currentConditions() conditions {
	find := func(file, pattern string) string {
		text, _ := os.ReadFile(file)
		if match := regexp.MustCompile(pattern).FindSubmatch(text); match != nil {
			return string(match[1])
		}
		return unknown
	}
	c := conditions{
		Time: time.Now().UTC().Format("2006-01-02 15:04 UTC"),
		Hardware: fmt.Sprintf("%d cores of %s, Linux %s",
			runtime.NumCPU(), find("/proc/cpuinfo", `model name\s*: (.+)`), find("/proc/sys/kernel/osrelease", `^(\d+\.\d+)`)),
		Load: find("/proc/loadavg", `^(\S+)`),
		Weir: weirVersion(),
	}
	if build := os.Getenv("BENCH_BUILD"); build != "" {
		c.Weir += ", " + build
	}
	if binary, err := os.ReadFile(cluster.WeirBinary()); err == nil {
		c.Binary = fmt.Sprintf("%.8x", sha256.Sum256(binary))
	}
	return c
}

// weirVersion reports no error, because a binary that cannot run fails the benchmark with a better message.
func weirVersion() string {
	output, err := exec.Command(cluster.WeirBinary(), "--version").Output()
	if err != nil {
		return unknown
	}
	return strings.TrimPrefix(strings.TrimSpace(string(output)), "weir ")
}

func (c conditions) String() string {
	return fmt.Sprintf("%s; %s, load %s; weir %s", c.Time, c.Hardware, c.Load, c.Weir)
}
