// An endpoint that is always wrong in the same way, which only another endpoint of its cluster can show.

package generator

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/benchrun"
)

// lackingAPod returns the kubeconfig of an endpoint whose lists, watches and gets never have the first pod of the fill.
func lackingAPod(t *testing.T) string {
	return intercepted(t, func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, "/pods/pod-0000000") {
			w.WriteHeader(http.StatusNotFound)
			return true
		}
		if r.URL.Path == "/api/v1/pods" {
			r.URL.RawQuery += "&fieldSelector=metadata.name!%3Dpod-0000000"
		}
		return false
	})
}

// lackingAPodInLists is like lackingAPod, but a get finds the pod.
func lackingAPodInLists(t *testing.T) string {
	return changingPods(t, func(pods []map[string]any) []map[string]any { return slices.Delete(pods, 0, 1) })
}

// changingPods returns the kubeconfig of an endpoint that applies change to every list of pods.
func changingPods(t *testing.T, change func([]map[string]any) []map[string]any) string {
	return intercepted(t, func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path != "/api/v1/pods" {
			return false
		}
		var list struct {
			Metadata map[string]any   `json:"metadata"`
			Items    []map[string]any `json:"items"`
		}
		body, err := shared.Kubectl(r.Context(), admin, "get", "--raw", r.URL.RequestURI()).Output()
		if err != nil || json.Unmarshal(body, &list) != nil {
			w.WriteHeader(http.StatusBadGateway)
			return true
		}
		list.Items = change(list.Items)
		_ = json.NewEncoder(w).Encode(list) // the generator reports a broken response
		return true
	})
}

func expectWrong(t *testing.T, report benchrun.Report, side, fault string) {
	t.Helper()
	if report.ExitCode != 1 || !strings.HasPrefix(report.Error, "INCORRECT RESPONSE from "+side+" ") || !strings.Contains(report.Error, fault) {
		t.Errorf("want %q from %s, got exit code %d:\n%s", fault, side, report.ExitCode, report.Output)
	}
}

func TestAComparisonNoticesAnEndpointThatAlwaysLacksAnObject(t *testing.T) {
	const missing = "is missing weir-bench-0000/pod-0000000"
	lacking := lackingAPod(t)
	for _, load := range []string{oneList, oneList + " --freshness=any", "storm --clients=1", "controllers --kind=pods --controllers=1 --count=1"} {
		for _, writes := range []string{"", " --writes=b"} {
			expectWrong(t, compare(t, lacking, admin, load+writes), "A", missing)
		}
	}
	expectWrong(t, compare(t, admin, lacking, oneList+" --writes=a"), "B", missing)
	empty := changingPods(t, func([]map[string]any) []map[string]any { return nil })
	expectWrong(t, compare(t, empty, admin, oneList), "A", missing)

	// The faulty side is the judge.
	judge := lackingAPodInLists(t)
	expectWrong(t, compare(t, admin, judge, oneList), "B", missing)
	expectWrong(t, compare(t, judge, admin, oneList+" --writes=a"), "A", missing)
}

func TestAComparisonNoticesAnEndpointThatKeepsAnOldVersion(t *testing.T) {
	outdated := changingPods(t, func(pods []map[string]any) []map[string]any {
		pods[0]["metadata"].(map[string]any)["resourceVersion"] = "1"
		return pods
	})
	for _, writes := range []string{"", " --writes=b"} {
		expectWrong(t, compare(t, outdated, admin, oneList+writes), "A", "at 1, expected")
	}
}

func TestAReportSaysWhatItsChecksCannotNotice(t *testing.T) {
	expectOutput(t, complete(t, start(t, lackingAPod(t), oneList)), "1 responses and events were checked", "always lacks")
	report := compare(t, admin, weirInFrontOf(t, admin), oneList)
	check(t, report.Err())
	expectOutput(t, report, "2 responses and events were checked against the objects at A ", "pass --pid b:PID")
}
