// Tests of the goals and request counts of consistent reads.

package main

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"weir.dev/tests/real/audit"
	"weir.dev/tests/real/client"
)

func TestListGoalsAreRelativeToTheOtherVariants(t *testing.T) {
	const small, large = secretCount, 100_000
	for _, test := range []struct {
		name      string
		objects   int
		busy      bool
		weir      latencies
		apiserver int
		want      bool
	}{
		{"busy, 200 ms above stale", small, true, milliseconds(202), 1, true},
		{"busy, 201 ms above stale", small, true, milliseconds(203), 1, false},
		{"busy, slow tail", small, true, milliseconds(3, 251), 1, false},
		{"quiet, 200 ms above the apiserver", small, false, milliseconds(285), 85, true},
		{"quiet, 201 ms above the apiserver", small, false, milliseconds(286), 85, false},
		{"large, proved in time", large, false, milliseconds(1_100, 2_100), 85, true},
		{"large, passed through", large, false, milliseconds(3_085), 85, false},
		{"large, too slow", large, false, milliseconds(1_300, 2_300), 85, false},
	} {
		c := listCase{objects: test.objects, busy: test.busy, samples: [variants]*samples{
			weirConsistent: {latency: test.weir}, apiserverConsistent: {latency: milliseconds(test.apiserver)}, weirStale: {latency: milliseconds(2)},
		}}
		if goal, met := c.goal(); met != test.want {
			t.Errorf("%s: goal %q met = %v, want %v", test.name, goal, met, test.want)
		}
	}
}

func TestCPUPerListSubtractsTheIdleTurnOfTheSameRound(t *testing.T) {
	used := func(millis, seconds time.Duration) usage {
		return usage{[components]time.Duration{apiserverCPU: millis * time.Millisecond}, seconds * time.Second}
	}
	c := listCase{idleTurns: []usage{used(100, 1), used(300, 1)}}
	c.turns[weirConsistent] = []turn{{used(240, 2), 10}, {used(660, 2), 10}}
	if got, want := c.cpuPerList(weirConsistent, apiserverCPU), "5.00 ± 1.00"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func tenSecondRun(direct bool) *watchListRun {
	r := newWatchListRun(direct, 1, 1_000)
	r.start, r.used.elapsed = time.Unix(100, 0), 10*time.Second
	return r
}

func auditEntry(userAgent, verb, resource, namespace string) audit.Entry {
	e := audit.Entry{UserAgent: userAgent, Verb: verb, Received: time.Unix(100, 0)}
	e.ObjectRef.Resource, e.ObjectRef.Namespace = resource, namespace
	return e
}

func TestUpstreamReadsAreCountedByPurpose(t *testing.T) {
	r := tenSecondRun(false)
	err := r.countReads([]audit.Entry{
		auditEntry("weir/1 (review)", "create", "selfsubjectaccessreviews", ""),
		auditEntry("weir/1 (proof)", "list", "secrets", "nowhere"),
		auditEntry("weir/1 (proof)", "list", "secrets", "weir-bench-0001"),
		auditEntry("weir/1 (proof)", "list", "configmaps", "weir-bench-0001"),
		auditEntry("weir/1 (proof)", "list", "secrets", ""),
		auditEntry("weir/1 (feed)", "watch", "secrets", ""),
		auditEntry(r.userAgent(), "watch", "secrets", "weir-bench-0002"),
		auditEntry("weir-bench/kubelets-weir-10", "watch", "secrets", "weir-bench-0002"),
		auditEntry("weir/1 (proof)", "list", "pods", "weir-bench-0001"),
	})
	want := map[string]int{"revision probe": 1, "namespace comparison": 2, "cluster comparison": 1, "catch-up": 1, "client": 1}
	if err != nil || !maps.Equal(r.reads, want) || r.peakNamespaceRate() != 0.2 {
		t.Errorf("got %v, peak %g/s, %v; want %v, peak 0.2/s", r.reads, r.peakNamespaceRate(), err, want)
	}
}

func TestUpstreamReadsAreLimitedPerNamespaceAndByTheDirectRun(t *testing.T) {
	direct := tenSecondRun(true)
	direct.reads["client"] = 500
	for _, test := range []struct {
		total, inNamespace int
		want               bool
	}{{500, 100, true}, {501, 100, false}, {500, 101, false}} {
		r := tenSecondRun(false)
		r.reads["namespace comparison"], r.namespaceReads["weir-bench-0000"] = test.total, test.inNamespace
		if err := r.checkReads(direct); (err == nil) != test.want {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}

func TestWatchListsCycleThroughTheKubeletNamespaces(t *testing.T) {
	var objects []client.Object
	var want []string
	for n := range 2 * configMapNamespaces {
		var object client.Object
		object.Metadata.Namespace, object.Metadata.Name = fmt.Sprintf("weir-bench-%04d", n%configMapNamespaces), fmt.Sprintf("configmap-%07d", n)
		objects = append(objects, object)
		if n%configMapNamespaces < kubeletNamespaces {
			want = append(want, "/api/v1/namespaces/"+object.Metadata.Namespace+"/configmaps"+watchListQuery+object.Metadata.Name)
		}
	}
	slices.Reverse(objects)
	if got := watchListPaths("configmaps", objects, 60); !slices.Equal(got, want[:60]) {
		t.Errorf("got %q, want %q", got, want[:60])
	}
}

func TestIncompleteAuditLogIsAnError(t *testing.T) {
	for logged, wantErr := range map[int]bool{3: false, 2: true} {
		r := tenSecondRun(true)
		r.latency = milliseconds(1, 2, 3)
		entries := slices.Repeat([]audit.Entry{auditEntry(r.userAgent(), "watch", "secrets", "weir-bench-0000")}, logged)
		if err := r.countReads(entries); (err != nil) != wantErr {
			t.Errorf("%d of 3 requests logged: got %v", logged, err)
		}
	}
}
