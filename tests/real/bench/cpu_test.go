// Tests of the cpu subcommand's figures, bounds and checks.

package main

import (
	"errors"
	"io"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// rowWith returns a row in which each side has used the given time for one response.
func rowWith(bounds []bound, costs map[string]time.Duration) *rowRun {
	r := &rowRun{cpuRow: cpuRow{title: "row", bounds: bounds}, bytesEach: 7_000}
	for name, cpu := range costs {
		r.tallies = append(r.tallies, &tally{target: &target{server: server{name: name}}, served: cpuSpan{{cpu: cpu}}, responses: 1})
	}
	return r
}

func TestBoundsCompareEachSideWithItsBase(t *testing.T) {
	const ms = time.Millisecond
	r := rowWith(podListBounds, map[string]time.Duration{
		apiserverSide: 200 * ms, floorSide: 10 * ms, relaySide: 30 * ms, serveSide: 11 * ms, replicaSide: 22 * ms, shardsSide: 40 * ms,
	})
	var out strings.Builder
	r.addFigures(table{&out})
	printBounds(&out, []*rowRun{r})
	for _, want := range []string{
		"| row | 7 | 200 ms | 10.0 ms | 30.0 ms | 11.0 ms | 22.0 ms | 40.0 ms |\n",
		"| row | 1.10x floor (≤ 1.15): holds | 2.00x one process (≤ 1.25): missed | 1.33x relay (≤ 1.5): holds; 5.0x less than the apiserver (≥ 6): missed |\n",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%s\nlacks %s", &out, want)
		}
	}
	if err := r.err(); err != nil {
		t.Errorf("a missed bound fails the run: %v", err)
	}
}

func TestAVoidSideFailsTheRunAndHasNoVerdict(t *testing.T) {
	r := rowWith(fanOutBounds, map[string]time.Duration{floorSide: 10_000, serveSide: 0, replicaSide: 12_000})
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
	for reads, want := range map[replicaReads]string{{1_050, 50}: replicaSide, {50, 1_050}: shardsSide, {550, 550}: "", earlier: ""} {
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

func TestTablesAreComparedWithoutTheirCells(t *testing.T) {
	items, err := listItems([]byte(`{"rows":[{"cells":["5s"],"object":{a}},{"cells":["6s"],"object":{b}}]}`), tableMediaType)
	if err != nil || string(items) != "a}},b}}]}" {
		t.Errorf("got %q, %v", items, err)
	}
}

func TestWatchersMustGetTheReferenceEventsInOrder(t *testing.T) {
	const first, second = `{"resourceVersion":"1","node":"a"}` + "\n", `{"resourceVersion":"2","node":"a"}` + "\n"
	check := func(stream, required string, end bool) error {
		a := newAudience()
		reader, writer := io.Pipe()
		defer writer.Close()
		a.follow(reader, required)
		if _, err := io.WriteString(writer, stream); err != nil {
			t.Fatal(err)
		}
		if end {
			writer.Close()
		}
		return a.await(t.Context(), []byte(first+second), 1)
	}
	if err := check(first+second, `"a"`, false); err != nil {
		t.Error(err)
	}
	for name, err := range map[string]error{
		"reordered":    check(second+first, "", false),
		"repeated":     check(first+first, "", false),
		"changed":      check(first+strings.Replace(second, `"a"`, `"b"`, 1), "", false),
		"another node": check(first+second, `"b"`, false),
	} {
		if err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	if err := check(first, "", true); !errors.Is(err, io.EOF) {
		t.Errorf("a lost event: %v", err)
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
