// The fleet: its identities, its requests and its checks.

package generator

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/benchrun"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

const smallFleet = "fleet --nodes=2 --pods-per-node=2 --duration=1s --write-rate=4 --pod-starts=5 --namespaces=2 --immutable=0"

func TestAFleetSendsWhatItReportsUnderItsOwnIdentities(t *testing.T) {
	earlier, err := os.ReadFile(shared.A.Audit)
	check(t, err)
	run := start(t, admin, smallFleet+" --node-certificates")
	check(t, benchrun.WithSigner(t.Context(), shared, shared.A.Direct(), run.Prepare))
	awaitNoOpenWatch(t)
	report := complete(t, run)
	// A node has 14 informers, and its two pods mount six objects. Two pods start, with four gets each.
	if rows := report.Rows; len(rows) != 4 || rows[0].Count != 40 || rows[1].Count == 0 || rows[2].Count != 8 || rows[3].Count != 40 {
		t.Fatal(report.Output)
	}
	expectOutput(t, report, "phase 1 of 4, first start of 2 nodes", "phase 4 of 4")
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
	if len(users) != 8 || nodes != 2 {
		t.Errorf("the identities are %v", users)
	}
}

func TestAFleetsAccountsChangeOnlyItsOwnObjects(t *testing.T) {
	report := complete(t, start(t, admin, smallFleet+" --no-metrics"))
	for _, row := range report.Rows {
		if row.Failed() > 0 {
			t.Errorf("with tokens, %s has the failures %v", row.What, row.Failures)
		}
	}
	for request, allowed := range map[string][]string{
		"patch nodes/weir-bench-node-00001 --subresource=status": {"kubelet"},
		"patch nodes/another --subresource=status":               nil,
		"create nodes": nil,
		"patch leases/weir-bench-node-00001 --namespace=kube-node-lease":                 {"kubelet"},
		"patch leases/another --namespace=kube-node-lease":                               nil,
		"create serviceaccounts/default --subresource=token --namespace=weir-bench-0001": {"kubelet"},
		"create serviceaccounts/kubelet --subresource=token --namespace=weir-bench-0000": nil,
		"create serviceaccounts/default --subresource=token --namespace=default":         nil,
		"patch leases/weir-bench-node-00001 --namespace=default":                         nil,
		"create events --namespace=default":                                              nil,
		"delete pods --namespace=default":                                                nil,
		"patch pods --subresource=status --namespace=default":                            nil,
		"get secrets --namespace=default":                                                nil,
	} {
		for _, account := range []string{"kubelet", "kube-proxy"} {
			words := append([]string{"auth", "can-i", "--as=system:serviceaccount:weir-bench-0000:" + account}, strings.Fields(request)...)
			answer, _ := shared.Kubectl(t.Context(), admin, words...).Output() // the exit code repeats the answer
			if want := map[bool]string{true: "yes", false: "no"}[slices.Contains(allowed, account)]; !strings.HasPrefix(string(answer), want) {
				t.Errorf("may %s %s? Got %q, want %s", account, request, answer, want)
			}
		}
	}
}

func TestAFleetsNodesWriteToTheEndpointUnlessRedirected(t *testing.T) {
	var writes atomic.Int32
	counted := intercepted(t, func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodPatch && strings.Contains(r.URL.Path, "/leases/") && r.Header.Get("Authorization") != "Bearer "+cluster.AdminToken {
			writes.Add(1)
		}
		return false
	})
	for _, c := range []struct {
		endpoint, writesTo string
		isCounted          bool
	}{{counted, "", true}, {counted, admin, false}, {admin, counted, true}} {
		words := smallFleet + " --no-metrics"
		if c.writesTo != "" {
			words += " --writes-to=" + c.writesTo
		}
		complete(t, start(t, c.endpoint, words))
		if got := writes.Swap(0); (got > 0) != c.isCounted {
			t.Errorf("%+v: the proxy saw %d renewals of leases", c, got)
		}
	}
}

