// The fleet: its identities, its requests and its checks.

package generator

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"weir.dev/tests/real/audit"
	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/wait"
)

const smallFleet = "fleet --nodes=2 --pods-per-node=2 --duration=1s --write-rate=4 --pod-starts=5"

func TestAFleetSendsWhatItReportsUnderItsOwnIdentities(t *testing.T) {
	earlier, err := os.ReadFile(shared.A.Audit)
	check(t, err)
	run := start(t, admin, smallFleet+" --node-certificates")
	check(t, WithSigner(t.Context(), shared, shared.A.Direct(), run.Prepare))
	awaitNoOpenWatch(t)
	report := complete(t, run)
	// Two pods start, with five gets and two watches each.
	if rows := report.Rows; len(rows) != 4 || rows[0].Count != 50 || rows[1].Count == 0 || rows[2].Count != 14 || rows[3].Count != 50 {
		t.Fatal(report.Output)
	}
	expectOutput(t, report, "phase 1 of 4, first start of 50 watches", "phase 4 of 4")
	for _, row := range report.Rows {
		expectCounted(t, row, row.Figure("responses")+row.Figure("writes"))
	}
	log, err := os.ReadFile(shared.A.Audit)
	check(t, err)
	users, nodes := map[string]bool{}, 0
	for line := range strings.Lines(string(log[len(earlier):])) {
		var entry struct {
			RequestURI, UserAgent string
			User                  json.RawMessage
		}
		if json.Unmarshal([]byte(line), &entry) == nil && strings.HasPrefix(entry.UserAgent, "weir-bench/") &&
			strings.Contains(entry.RequestURI, "sendInitialEvents") && strings.Contains(entry.RequestURI, "timeoutSeconds") {
			users[string(entry.User)] = true
		}
	}
	for user := range users {
		nodes += strings.Count(user, `"system:node:`)
	}
	if len(users) != 6 || nodes != 2 {
		t.Errorf("the identities are %v", users)
	}
}

// awaitNoOpenWatch waits until the apiserver has ended the watches of the warm-up. A scrape is not atomic, so it can
// count a watch that ends meanwhile both as open and as served, or as neither.
func awaitNoOpenWatch(t *testing.T) {
	t.Helper()
	log := audit.NewLog(shared.A)
	wait.Eventually(t, "the generator's watches have ended", wait.Timeout, func() error {
		entries, err := log.Select(audit.Filter{AgentPrefix: "weir-bench/", Verb: "watch"})
		open := map[string]string{}
		for _, entry := range entries {
			if entry.Stage == "ResponseStarted" && entry.ResponseStatus.Code == http.StatusOK {
				open[entry.ID] = entry.URI
			} else {
				delete(open, entry.ID)
			}
		}
		if err == nil && len(open) > 0 {
			err = fmt.Errorf("still open: %v", open)
		}
		return err
	})
}

// writeExpired sends an ERROR event in protobuf.
func writeExpired(w http.ResponseWriter) {
	status, _ := (&metav1.Status{Code: http.StatusGone, Message: "too old resource version"}).Marshal()
	envelope, _ := (&runtime.Unknown{Raw: status}).Marshal()
	event, _ := (&metav1.WatchEvent{Type: "ERROR", Object: runtime.RawExtension{Raw: append([]byte("k8s\x00"), envelope...)}}).Marshal()
	w.Header().Set("Content-Type", runtime.ContentTypeProtobuf+";stream=watch")
	_, _ = w.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(event))), event...))
}

func TestAFleetListsWithoutStreamingListsAndAgainAfter410(t *testing.T) {
	var expire atomic.Bool
	run := start(t, intercepted(t, func(w http.ResponseWriter, r *http.Request) bool {
		query := r.URL.Query()
		if query.Has("sendInitialEvents") {
			w.WriteHeader(http.StatusUnprocessableEntity)
			return true
		}
		if query.Has("watch") && r.URL.Path == "/api/v1/pods" && expire.Swap(false) {
			writeExpired(w)
			return true
		}
		return false
	}), smallFleet+" --no-metrics")
	check(t, run.Prepare())
	expire.Store(true)
	expectOutput(t, complete(t, run), "list and then watch", "failed 1 times: 410 Gone: too old resource version")
}

func TestAFleetNoticesMissingObjects(t *testing.T) {
	for _, resource := range []string{"/secrets", "/endpointslices"} {
		report := start(t, intercepted(t, func(_ http.ResponseWriter, r *http.Request) bool {
			if r.URL.Query().Has("watch") && strings.HasSuffix(r.URL.Path, resource) {
				r.URL.RawQuery += "&labelSelector=absent"
			}
			return false
		}), smallFleet+" --no-metrics").Finish()
		if report.ExitCode != 1 || !strings.Contains(report.Error, "is missing") || !strings.Contains(report.Error, resource) {
			t.Errorf("%s: %+v", resource, report)
		}
	}
}

func TestAFleetRefusesAProxyThatReplacesItsCredentials(t *testing.T) {
	expectOutput(t, start(t, intercepted(t, func(_ http.ResponseWriter, r *http.Request) bool {
		r.Header.Set("Authorization", "Bearer "+cluster.AdminToken)
		return false
	}), smallFleet+" --no-metrics").Finish(), "would all act as admin")
}

func TestCleanNamesWhatItCouldNotCheck(t *testing.T) {
	expectOutput(t, start(t, kubeconfig(t, direct(t), "token: "+cluster.BobToken), "clean").Finish(), "clusterrolebindings: not checked")
}
