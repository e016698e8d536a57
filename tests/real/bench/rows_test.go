// Tests of the defaults subcommand's figures, bounds and checks.

package main

import (
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// rowWith returns a row in which each side has used the given time for one response.
func rowWith(bounds []bound, costs map[string]time.Duration) *rowRun {
	r := &rowRun{cpuRow: cpuRow{title: "row", bounds: bounds}}
	for name, cpu := range costs {
		r.tallies = append(r.tallies, &tally{target: &target{server: server{name: name}}, served: cpuSpan{{cpu: cpu}}, responses: 1})
	}
	return r
}

func TestBoundsCompareEachSideWithItsBase(t *testing.T) {
	const ms = time.Millisecond
	bounds := []bound{{serveSide, floorSide, 1.15}, {replicaSide, serveSide, 1.25}, {shardsSide, floorSide, 0}, {shardsSide, apiserverSide, 6}}
	r := rowWith(bounds, map[string]time.Duration{
		apiserverSide: 200 * ms, floorSide: 10 * ms, serveSide: 11 * ms, replicaSide: 22 * ms, shardsSide: 40 * ms,
	})
	var out strings.Builder
	printBounds(&out, []*rowRun{r})
	const want = "| row | 1.10x baseline (≤ 1.15): holds | 2.00x one process (≤ 1.25): missed | 4.00x baseline; 5.0x less than the apiserver (≥ 6): missed |\n"
	if !strings.Contains(out.String(), want) {
		t.Errorf("%s\nlacks %s", &out, want)
	}
	if err := r.err(); err != nil {
		t.Errorf("a missed bound fails the run: %v", err)
	}
}

func TestAVoidSideFailsTheRunAndHasNoVerdict(t *testing.T) {
	r := rowWith([]bound{{replicaSide, serveSide, 1.25}}, map[string]time.Duration{floorSide: 10_000, serveSide: 0, replicaSide: 12_000})
	r.finish()
	if r.err() == nil || r.figure(serveSide) != "void" || r.verdicts(replicaSide) != "void" || r.verdicts(shardsSide) != "-" {
		t.Errorf("%v; %s; %s; %s", r.err(), r.figure(serveSide), r.verdicts(replicaSide), r.verdicts(shardsSide))
	}
	if got := r.figure(replicaSide); got != "12.0 µs" {
		t.Errorf("the other side's figure is %s", got)
	}
}

func TestAFigureLacksTheIdleCostAndTheWrites(t *testing.T) {
	lasting := func(cpu, d time.Duration) cpuSpan {
		return cpuSpan{{time.Unix(0, 0), time.Unix(0, 0).Add(d), cpu}}
	}
	costs := tally{served: lasting(9*time.Second, 8*time.Second), unwatched: lasting(2*time.Second, 4*time.Second), idleCores: 0.25, responses: 3}
	if got := costs.each(); got != 2 {
		t.Errorf("%g s, want ((9 - 2) - (2 - 1)) / 3", got)
	}
}

func TestOnlyTheExpectedSourceCounts(t *testing.T) {
	weir, apiserver := &target{weir: &cluster.Weir{}}, &target{}
	for source, want := range map[string]*target{"mirror": weir, "": apiserver, "passed; freshness": nil} {
		header := http.Header{client.AnsweredByHeader: {source}}
		if (weir.checkSource(header) == nil) != (want == weir) || (apiserver.checkSource(header) == nil) != (want == apiserver) {
			t.Errorf("%q is misjudged", source)
		}
	}
	earlier := replicaReads{local: 50, nodes: 50}
	for reads, want := range map[replicaReads]string{
		{1_050, 50}: replicaSide, {2_250, 250}: replicaSide, {2_150, 350}: "", {50, 1_050}: shardsSide, {550, 550}: "", earlier: "",
	} {
		for _, name := range []string{replicaSide, shardsSide} {
			if err := reads.checkSince(earlier, name); (err == nil) != (name == want) {
				t.Errorf("%+v, %s: %v", reads, name, err)
			}
		}
	}
}

func TestListItemsLeaveOutTheListsMetadata(t *testing.T) {
	for accept, pages := range map[string][2]string{
		"application/json": {`{"metadata":{"resourceVersion":"7"},"items":[{ab`, `{"metadata":{},"items":[]}`},
		client.Protobuf:    {"k8s\x00\x12\x07\x0a\x03\x12\x017ab", "k8s\x00\x12\x05\x0a\x03\x12\x017"},
	} {
		if items, err := listItems([]byte(pages[0]), accept); err != nil || string(items) != "ab" {
			t.Errorf("%s: %q, %v", accept, items, err)
		}
		if _, err := listItems([]byte(pages[1]), accept); err == nil {
			t.Errorf("%s: an empty list was accepted", accept)
		}
	}
}

func TestAProfileCountsASidesSamplesWhileItServed(t *testing.T) {
	costs := tally{target: &target{server: server{pids: []int{7}}}, served: cpuSpan{{start: time.Unix(10, 0), end: time.Unix(11, 0)}}}
	got := costs.countSamples(`
	    7 10.500000:      7faafdaf9460 <A as B>::poll
	    7 10.600000:  ffffffff81000000 tcp_sendmsg
	    7 11.500000:      7faafdaf9460 later
	    8 10.500000:      7faafdaf9460 other`)
	if want := map[string]int{"<A as B>::poll": 1, "[kernel] tcp_sendmsg": 1}; !maps.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

func TestASampleCountsInOneLayer(t *testing.T) {
	got := layerShares(map[string]int{
		"[kernel] __memmove":       3,
		"epoll_wait":               1,
		"<h2::Codec as Sink>::run": 4,
		"<weir_proxy::Socket as tokio::AsyncWrite>::poll": 1,
		"[unknown]": 1,
	})
	if want := "kernel 40 %, HTTP and Tokio 40 %, weir and the rest 20 %"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
