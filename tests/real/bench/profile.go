// Flat CPU profiles of the sides of a row and of the largest cluster's proxies, from perf.

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"weir.dev/tests/real/internal/cluster"
)

const profileEntries = 30

// layers divide a profile. A symbol belongs to the first one that it matches, with the code that is inlined into it.
var layers = []struct {
	name    string
	symbols *regexp.Regexp
}{
	{"kernel", regexp.MustCompile(`^\[kernel\] |^(epoll_wait|syscall|__libc_(recv|send)|__GI___writev)$`)},
	{"TLS", regexp.MustCompile(`^<?(ring|rustls|tokio_rustls)::|^ring_core_|^_aesni_|^_*ecp_nistz`)},
	{"HTTP and Tokio", regexp.MustCompile(`^<?(h2|http|hyper|hyper_util|mio|tokio|tokio_util)::`)},
	{"deflate", regexp.MustCompile(`^<?(zlib_rs|flate2)::`)},
	{"copying and allocating", regexp.MustCompile(`^__mem(move|cpy|set)|^_rjem_|^do_rallocx$`)},
	{"weir and the rest", regexp.MustCompile(``)},
}

func prepareProfiles(dir string) error {
	if dir == "" {
		return nil
	}
	if _, err := exec.LookPath("perf"); err != nil {
		return fmt.Errorf("VERSUS_PROFILES needs perf: %w", err)
	}
	return os.MkdirAll(dir, 0o755)
}

// profile runs load under perf without the apiserver's side, and leaves the row's figures as they were.
func (r *rowRun) profile(ctx context.Context, load func() error) error {
	for _, t := range r.live() {
		measured := *t
		defer func() { *t = measured }()
		t.served = nil
		if t.name == apiserverSide {
			t.void = errors.New("not profiled")
		}
	}
	return r.bed.saveProfile(ctx, r.title, r.live(), load)
}

// profileIfAsked runs load. With VERSUS_PROFILES it saves the server's profile for all that time.
func (b *testbed) profileIfAsked(ctx context.Context, title string, s server, load func() error) error {
	if b.profiles == "" {
		return load()
	}
	t := &tally{target: &target{server: s}}
	return b.saveProfile(ctx, title, []*tally{t}, func() error {
		start := time.Now()
		err := load()
		t.served = []cpuInterval{{start: start, end: time.Now()}}
		return err
	})
}

// saveProfile runs load under perf, and saves the samples from the intervals in which the sides served.
func (b *testbed) saveProfile(ctx context.Context, title string, sides []*tally, load func() error) error {
	var pids []string
	for _, t := range sides {
		for _, pid := range t.pids {
			pids = append(pids, strconv.Itoa(pid))
		}
	}
	data := filepath.Join(b.Dir, "perf.data")
	defer os.Remove(data)
	// perf starts the shell once it has attached to all threads.
	record := exec.Command("perf", "record", "--event", "cpu-clock", "--freq", "3999", "--clockid", "CLOCK_REALTIME",
		"--no-buildid", "--no-buildid-cache", "--no-bpf-event", "--pid", strings.Join(pids, ","), "--output", data,
		"--", "sh", "-c", fmt.Sprint("echo attached; exec sleep ", rowTimeout.Seconds()))
	perf, err := cluster.StartProcess("perf-"+fileName(title), b.Dir, record)
	if err != nil {
		return err
	}
	if _, err = perf.AwaitOutput(ctx, `(?m)^attached$`); err == nil {
		err = load()
	}
	perf.Shutdown(10 * time.Second)
	if err != nil {
		return err
	}
	script, err := exec.Command("perf", "script", "--input", data, "--fields", "pid,time,ip,sym").Output()
	if err != nil {
		return fmt.Errorf("perf script: %w\n%s", err, perf.Tail())
	}
	return os.WriteFile(filepath.Join(b.profiles, fileName(title)+".txt"), []byte(topEntries(title, sides, string(script))), 0o644)
}

// topEntries formats each side's layers and most frequent symbols.
func topEntries(title string, sides []*tally, script string) string {
	var text strings.Builder
	for _, t := range sides {
		if t.void != nil {
			continue
		}
		counts := t.countSamples(script)
		symbols := slices.SortedFunc(maps.Keys(counts), func(a, b string) int { return cmp.Or(counts[b]-counts[a], cmp.Compare(a, b)) })
		fmt.Fprintf(&text, "%s, %s: %d samples\n%s\n", title, t.name, sum(counts), layerShares(counts))
		for _, symbol := range symbols[:min(len(symbols), profileEntries)] {
			fmt.Fprintf(&text, "%6.1f %%  %s\n", 100*float64(counts[symbol])/float64(sum(counts)), symbol)
		}
		fmt.Fprintln(&text)
	}
	return text.String()
}

// layerShares formats each layer's share of the samples.
func layerShares(counts map[string]int) string {
	remaining := maps.Clone(counts)
	var shares []string
	for _, layer := range layers {
		before := sum(remaining)
		maps.DeleteFunc(remaining, func(symbol string, _ int) bool { return layer.symbols.MatchString(symbol) })
		if samples := before - sum(remaining); samples > 0 {
			shares = append(shares, fmt.Sprintf("%s %.0f %%", layer.name, 100*float64(samples)/float64(sum(counts))))
		}
	}
	return strings.Join(shares, ", ")
}

// countSamples counts, by symbol, the side's samples from the intervals in which it served. A line of script has
// a process, a time, an address and a symbol.
func (t *tally) countSamples(script string) map[string]int {
	counts := map[string]int{}
	for line := range strings.Lines(script) {
		fields := strings.Fields(line)
		if len(fields) < 4 {
			continue
		}
		pid, errPID := strconv.Atoi(fields[0])
		unix, errTime := strconv.ParseFloat(strings.TrimSuffix(fields[1], ":"), 64)
		at := time.UnixMicro(int64(unix * 1e6))
		contains := func(i cpuInterval) bool { return at.After(i.start) && at.Before(i.end) }
		if errPID != nil || errTime != nil || !slices.Contains(t.pids, pid) || !slices.ContainsFunc(t.served, contains) {
			continue
		}
		symbol := strings.Join(fields[3:], " ")
		if len(fields[2]) == 16 && strings.HasPrefix(fields[2], "ffff") {
			symbol = "[kernel] " + symbol
		}
		counts[symbol]++
	}
	return counts
}

var notAlphanumeric = regexp.MustCompile(`[^a-z0-9]+`)

// fileName turns a title into a name for a file.
func fileName(title string) string {
	return notAlphanumeric.ReplaceAllString(strings.ToLower(title), "-")
}
