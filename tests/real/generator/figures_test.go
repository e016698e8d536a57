// The figures of a report, also of runs that are rejected, paused or interrupted.

package generator

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"weir.dev/tests/real/internal/benchrun"
	"weir.dev/tests/real/internal/cluster"
)

// expectCounted allows for the few requests that the apiserver was about to count during a scrape.
func expectCounted(t *testing.T, row benchrun.Row, sent int) {
	t.Helper()
	if counted := row.Figure("apiserver requests"); counted < sent-5 || counted > sent+5 || row.Figure("apiserver RSS MB") == 0 {
		t.Errorf("the apiserver counted %d of %d requests: %+v", counted, sent, row)
	}
}

func TestAProfileSendsWhatTheAPIServerCounts(t *testing.T) {
	check(t, shared.Kubectl(t.Context(), admin, "create", "configmap", "foreign-0").Run())
	const object = "version: v1, resource: configmaps, namespace: default, name: foreign, keySpaceSize: 1"
	profile := write(t, `{version: 1, spec: {total: 50, contentType: protobuf, requests: [
  {shares: 1, quorumList: {group: rbac.authorization.k8s.io, version: v1, resource: clusterroles, limit: 5}},
  {shares: 1, watchList: {version: v1, resource: pods}},
  {shares: 1, staleGet: {version: v1, resource: namespaces, name: default}},
  {shares: 1, patch: {`+object+`, patchType: merge, body: '{"data":{"a":"b"}}'}},
  {shares: 1, put: {`+object+`, payloadSize: 100}}]}}`)
	expectOutput(t, start(t, admin, "run "+profile).Finish(), "pass --allow-writes")
	report := complete(t, start(t, admin, "run --allow-writes "+profile))
	expectCounted(t, report.Rows[0], 50)
	expectOutput(t, report, "exempt from flow control", "the load cost the apiserver")
	patches, err := shared.A.RequestCount(t.Context(), `code="200".*resource="configmaps".*verb="PATCH"`)
	if err != nil || patches != 10 || report.Rows[0].Count != 50 {
		t.Errorf("%d patches, %v:\n%s", patches, err, report.Output)
	}
}

const rejectBob = `
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata: {name: tight}
spec: {type: Limited, limited: {nominalConcurrencyShares: 0, borrowingLimitPercent: 0, limitResponse: {type: Reject}}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata: {name: tight}
spec:
  priorityLevelConfiguration: {name: tight}
  rules:
  - subjects: [{kind: User, user: {name: bob}}]
    resourceRules: [{verbs: [watch], apiGroups: [""], resources: [pods], clusterScope: true}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: tight}
roleRef: {kind: ClusterRole, name: "system:aggregate-to-view"}
subjects: [{kind: User, name: bob}]
`

func TestRejectedWatchesAreThoseThatTheAPIServerCounts(t *testing.T) {
	check(t, shared.Kubectl(t.Context(), admin, "create", "--validate=false", "-f", write(t, rejectBob)).Run())
	// The level has one seat, so watches are rejected only if they overlap.
	for range 20 {
		report := complete(t, start(t, admin, "controllers --kind=pods --controllers=4 --count=1 --tokens "+write(t, cluster.BobToken)))
		sync := report.Rows[0]
		rejected := sync.Figure("apiserver rejections")
		hasVoidRow := slices.ContainsFunc(report.Rows, func(row benchrun.Row) bool { return row.Void })
		if sync.Failed() != rejected || (report.ExitCode == 3) != hasVoidRow {
			t.Fatalf("exit code %d after %d rejections:\n%s", report.ExitCode, rejected, report.Output)
		}
		if rejected > 0 {
			expectOutput(t, report, fmt.Sprintf("Clients retried %d requests", rejected))
			return
		}
	}
	t.Error("the apiserver rejected nothing")
}

func TestCompressedWatchesReportBothSizes(t *testing.T) {
	for _, words := range []string{"storm --clients=2", "watches --watchers=2 --watch-list --count=2"} {
		if row := complete(t, start(t, admin, words+" --gzip --no-metrics")).Rows[0]; row.WireBytes == 0 || row.WireBytes >= row.Bytes {
			t.Errorf("%s: %d bytes, %d on the wire", words, row.Bytes, row.WireBytes)
		}
	}
}

