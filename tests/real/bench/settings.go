// Benchmark settings.

package main

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"time"
)

// settings are read from the environment.
type settings struct {
	cell      time.Duration  // BENCH_SECONDS: measurement time per variant and cell
	objects   int            // BENCH_OBJECTS: the size of the large collection
	lists     int            // BENCH_LISTS: lists per second; a quarter of that for pages
	watches   int            // BENCH_WATCHES: WatchLists in the kubelet scenario
	rate      int            // BENCH_RATE: WatchLists opened per second
	names     int            // BENCH_NAMES: distinct objects watched per kind; each costs an access review every 5 s
	servers   int            // BENCH_SERVERS: apiservers for the direct clients; weir's feed reads one
	mountable int            // BENCH_MOUNTABLE: config maps in the cluster of the kubelet scenario
	topology  string         // BENCH_TOPOLOGY: "processes" for 4 shards and a proxy
	parts     *regexp.Regexp // BENCH_PARTS: selects "kubelets" or list cells, such as "1,000, quiet"
}

// slowShare divides the rate for the second run of the kubelet scenario. A bound that holds only then was
// missed for lack of CPU.
const slowShare = 5

func readSettings() (settings, error) {
	numbers := map[string]int{
		"BENCH_SECONDS": 8, "BENCH_OBJECTS": 100_000, "BENCH_LISTS": 40, "BENCH_WATCHES": 10_000, "BENCH_RATE": 1_000,
		"BENCH_SERVERS": 1, "BENCH_MOUNTABLE": 2_000, "BENCH_NAMES": 1_000,
	}
	for name := range numbers {
		text := os.Getenv(name)
		if text == "" {
			continue
		}
		number, err := strconv.Atoi(text)
		if err != nil || number < 1 {
			return settings{}, fmt.Errorf("%s=%q is no positive number", name, text)
		}
		numbers[name] = number
	}
	parts, err := regexp.Compile(os.Getenv("BENCH_PARTS"))
	if err != nil {
		return settings{}, fmt.Errorf("BENCH_PARTS: %w", err)
	}
	return settings{
		parts:     parts,
		mountable: numbers["BENCH_MOUNTABLE"],
		topology:  os.Getenv("BENCH_TOPOLOGY"),
		cell:      time.Duration(numbers["BENCH_SECONDS"]) * time.Second,
		objects:   numbers["BENCH_OBJECTS"],
		lists:     numbers["BENCH_LISTS"],
		watches:   numbers["BENCH_WATCHES"],
		rate:      numbers["BENCH_RATE"],
		names:     numbers["BENCH_NAMES"],
		servers:   numbers["BENCH_SERVERS"],
	}, nil
}

// slow returns the settings for the kubelet scenario at the reduced rate and the same duration.
func (s settings) slow() settings {
	s.rate = max(1, s.rate/slowShare)
	s.watches = max(1, s.watches/slowShare)
	return s
}
