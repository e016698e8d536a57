// The benchmarking guide.

package guides

import (
	"strconv"
	"strings"
	"testing"
)

// allowVoid lets `weir bench` exit with code 3, since a loaded machine may miss any rate.
const allowVoid = `weir() { command weir "$@" || [ $? = 3 ]; }` + "\n"

func TestTheBenchmarkingGuide(t *testing.T) {
	r := newReader(t, benchPages)
	controllers, err := plane.StartGarbageCollector(plane.A.Direct(), false)
	if err != nil {
		t.Fatal(err)
	}
	defer controllers.Kill()

	var out strings.Builder
	for _, block := range runnable(t, benchmarking) {
		if strings.HasPrefix(block.Script, "weir serve ") {
			r.runBlock(block)
			r.export("WEIR_PID", strconv.Itoa(r.server.PID()))
			r.export("APISERVER_PID", strconv.Itoa(plane.A.Process().PID()))
			continue
		}
		r.ran[block] = true
		out.WriteString(r.sh(allowVoid + block.Script))
	}
	if strings.Contains(out.String(), ": failed ") {
		t.Errorf("requests failed:\n%s", &out)
	}
	assertContains(t, out.String(), "fleet of 2 nodes, restart", "phase 1, quorumList deployments", "lap 2", "requests that a mirror answered",
		"A / B", "objects of fleets: 14 deleted", "pods: 308 deleted", "nodes: 10 deleted", "namespaces: 2 deleted")
	assertContains(t, readFile(t, r.path("fleet.html")), "Through weir (A", "Directly (B", "the load cost the apiserver", "8 pod-bound tokens", "68 pods")
	assertContains(t, readFile(t, r.path("report.html")), "<table>", `<g class="a">`, `<g class="b">`)
}
