// The details of a measurement, for a person who looks for a cause.

package kubemark

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// reportLines is the length of each list in a report.
const reportLines = 20

// Report returns indented lines with the costs of each role, the most frequent requests at the apiserver, and the nodes' waits.
func (m *Measurement) Report() string {
	var text strings.Builder
	fmt.Fprintf(&text, "    %.0f s, %.2f busy cores; CPU s and MiB:", m.Elapsed.Seconds(), m.BusyCores)
	for _, role := range slices.Sorted(maps.Keys(m.ResidentBytes)) {
		fmt.Fprintf(&text, " %s %.2f, %d;", role, m.CPU[role].Seconds(), m.ResidentBytes[role]>>20)
	}
	fmt.Fprintf(&text, " mounts that failed to sync: %d\n", m.lateMounts())

	fmt.Fprintf(&text, "    %d requests at the apiserver:\n", len(m.Upstream))
	counts := m.upstreamCounts()
	for _, kind := range mostFrequent(counts, func(count int) int { return count }) {
		fmt.Fprintf(&text, "    %8d  %s\n", counts[kind], kind)
	}

	fmt.Fprintf(&text, "    %d requests of the nodes, with the median and the 99th percentile of their waits in ms:\n", len(m.NodeRequests))
	waits := m.waits()
	for _, kind := range mostFrequent(waits, func(all []time.Duration) int { return len(all) }) {
		all := slices.Sorted(slices.Values(waits[kind]))
		median, tail := all[len(all)/2], all[len(all)*99/100]
		fmt.Fprintf(&text, "    %8d %8.1f %8.1f  %s\n", len(all), median.Seconds()*1e3, tail.Seconds()*1e3, kind)
	}
	return text.String()
}

// lateMounts counts the volumes that a kubelet could not mount at first, since it waits only 1 s for a config map or a Secret.
func (m *Measurement) lateMounts() (count int) {
	for line := range strings.Lines(m.NodeLog) {
		if strings.Contains(line, "nestedpendingoperations") && strings.Contains(line, "failed to sync") {
			count++
		}
	}
	return count
}

// upstreamCounts counts the requests at the apiserver by caller, verb, resource and code.
func (m *Measurement) upstreamCounts() map[string]int {
	counts := map[string]int{}
	for _, e := range m.Upstream {
		caller, verb := string(CallerOf(e)), e.Verb
		if CallerOf(e) == WeirItself {
			_, purpose, _ := strings.Cut(e.UserAgent, " ")
			caller = strings.TrimSpace(caller + " " + purpose)
		}
		if verb == "watch" && strings.Contains(e.URI, "sendInitialEvents=true") {
			verb = "streaming list"
		}
		path, _, _ := strings.Cut(e.URI, "?")
		resource := cmp.Or(strings.TrimSuffix(e.ObjectRef.Resource+"/"+e.ObjectRef.Subresource, "/"), path)
		counts[strings.Join([]string{caller, verb, resource, strconv.Itoa(e.ResponseStatus.Code)}, " ")]++
	}
	return counts
}

// waits groups the nodes' waits by program, verb, resource, code and source.
func (m *Measurement) waits() map[string][]time.Duration {
	waits := map[string][]time.Duration{}
	for _, r := range m.NodeRequests {
		kind := fmt.Sprintf("%s %s %s %d, %s", r.Program, r.Verb, r.Resource, r.Code, r.Source)
		waits[kind] = append(waits[kind], r.Wait)
	}
	return waits
}

func mostFrequent[T any](groups map[string]T, size func(T) int) []string {
	keys := slices.SortedFunc(maps.Keys(groups), func(a, b string) int { return cmp.Or(size(groups[b])-size(groups[a]), cmp.Compare(a, b)) })
	return keys[:min(len(keys), reportLines)]
}
