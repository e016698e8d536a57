// Tests `weir status` and `weir top` with only a kubeconfig.

package names

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

func TestStatusAndTopAddUpThePodsAndNameOneThatIsSilent(t *testing.T) {
	const events = 30
	r := newRelease(t, "summed")
	for n := range events {
		createUntilEnd(t, r.path("events"), fmt.Sprint("event-", n), "", `"involvedObject": {"namespace": %q, "name": "job%d"}`, r.name, n)
	}
	sharded := startWeir(t, true, cluster.AdminToken, "events")
	single := startWeir(t, false, cluster.AdminToken, "events")
	r.addWeir(t, "shard", adminAddress(t, sharded.reader))
	r.addWeir(t, "proxy", adminAddress(t, sharded.server))
	r.addWeir(t, "serve", adminAddress(t, single.server))
	for n, weir := range []running{sharded, single} {
		response := weir.Get(t, fmt.Sprint(r.path("events"), "?resourceVersion=0&fieldSelector=involvedObject.name%3Djob", n))
		if !client.FromMirror(response.Header) {
			t.Fatalf("answered by %q", response.Header.Get(client.AnsweredByHeader))
		}
	}

	config := kubeconfig(t, cluster.AdminToken)
	output := func(args ...string) string {
		code, stdout, stderr := run(t, append(args, "--kubeconfig", config)...)
		return fmt.Sprintf("%s%s exit code %d", stdout, stderr, code)
	}
	has := func(out string, parts ...string) error {
		for _, part := range parts {
			if !strings.Contains(strings.Join(strings.Fields(out), " "), part) {
				return fmt.Errorf("no %q in\n%s", part, out)
			}
		}
		return nil
	}
	wait.Eventually(t, "both lists are one row", timeout, func() error {
		return has(output("top"), "2 of 2 pods", "2 60 list events -n summed --field-selector involvedObject.name=*", "exit code 0")
	})
	var status struct {
		Work []struct {
			Resource                                        string
			Sent, NotScanned, ReadUpstream, ScannedUpstream int
		}
	}
	if err := json.NewDecoder(strings.NewReader(output("status", "-o", "json"))).Decode(&status); err != nil {
		t.Fatal(err)
	}
	// Other namespaces may have Events too.
	if w := status.Work[0]; w.Resource != "events" || w.Sent != 2 || w.NotScanned != 2*events || min(w.ReadUpstream, w.ScannedUpstream) < 2*events {
		t.Errorf("the work is %+v", status.Work)
	}

	expect := func(out string, parts ...string) {
		t.Helper()
		if err := has(out, parts...); err != nil {
			t.Error(err)
		}
	}
	single.server.Kill()
	expect(output("status"), "not ready", "2 of 3 pods", "weir-serve does not answer: ", "Mirrors sent 1,", "exit code 0")
	sharded.server.Kill()
	expect(output("top"), "weir-proxy does not answer: ", "weir-serve does not answer: ", "exit code 1")
	newRelease(t, "second").addWeir(t, "serve", "127.0.0.1:1")
	expect(output("status"), "the namespaces second, summed; choose one with --namespace", "exit code 1")
	expect(output("status", "-n", "summed"), "1 of 3 pods: weir-shard")
	expect(output("status", "-n", "default"), "the namespace default has no pod", "exit code 1")
	config = kubeconfig(t, "wrong")
	expect(output("status"), "401", "exit code 1")
}
