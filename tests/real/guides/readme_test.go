// The examples of the README and of the first steps.

package guides

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

func TestTheReadmeQuickStart(t *testing.T) {
	r := newReader(t, readmePages)
	r.startServer("weir dev --listen :6543") // as `make dev` does
	assertShowsResponse(t, firstSteps, repeatSlowPasses(t, r.server, func() string { return r.run(firstSteps, "curl -sik") }))
	followKillingANode(t, r)

	r.run(readme, "weir serve")
	// The pods are preloaded, but not as the Table that kubectl asks for.
	table := repeatSlowPasses(t, r.server, func() string { return r.sh("kubectl --kubeconfig ~/.kube/weir.kubeconfig get pods -A -v=8") })
	assertContains(t, table, "passed; lone request")
	assertContains(t, r.sh("weir status"), "Nothing can be done, since no flag loads Tables")
	assertFromMirror(t, r.server, "pods", func() string { return r.run(readme, "weir status") + r.run(readme, "/shards/") })
}

// assertShowsResponse compares the page's first `text` block with what curl has printed.
func assertShowsResponse(t *testing.T, page, response string) {
	t.Helper()
	_, shown, _ := strings.Cut(readPage(t, page), "```text\n")
	shown, _, _ = strings.Cut(shown, "```")
	varying := regexp.MustCompile(`(audit-id|date|"resourceVersion"): .*`)
	words := func(text string) []string { return strings.Fields(varying.ReplaceAllString(text, "$1")) }
	if !slices.Equal(words(shown), words(response)) {
		t.Errorf("%s shows\n%s\nbut the response is\n%s", page, shown, response)
	}
}

// followKillingANode kills both replicas of a shard in turn, so that one of them has served the watch.
func followKillingANode(t *testing.T, r *reader) {
	watch := startDevWithWatch(t, r)

	nodeLine := regexp.MustCompile(`child: shard 0/2 pid (\d+) (listen \S+ admin (\S+)\n)`)
	nodes := nodeLine.FindAllStringSubmatch(readFile(t, r.server.Log), -1)
	if len(nodes) != 2 {
		t.Fatalf("shard 0 has the nodes %q, want two", nodes)
	}
	for _, node := range nodes {
		pid, addresses, admin := node[1], regexp.QuoteMeta(node[2]), node[3]
		r.export("NODE_PID", pid)
		r.run(firstSteps, "kill -9")
		r.sh(fmt.Sprintf(`curl -fsk -H 'Authorization: Bearer admin' -H 'Content-Type: application/json' \
			https://127.0.0.1:6543/api/v1/namespaces/team-0/pods -d '{"kind":"Pod","apiVersion":"v1","metadata":{"name":"after-%s"}}'`, pid))
		awaitOutput(t, watch, "after-"+pid)

		awaitOutput(t, r.server, "(?s)"+addresses+".*"+addresses)
		wait.Eventually(t, "the restarted node is ready", patience, func() error {
			_, err := r.try("curl -fs http://" + admin + "/readyz")
			return err
		})
		awaitStatus(t, r, `0/2 +available +\d+ +\S+ [KM]iB +\S+, \S+\n`)
	}
	awaitStatus(t, r, `(?s)pods +v1 +json +ready.*RECONNECTS.* ago +[1-9].* ago +[1-9]`)
	if top := r.sh("weir top"); !regexp.MustCompile(`% +1 +0 +0 .* watch pods\n`).MatchString(top) {
		t.Errorf("a mirror should have served one watch, but `weir top` prints\n%s", top)
	}
}

// startDevWithWatch starts both anew after a slow pass, so that `weir top` counts only one watch.
func startDevWithWatch(t *testing.T, r *reader) (watch *cluster.Process) {
	err := client.Repeat(func() ([]client.SlowPass, error) {
		r.run(firstSteps, "weir dev")
		watch = r.start(firstSteps, "watch=1")
		awaitOutput(t, watch, `"MODIFIED"`)
		if !regexp.MustCompile(`% +1 +1 +0 .* watch pods\n`).MatchString(r.sh("weir top")) {
			return nil, nil
		}
		watch.Kill()
		passes, err := client.AccessLog{r.server.Log}.SlowPasses(awaitOutput(t, r.server, `verb="watch".* audit_id="(.+?)"`)[1:])
		if len(passes) == 0 {
			err = errors.Join(errors.New("the watch was passed through, and not for slowness"), err)
		}
		return passes, err
	})
	if err != nil {
		t.Fatal(err)
	}
	return watch
}

// awaitStatus reads the admin address that weir has announced.
func awaitStatus(t *testing.T, r *reader, pattern string) {
	t.Helper()
	wait.Eventually(t, "`weir status` matches "+pattern, patience, func() error {
		if out := r.sh("weir status"); !regexp.MustCompile(pattern).MatchString(out) {
			return fmt.Errorf("it prints\n%s", out)
		}
		return nil
	})
}
