package main

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"time"
)

// settings are what a run can be told by its environment.
type settings struct {
	cell      time.Duration  // BENCH_SECONDS: how long each way of asking is measured in each cell
	objects   int            // BENCH_OBJECTS: the size of the large collection
	lists     int            // BENCH_LISTS: lists a second; of pages a quarter
	watches   int            // BENCH_WATCHES: named WatchLists of the kubelet scenario
	rate      int            // BENCH_RATE: how many of them are begun a second
	names     int            // BENCH_NAMES: how many objects of each kind they are about; each is an access review every 5 s
	servers   int            // BENCH_SERVERS: over how many apiservers the clients of upstream are spread; weir's feed reads one
	mountable int            // BENCH_MOUNTABLE: config maps in the cluster of the kubelet scenario
	topology  string         // BENCH_TOPOLOGY: "processes" for 4 shards and a proxy
	parts     *regexp.Regexp // BENCH_PARTS: which of "kubelets" and the cells of lists, such as "1,000, quiet"
}

// slowShare is the part of the rate at which the kubelet scenario is run a second time: what is no longer missed then was
// missed for want of processors.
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

// slow is the run of the kubelet scenario at a part of the rate, over the same time.
func (s settings) slow() settings {
	s.rate = max(1, s.rate/slowShare)
	s.watches = max(1, s.watches/slowShare)
	return s
}
