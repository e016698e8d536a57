// Tests of weir's metrics against the traffic that caused them. promtool must be on PATH.

package suite

import (
	"bytes"
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// metricsSince compares the first proxy's metrics with an earlier scrape.
type metricsSince cluster.Metrics

func scrape(t testing.TB) cluster.Metrics {
	t.Helper()
	var metrics cluster.Metrics
	wait.Eventually(t, "a scrape", waitTimeout, func() (err error) {
		metrics, err = plane.Weir.Metrics(t.Context())
		return err
	})
	return metrics
}

// awaitIncrease waits until a series has grown by exactly want. Bytes and durations are recorded when a
// response ends, which the client may see first.
func (before metricsSince) awaitIncrease(t testing.TB, series string, want int) {
	t.Helper()
	wait.Eventually(t, series, waitTimeout, func() error {
		if got := scrape(t)[series] - before[series]; got != float64(want) {
			return fmt.Errorf("grew by %v, want %d", got, want)
		}
		return nil
	})
}

// TestMetricsAccountForTheTraffic is serial, so that its requests are the only ones.
func TestMetricsAccountForTheTraffic(t *testing.T) {
	if plane.Weir.Plain {
		t.Skip("an apiserver lacks weir's metrics")
	}
	awaitRecovery(t)
	ns := createNamespace(t)
	path := configMaps.collectionPath(ns)
	mirrored := mirrorClientAt(t, plane.Weir.Endpoint(0), cluster.AdminToken)
	rv := write(t, upstreamClient(t, cluster.AdminToken), http.MethodPost, path, configMaps.object("first", ""))
	awaitMirror(t, mirrored, path, rv)

	t.Run("lists from a mirror", func(t *testing.T) {
		// The setup has not listed services, so no earlier response of this series can still be ending.
		before := metricsSince(scrape(t))
		size := 0
		for _, query := range []string{"?resourceVersion=0", "?resourceVersion=0&labelSelector=a", ""} {
			size += len(getMirrored(t, mirrored, client.CollectionPath("/api/v1", ns, "services")+query).Body)
		}
		const labels = `verb="list",resource="services",source="mirror"`
		before.awaitIncrease(t, `weir_requests_total{`+labels+`,code="200"}`, 3)
		before.awaitIncrease(t, `weir_request_duration_seconds_count{`+labels+`}`, 3)
		before.awaitIncrease(t, `weir_response_bytes_total{`+labels+`}`, size)
		const proofs = `weir_upstream_requests_total{purpose="proof",code="200"}`
		if sumOverProcesses(t, proofs) == 0 {
			t.Errorf("a consistent list left %s at 0", proofs)
		}
	})

	t.Run("an open watch", func(t *testing.T) {
		before := scrape(t)
		stream := watchMirrored(t, mirrored, fmt.Sprintf("%s?watch=1&resourceVersion=%d", path, rv))
		defer stream.Close()
		const labels = `verb="watch",resource="configmaps",source="mirror"`
		metricsSince(before).awaitIncrease(t, `weir_requests_total{`+labels+`,code="200"}`, 1)
		write(t, upstreamClient(t, cluster.AdminToken), http.MethodPost, path, configMaps.object("second", ""))
		stream.Must(t, waitTimeout)
		after := scrape(t)
		for _, series := range []string{
			`weir_response_bytes_total{` + labels + `}`, `weir_delivery_lag_seconds_count{resource="configmaps"}`,
		} {
			if after[series] <= before[series] {
				t.Errorf("%s is %v, as before the event", series, after[series])
			}
		}
	})

	t.Run("passed requests", func(t *testing.T) {
		before := metricsSince(scrape(t))
		agent := uniqueUserAgent(t, "through")
		admin := client.New(plane.Weir.Endpoint(0), cluster.AdminToken, agent).WithRepeats(client.SlowReview)
		defer admin.Close()
		bob := client.New(plane.Weir.Endpoint(0), cluster.BobToken, agent)
		defer bob.Close()
		write(t, admin, http.MethodPost, path, configMaps.object("third", ""))
		admin.Get(t, path+"/third")
		bob.Must(t, client.Request{Path: path})
		const invented = 20
		var refusal client.Response
		for n := range invented {
			admin.Must(t, client.Request{Path: fmt.Sprintf("/apis/invented%d.test/v1/invented%d", n, n)})
			refusal = admin.Must(t, client.Request{Method: fmt.Sprintf("INVENTED%d", n), Path: fmt.Sprintf("/invented%d", n)})
		}
		for labels, want := range map[string]int{
			`verb="create",resource="configmaps",source="not a read of objects",code="201"`: 1,
			`verb="get",resource="configmaps",source="freshness",code="200"`:                1,
			`verb="list",resource="configmaps",source="no permit",code="403"`:               1,
			`verb="list",resource="other",source="not mirrored",code="404"`:                 invented,
		} {
			before.awaitIncrease(t, `weir_requests_total{`+labels+`}`, want)
		}
		const otherVerb = `weir_requests_total{verb="other",resource="none",source="not a read of objects",code="%d"}`
		before.awaitIncrease(t, fmt.Sprintf(otherVerb, refusal.Status), invented)
		passed := 0.0
		for series, value := range scrape(t) {
			if strings.Contains(strings.ToLower(series), "invented") {
				t.Errorf("a client chose the labels of %s", series)
			}
			if strings.HasPrefix(series, `weir_upstream_requests_total{purpose="passed"`) {
				passed += value - before[series]
			}
		}
		if audited := auditedRequests(t, audit.Filter{AgentPrefix: agent, WithRepeated: true}); passed != float64(len(audited)) {
			t.Errorf("weir counted %v passed requests, and the apiservers %d", passed, len(audited))
		}
	})

	t.Run("mirrors", assertMirrorGauges)

	t.Run("promtool", func(t *testing.T) {
		for _, admin := range plane.Weir.Admins() {
			var page []byte
			wait.Eventually(t, "a scrape", waitTimeout, func() (err error) {
				page, err = admin.MetricsPage(t.Context())
				return err
			})
			promtool := exec.CommandContext(t.Context(), "promtool", "check", "metrics")
			promtool.Stdin = bytes.NewReader(page)
			if out, err := promtool.CombinedOutput(); err != nil || len(page) == 0 {
				t.Errorf("%s: promtool check metrics of %d bytes: %v\n%s", admin, len(page), err, out)
			}
		}
	})
}

// assertMirrorGauges compares the gauges of the ConfigMap mirror in all processes with the apiserver's list.
func assertMirrorGauges(t *testing.T) {
	const labels = `resource="configmaps",version="v1",encoding="json"`
	copies := 1
	if plane.Weir.Fleet != nil {
		copies = len(plane.Weir.Fleet.Replicas(0))
	}
	upstream := upstreamClient(t, cluster.AdminToken)
	wait.Eventually(t, "the gauges of the mirror", waitTimeout, func() error {
		items := parseList(t, upstream.Get(t, configMaps.collectionPath("")).Body).Items
		objects := sumOverProcesses(t, `weir_mirror_objects{`+labels+`}`)
		size := sumOverProcesses(t, `weir_mirror_bytes{`+labels+`}`)
		// Each object has a name, a namespace, a UID and a creation time.
		if objects != float64(copies*len(items)) || size < 100*objects {
			return fmt.Errorf("%v objects of %v bytes, want %d × %d", objects, size, copies, len(items))
		}
		processes := float64(len(plane.Weir.Admins()))
		ready := sumOverProcesses(t, `weir_mirror_state{`+labels+`,state="ready"}`)
		age := sumOverProcesses(t, `weir_mirror_seconds_since_contact{`+labels+`}`) / processes
		if ready != processes || age <= 0 || age > 3 {
			return fmt.Errorf("ready in %v of %v processes, %v s since contact", ready, processes, age)
		}
		return nil
	})
}

func sumOverProcesses(t testing.TB, series string) float64 {
	t.Helper()
	sum := 0.0
	for _, admin := range plane.Weir.Admins() {
		wait.Eventually(t, "a scrape", waitTimeout, func() error {
			metrics, err := admin.Metrics(t.Context())
			sum += metrics[series]
			return err
		})
	}
	return sum
}
