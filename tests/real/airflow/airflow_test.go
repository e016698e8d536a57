// Package airflow runs Airflow's PodManager directly and through weir, which has its default settings. The test plays the scheduler
// and the kubelet.
package airflow

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/fakeevents"
	"weir.dev/tests/real/internal/wait"
)

const (
	namespace = "default"
	podsPath  = "/api/v1/namespaces/" + namespace + "/pods"
	direct    = "direct"

	pods        = 30
	podInterval = time.Second
	// pastEvents make a list dear. weir passes the consistent lists of a small namespace.
	pastEvents = 2_000
	// leastShare of the lists must come from a mirror once it has served one. A busy machine can make a review or a proof late.
	leastShare = 0.9
)

// startSteps take longer than two of PodManager's pauses.
var startSteps = []struct {
	reason string
	pause  time.Duration
}{{"Scheduled", time.Second}, {"Pulling", 11 * time.Second}, {"Pulled", 0}, {"Created", time.Second}, {"Started", 0}}

func TestPodManagerLogsTheSameEventsThroughWeir(t *testing.T) {
	c, err := cluster.Start(t.Context(), cluster.Options{SingleAPIServer: true, Unseeded: true, NoWeir: true})
	must(t, err)
	defer c.Close()
	admin := c.Upstream(cluster.AdminToken, "kubelet")
	defer admin.Close()
	allowRunner(t, c, admin)
	storePastEvents(t, c)
	sides := map[string]client.Endpoint{direct: c.A.Direct()}
	for name, topology := range map[string]cluster.Topology{"single": {}, "sharded": {Shards: 2, Replicas: 1, Proxies: 1}} {
		weir, err := c.StartTopology(t.Context(), name, topology, nil)
		must(t, err)
		defer weir.Kill()
		sides[name] = weir.Endpoint(0)
	}
	r := startRunner(t, c, sides)

	starts, ctx := errgroup.WithContext(t.Context())
	for n := range pods {
		starts.Go(func() error { return startPod(ctx, admin, r, podName(n)) })
		wait.Sleep(ctx, podInterval)
	}
	if err := starts.Wait(); err != nil {
		t.Fatalf("%v\n%s", err, r.process.Tail())
	}
	for side := range sides {
		for n := range pods {
			if got, want := r.loggedEvents(side, podName(n)), wantedLog(podName(n)); !slices.Equal(got, want) {
				t.Errorf("%s has logged %q, want %q", side, got, want)
			}
		}
		for _, line := range r.selectLines(side, func(l line) bool { return l.Log != "" && l.Level != "INFO" }) {
			t.Errorf("%s has logged %+v", side, line)
		}
		if side != direct {
			checkSources(t, side, r.selectLines(side, func(l line) bool { return l.List != "" }))
		}
	}
}

func podName(n int) string { return fmt.Sprint("task-", n) }

func wantedLog(pod string) (lines []string) {
	for _, step := range startSteps {
		lines = append(lines, fmt.Sprintf("%s%s %s from spec.containers{main}", eventPrefix, step.reason, pod))
	}
	return lines
}

func storePastEvents(t *testing.T, c *cluster.Cluster) {
	store, err := fakeevents.OpenStore(t.Context(), c)
	must(t, err)
	defer store.Close()
	must(t, store.Fill(t.Context(), pastEvents, func(n int) *corev1.Event { return fakeevents.New(namespace, fmt.Sprint("past-", n/5), n) }))
}

// allowRunner gives Bob the permissions of Airflow's workers, in one namespace.
func allowRunner(t *testing.T, c *cluster.Cluster, admin *client.Client) {
	const root = "/apis/rbac.authorization.k8s.io/v1/namespaces/" + namespace
	for resource, body := range map[string]string{
		"/roles":        `"rules":[{"apiGroups":[""],"resources":["pods","events"],"verbs":["get","list","watch"]}]`,
		"/rolebindings": `"roleRef":{"kind":"Role","name":"runner"},"subjects":[{"kind":"User","name":"bob"}]`,
	} {
		// A binding may name a role that does not exist yet.
		_, err := admin.Write(t.Context(), http.MethodPost, root+resource, []byte(`{"metadata":{"name":"runner"},`+body+`}`))
		must(t, err)
	}
	bob := c.Upstream(cluster.BobToken, "setup")
	defer bob.Close()
	wait.Eventually(t, "the runner may list Events", wait.Timeout, func() error {
		_, err := bob.Write(t.Context(), http.MethodGet, fakeevents.Path(namespace), nil)
		return err
	})
}

// startPod lets a pod run only once every side has logged as many Events as it has, since PodManager then stops to list them.
func startPod(ctx context.Context, admin *client.Client, r *runner, pod string) error {
	manifest := fmt.Appendf(nil, `{"metadata":{"name":%q},"spec":{"containers":[{"name":"main","image":"weir.test/task:1"}]}}`, pod)
	if _, err := admin.Write(ctx, http.MethodPost, podsPath, manifest); err != nil {
		return err
	}
	if _, err := fmt.Fprintln(r.input, pod); err != nil {
		return err
	}
	for n, step := range startSteps {
		event := fakeevents.New(namespace, pod, n)
		event.Reason, event.Message = step.reason, step.reason+" "+pod
		body, err := json.Marshal(event)
		if err == nil {
			_, err = admin.Write(ctx, http.MethodPost, fakeevents.Path(namespace), body)
		}
		if err != nil {
			return err
		}
		wait.Sleep(ctx, step.pause)
	}
	err := r.awaitSides("log the Events of "+pod, func(side string) bool { return len(r.loggedEvents(side, pod)) >= len(startSteps) })
	if err != nil {
		return err
	}
	if _, err := admin.Write(ctx, http.MethodPatch, podsPath+"/"+pod+"/status", []byte(`{"status":{"phase":"Running"}}`)); err != nil {
		return err
	}
	return r.awaitSides("see the start of "+pod, func(side string) bool {
		return len(r.selectLines(side, func(l line) bool { return l.Pod == pod && l.Started })) > 0
	})
}

// checkSources allows for the lists that start the mirror.
func checkSources(t *testing.T, side string, lists []line) {
	slices.SortFunc(lists, func(a, b line) int { return cmp.Compare(a.Sent, b.Sent) })
	isServed := func(l line) bool { return strings.HasPrefix(l.Source, "mirror") }
	first := slices.IndexFunc(lists, isServed)
	if first < 0 || first > len(lists)/3 {
		t.Errorf("%s: mirrors have served none of the first %d lists; the last was %+v", side, len(lists)/3, lists[len(lists)-1])
		return
	}
	// A pod's first list is consistent.
	for kind, hasRevision := range map[string]bool{"consistent lists": false, "lists with NotOlderThan": true} {
		var served, all int
		sources := map[string]int{}
		for _, l := range lists[first:] {
			if strings.Contains(l.List, "resourceVersionMatch=NotOlderThan") != hasRevision {
				continue
			}
			all++
			sources[l.Source]++
			if isServed(l) {
				served++
			}
		}
		t.Logf("%s: %s after the first %d: %v", side, kind, first, sources)
		if all == 0 || float64(served) < leastShare*float64(all) {
			t.Errorf("%s: mirrors have served %d of %d %s", side, served, all, kind)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