func TestAFleetNoticesALostChangeOfASlice(t *testing.T) {
	report := start(t, intercepted(t, func(_ http.ResponseWriter, r *http.Request) bool {
		// The first change takes a slice out of this selector, so the watch misses the second.
		if r.URL.Query().Has("watch") && strings.HasSuffix(r.URL.Path, "/endpointslices") {
			r.URL.RawQuery += "&labelSelector=!changed"
		}
		if r.Method == http.MethodPatch && strings.Contains(r.URL.Path, "/endpointslices/") {
			body, _ := io.ReadAll(r.Body)
			body = bytes.Replace(body, []byte(`"metadata":{`), []byte(`"metadata":{"labels":{"changed":"yes"},`), 1)
			r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
		}
		return false
	}), smallFleet+" --no-metrics").Finish()
	if report.ExitCode != 1 || !strings.Contains(report.Error, "INCORRECT RESPONSE") || len(report.Rows) != 2 {
		t.Errorf("the phase with pod starts did not fail: %+v", report)
	}
}

func TestAFleetIsInertAndCleanedUp(t *testing.T) {
	began := time.Now()
	complete(t, start(t, admin, smallFleet+" --no-metrics"))
	get := func(arguments ...string) string {
		out, err := shared.Kubectl(t.Context(), admin, append([]string{"get", "--all-namespaces", "--output=name"}, arguments...)...).Output()
		check(t, err)
		return string(out)
	}
	const own = "--selector=app.kubernetes.io/managed-by=weir-bench"
	if proxied := get("endpointslices", own+",!service.kubernetes.io/headless") + get("services", own, "--field-selector=spec.clusterIP!=None"); proxied != "" {
		t.Errorf("a real kube-proxy would get\n%s", proxied)
	}
	// The node controller takes a lease that changes without a later time for a sign of its own stale cache.
	lease, err := shared.Kubectl(t.Context(), admin, "get", "lease/weir-bench-node-00001", "--namespace=kube-node-lease", "--output=jsonpath={.spec.renewTime}").Output()
	check(t, err)
	if renewed, err := time.Parse(time.RFC3339Nano, string(lease)); err != nil || renewed.Before(began) {
		t.Errorf("the lease was renewed at %s, and the run began at %s: %v", lease, began, err)
	}
	// The events and the service accounts go with their namespaces.
	const kinds = "pods,nodes,services,endpointslices,configmaps,secrets,leases,clusterroles,clusterrolebindings,rolebindings,csidrivers,runtimeclasses"
	if !strings.Contains(get(kinds, own), "lease.coordination.k8s.io/weir-bench-node-00001") {
		t.Fatal("the fleet has no leases")
	}
	check(t, shared.WeirCommand(t.Context(), "bench", "clean", "--keep-namespaces", "--kubeconfig", admin).Run())
	if left := get(kinds, own); left != "" {
		t.Errorf("clean has left\n%s", left)
	}
	check(t, fill(t.Context()))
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

func TestAllPodsMeetTheRestrictedStandard(t *testing.T) {
	withoutObjects(t)
	const label = "label namespaces --selector=app.kubernetes.io/managed-by=weir-bench pod-security.kubernetes.io/enforce"
	kubectl(t, label+"=restricted")
	defer kubectl(t, label+"-")
	complete(t, start(t, admin, "fill --count=2 --nodes=2"))
	for _, row := range complete(t, start(t, admin, smallFleet+" --no-metrics")).Rows {
		if row.Failed() > 0 {
			t.Errorf("%s has the failures %v", row.What, row.Failures)
		}
	}
}

func TestASecondFleetCompletesHalfMadePods(t *testing.T) {
	withoutObjects(t)
	interrupted := start(t, intercepted(t, func(w http.ResponseWriter, r *http.Request) bool {
		isStatus := strings.HasSuffix(r.URL.Path, "/status")
		if isStatus {
			w.WriteHeader(http.StatusInternalServerError)
		}
		return isStatus
	}), smallFleet+" --no-metrics").Finish()
	expectOutput(t, interrupted, "set the status of an object")
	const pending = "get pods --all-namespaces --selector=tier --field-selector=status.phase=Pending --output=name"
	if kubectl(t, pending) == "" {
		t.Fatal("no pod is half-made")
	}
	check(t, start(t, admin, smallFleet+" --no-metrics").Prepare())
	if left := kubectl(t, pending); left != "" {
		t.Errorf("still pending:\n%s", left)
	}
}

func TestAFleetTellsConsistentGetsFromOtherPassedReads(t *testing.T) {
	// The kubelets get each pod that starts, and weir has a mirror of the pods.
	report := complete(t, start(t, weirInFrontOf(t, admin), smallFleet+" --no-metrics"))
	if row := report.Rows[2]; row.Figure("consistent gets among the passed") == 0 {
		t.Error(report.Output)
	}
}
