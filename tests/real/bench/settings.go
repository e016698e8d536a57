// Settings from the environment. run.sh documents them.

package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"time"

	"weir.dev/tests/real/internal/cluster"
)

type settings struct {
	generator string // path of the weir binary that generates load
	topology  string
	parts     *regexp.Regexp
	percent   int

	controllerManager string // path of a kube-controller-manager, or "" for that of build.sh

	pods     int
	sides    *regexp.Regexp
	floor    string // path of weir-floor
	before   string // path of a further weir to compare, or ""
	profiles string // directory, or ""
	document string
}

func readSettings() (settings, error) {
	var errs []error
	number := func(name string, fallback int) int {
		text := cmp.Or(os.Getenv(name), strconv.Itoa(fallback))
		value, err := strconv.Atoi(text)
		if err != nil || value < 1 {
			errs = append(errs, fmt.Errorf("%s=%q is not a positive integer", name, text))
		}
		return value
	}
	s := settings{
		generator:         cmp.Or(os.Getenv("WEIR_BENCH_BIN"), cluster.WeirBinary()),
		topology:          cmp.Or(os.Getenv("BENCH_TOPOLOGY"), os.Getenv("VERSUS_TOPOLOGY")),
		percent:           number("BENCH_PERCENT", 100),
		controllerManager: os.Getenv("BENCH_MANAGER"),
		pods:              number("VERSUS_PODS", 5_000),
		floor:             cmp.Or(os.Getenv("WEIR_FLOOR_BIN"), filepath.Join(filepath.Dir(cluster.WeirBinary()), "weir-floor")),
		before:            os.Getenv("VERSUS_BEFORE"),
		profiles:          os.Getenv("VERSUS_PROFILES"),
	}
	if s.topology != "" && s.topology != "processes" {
		errs = append(errs, fmt.Errorf(`the topology is %q, want "" or "processes"`, s.topology))
	}
	if _, err := os.Stat(s.before); err != nil && s.before != "" {
		errs = append(errs, fmt.Errorf("VERSUS_BEFORE: %w", err))
	}
	parts := cmp.Or(os.Getenv("BENCH_PARTS"), os.Getenv("VERSUS_ROWS"))
	sides := os.Getenv("VERSUS_SIDES")
	if parts == "" && sides == "" && os.Getenv("VERSUS_PODS") == "" && s.percent == 100 {
		s.document = os.Getenv("VERSUS_DOCUMENT")
	}
	var err error
	if s.parts, err = regexp.Compile(parts); err != nil {
		errs = append(errs, fmt.Errorf("BENCH_PARTS or VERSUS_ROWS: %w", err))
	}
	if s.sides, err = regexp.Compile(sides); err != nil {
		errs = append(errs, fmt.Errorf("VERSUS_SIDES: %w", err))
	}
	return s, errors.Join(errs...)
}

// scale applies BENCH_PERCENT to a count or a duration.
func scale[T int | time.Duration](s settings, full T) T { return max(1, full*T(s.percent)/100) }