func TestUnusableMetricsAreExplained(t *testing.T) {
	var scrapes atomic.Int64
	for want, respond := range map[string]func(http.ResponseWriter){
		"cannot read /metrics": func(w http.ResponseWriter) { w.WriteHeader(http.StatusForbidden) },
		"different instances": func(w http.ResponseWriter) {
			fmt.Fprintln(w, "process_cpu_seconds_total 1\nprocess_start_time_seconds", scrapes.Add(1)%2)
		},
	} {
		server := intercepted(t, func(w http.ResponseWriter, r *http.Request) bool {
			if r.URL.Path == "/metrics" {
				respond(w)
			}
			return r.URL.Path == "/metrics"
		})
		expectOutput(t, complete(t, start(t, server, "lists --count=1")), want, "cost is unknown")
	}
}

func TestOneAPIServerGetsOneCorrectionForItsIdleCost(t *testing.T) {
	var scrapes atomic.Int64
	server := intercepted(t, func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path == "/metrics" {
			// Each scrape costs more than the last, so no two calibrations agree.
			n := scrapes.Add(1)
			fmt.Fprintln(w, "process_start_time_seconds 1\nprocess_cpu_seconds_total", n*n)
		}
		return r.URL.Path == "/metrics"
	})
	report := compare(t, server, server, "lists --count=1")
	check(t, report.Err())
	const idle = "apiserver idle CPU s"
	if a, b := report.Rows[0].Figure(idle), report.Rows[1].Figure(idle); a != b || a == 0 {
		t.Errorf("the corrections are %d s and %d s", a, b)
	}
}

func TestAProfileOpensItsConnectionsConcurrently(t *testing.T) {
	const conns = 8
	var versions atomic.Int64
	all := make(chan struct{})
	server := intercepted(t, func(w http.ResponseWriter, r *http.Request) bool {
		// The first request only identifies the server. Each later one opens a connection, and waits for all the others.
		if r.URL.Path != "/version" {
			return false
		}
		switch versions.Add(1) {
		case 1:
			return false
		case 1 + conns:
			close(all)
		}
		select {
		case <-all:
		case <-r.Context().Done():
		}
		return false
	})
	profile := write(t, fmt.Sprintf("{version: 1, spec: {total: 1, conns: %d, requests: [{shares: 1, staleList: {version: v1, resource: pods}}]}}", conns))
	complete(t, start(t, server, "run --no-metrics --i-own-this-cluster "+profile))
}

// duringLoad calls act when the run sends its tenth write.
func duringLoad(t *testing.T, words string, act func(*benchrun.Run)) benchrun.Report {
	var writes atomic.Int64
	started := make(chan *benchrun.Run, 1)
	run := start(t, intercepted(t, func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodGet && writes.Add(1) == 10 {
			act(<-started)
		}
		return false
	}), words+" --no-metrics")
	started <- run
	return run.Finish()
}

func TestAnInterruptedRunKeepsItsRow(t *testing.T) {
	for words, rows := range map[string]int{
		"lists --write-between --rate=20 --duration=5m":                         1,
		"watches --watchers=1 --rate=20 --duration=5m":                          1,
		"fill --kind=leases --count=50000 --namespaces=1 --under-way=2 --http1": 0,
	} {
		report := duringLoad(t, words, func(run *benchrun.Run) { _ = run.Signal(os.Interrupt) })
		if report.ExitCode != 1 || report.Error != "the run was interrupted" || len(report.Rows) != rows {
			t.Errorf("%s: %+v", words, report)
		}
	}
	if created, err := shared.A.RequestCount(t.Context(), `resource="leases".*verb="POST"`); err != nil || created > 1_000 {
		t.Errorf("%d leases, %v", created, err)
	}
}

func TestAPausedGeneratorBlamesItself(t *testing.T) {
	report := duringLoad(t, "watches --watchers=1 --rate=20 --count=12", func(run *benchrun.Run) {
		_ = run.Signal(syscall.SIGSTOP)
		time.Sleep(time.Second)
		_ = run.Signal(syscall.SIGCONT)
	})
	check(t, report.Err())
	if row := report.Rows[0]; !row.Void || row.Figure("generator late by ms") < 500 {
		t.Error(report.Output)
	}
}
