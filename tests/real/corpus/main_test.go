// Package corpus sends the same requests to upstream and to weir and compares the responses: recorded
// requests, random requests, watches during writes, and every read endpoint of the API. The only allowed
// differences are those that compare.Normalize masks and those that rulings.tsv justifies. Every comparison
// also checks the response source. WEIR_PLAIN=1 substitutes another apiserver for weir, to validate the
// comparison.
package corpus

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/compare"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// plane is the control plane of this run. WEIR_TOPOLOGY chooses how weir runs in front of it.
var plane *cluster.Cluster

// mirroredResources are the resources that weir mirrors. Requests for leases are forwarded.
var mirroredResources = []string{
	"pods", "configmaps", "secrets", "nodes", "services", "namespaces", "endpoints", "serviceaccounts",
	"deployments.apps", "daemonsets.apps", "replicasets.apps", "jobs.batch", "clusterroles.rbac.authorization.k8s.io",
	"endpointslices.discovery.k8s.io", "gauges.metering.weir.test", "depots.metering.weir.test", "events", "events.events.k8s.io",
}

// fullHistoryRV is the revision from which every mirror has full history. before is the revision just before
// history's writes.
var fullHistoryRV, preStartRV uint64

// lastEventRV is the revision of the newest Event after the preparation.
var lastEventRV uint64

// expiredRV is a revision that upstream cannot serve: etcd is compacted, and the apiservers restart afterwards.
const expiredRV = 2

func TestMain(m *testing.M) {
	modes.SetParallelism(workers)
	// A direct read would compare the apiserver with itself.
	cluster.DisableDirectReads()
	os.Exit(run(m))
}

func run(m *testing.M) int {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	startTime := time.Now()
	behind, err := newBackend()
	if err != nil {
		fmt.Fprintln(os.Stderr, "start of the backend:", err)
		return 1
	}
	defer behind.Shutdown()
	plane, err = cluster.Start(ctx, cluster.Options{
		SingleAPIServer: true, Gated: true, NoWeir: true, Unseeded: true, Plain: modes.IsPlain(),
		Flags: behind.Flags,
		// Tests send many unauthenticated requests.
		Arguments: []string{"--client-limits", "off", cluster.AccessLogFlag},
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, "start of the control plane:", err)
		return 1
	}
	defer plane.Close()
	go func() { // on interrupt, stop the processes, which makes the remaining tests fail
		<-ctx.Done()
		plane.Close()
	}()
	if err := prepare(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "preparation:", err)
		return 1
	}
	fmt.Fprintf(os.Stderr, "control plane ready in %.1f s, plain=%v, logs in %s\n", time.Since(startTime).Seconds(), modes.IsPlain(), plane.Dir)
	return m.Run()
}

// prepare creates the objects, discards upstream's history, starts weir, and writes a new history with every
// type of transition.
func prepare(ctx context.Context) error {
	root, err := cluster.Root()
	if err != nil {
		return err
	}
	manifest := filepath.Join(root, "corpus", "seed-objects.yaml")
	if err := plane.Apply(ctx, manifest); err != nil {
		return err
	}
	now, err := revision(ctx)
	if err != nil {
		return err
	}
	if err := plane.Compact(ctx, now); err != nil {
		return err
	}
	restarts, sub := errgroup.WithContext(ctx)
	for _, instance := range plane.Instances {
		restarts.Go(func() error { return restart(sub, instance) })
	}
	if err := restarts.Wait(); err != nil {
		return err
	}
	if plane.Weir, err = plane.StartTopology(ctx, "weir", cluster.TopologyFromEnv(), mirroredResources); err != nil {
		return err
	}
	if err := warmMirrors(ctx); err != nil {
		return err
	}
	if err := deleteRepairEvents(ctx); err != nil {
		return err
	}
	if fullHistoryRV, err = revision(ctx); err != nil {
		return err
	}
	preStartRV = fullHistoryRV
	if err := writeHistory(ctx); err != nil {
		return err
	}
	if err := plane.Apply(ctx, manifest); err != nil {
		return err
	}
	lastEventRV, err = newestEvent(ctx)
	return err
}

func newestEvent(ctx context.Context) (uint64, error) {
	admin := plane.Upstream(cluster.AdminToken, defaultUserAgent)
	defer admin.Close()
	response, err := admin.Send(ctx, client.Request{Path: "/api/v1/events"})
	if err != nil {
		return 0, err
	}
	var list struct {
		Items []struct {
			Metadata struct {
				ResourceVersion uint64 `json:"resourceVersion,string"`
			}
		}
	}
	err = json.Unmarshal(response.Body, &list)
	var newest uint64
	for _, event := range list.Items {
		newest = max(newest, event.Metadata.ResourceVersion)
	}
	return newest, err
}

// restart restarts an apiserver to clear its watch cache, and waits until it serves all resources again.
func restart(ctx context.Context, instance *cluster.Instance) error {
	if err := instance.Restart(ctx); err != nil {
		return err
	}
	admin := client.New(instance.Direct(), cluster.AdminToken, defaultUserAgent)
	defer admin.Close()
	for _, path := range []string{"/api/v1/events", "/apis/metering.weir.test/v1beta1/gauges"} {
		if err := awaitServed(ctx, admin, path); err != nil {
			return err
		}
	}
	return nil
}

// warmMirrors starts the on-demand mirrors: those for other API versions and for encodings other than JSON.
func warmMirrors(ctx context.Context) error {
	admin := client.New(plane.Weir.Endpoint(0), cluster.AdminToken, defaultUserAgent)
	defer admin.Close()
	collections := map[string]bool{"/apis/apps/v1/daemonsets": true}
	for _, k := range mirroredPaths {
		collections[k.path+"/"+k.resource] = true
	}
	group, sub := errgroup.WithContext(ctx)
	// Otherwise loadTimeout would have to cover all mirrors together.
	group.SetLimit(16)
	for path := range collections {
		accepts := mirroredAccepts
		if tableRows.hasMirror(compare.Request{Path: path}) {
			accepts = slices.Concat(accepts, []string{tables})
		}
		for _, accept := range accepts {
			group.Go(func() error {
				return wait.Within(loadTimeout, func() error {
					response, err := admin.Send(sub, client.Request{Path: path + "?watch=1&timeoutSeconds=1", Header: http.Header{"Accept": {accept}}})
					if err == nil && !plane.Weir.Plain && !client.FromMirror(response.Header) {
						err = fmt.Errorf("%s as %s: %d, answered by %q", path, accept, response.Status, response.Header.Get(client.AnsweredByHeader))
					}
					return err
				})
			})
		}
	}
	return group.Wait()
}

// deleteRepairEvents deletes the warnings that a slow apiserver writes when its repair controller sees a new Service
// before the Service's IPAddress. The recorded requests count the events.
func deleteRepairEvents(ctx context.Context) error {
	admin := plane.Upstream(cluster.AdminToken, defaultUserAgent)
	defer admin.Close()
	const selector = "?fieldSelector=reportingComponent%3Dipallocator-repair-controller"
	for _, namespace := range []string{"default", "orchard", "harbor"} {
		if _, err := admin.Write(ctx, http.MethodDelete, "/api/v1/namespaces/"+namespace+"/events"+selector, nil); err != nil {
			return err
		}
	}
	return nil
}

// loadTimeout is the timeout for a resource to become available. All mirrors load at once.
const loadTimeout = 3 * time.Minute

func awaitServed(ctx context.Context, admin *client.Client, path string) error {
	return wait.Within(loadTimeout, func() error {
		response, err := admin.Send(ctx, client.Request{Path: path})
		if err == nil && response.Status != http.StatusOK {
			err = fmt.Errorf("%s: %d", path, response.Status)
		}
		return err
	})
}

// writeHistory writes the changes that requests from {h} replay: objects that leave and re-enter selectors, a
// short-lived object, and deletions that the last step of prepare reverts.
func writeHistory(ctx context.Context) error {
	admin := plane.Upstream(cluster.AdminToken, defaultUserAgent)
	defer admin.Close()
	const orchard, harbor = "/api/v1/namespaces/orchard", "/apis/metering.weir.test/v1/namespaces/harbor"
	labels := func(name, value string) string { return fmt.Sprintf(`{"metadata":{"labels":{%q:%q}}}`, name, value) }
	for _, step := range []struct{ method, path, body string }{
		{http.MethodPatch, orchard + "/configmaps/settings", labels("app", "db")},
		{http.MethodPatch, orchard + "/configmaps/settings", labels("app", "web")},
		{http.MethodPost, orchard + "/configmaps", `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"brief"},"data":{"k":"1"}}`},
		{http.MethodPatch, orchard + "/configmaps/brief", labels("app", "web")},
		{http.MethodDelete, orchard + "/configmaps/brief", ""},
		{http.MethodPatch, harbor + "/gauges/tank-1", `{"spec":{"color":"green"}}`},
		{http.MethodPatch, harbor + "/gauges/tank-1", `{"spec":{"color":"red"}}`},
		{http.MethodDelete, harbor + "/gauges/tank-10", ""},
		{http.MethodPatch, orchard + "/events/web-1.e1", `{"reason":"Swapped"}`},
		{http.MethodPatch, orchard + "/events/web-1.e1", `{"reason":"Pulled"}`},
		{http.MethodDelete, orchard + "/pods/idle", `{"gracePeriodSeconds":1}`},
		{http.MethodPatch, "/api/v1/nodes/plot-1", labels("zone", "south")},
		{http.MethodPatch, "/api/v1/nodes/plot-1", labels("zone", "north")},
	} {
		if _, err := admin.Write(ctx, step.method, step.path, []byte(step.body)); err != nil {
			return err
		}
	}
	return nil
}

// revision returns upstream's current revision, which all resources share.
func revision(ctx context.Context) (uint64, error) {
	admin := plane.Upstream(cluster.AdminToken, defaultUserAgent)
	defer admin.Close()
	response, err := admin.Send(ctx, client.Request{Path: "/api/v1/configmaps?limit=1"})
	if err != nil {
		return 0, err
	}
	meta, err := listMeta(response)
	if err != nil {
		return 0, err
	}
	return strconv.ParseUint(meta.ResourceVersion, 10, 64)
}

type meta struct {
	ResourceVersion string `json:"resourceVersion"`
	Continue        string `json:"continue"`
}

func listMeta(response client.Response) (meta, error) {
	var list struct {
		Metadata meta `json:"metadata"`
	}
	if response.Status != http.StatusOK {
		return meta{}, errors.New(strings.TrimSpace(fmt.Sprint(response.Status, " ", client.Excerpt(response.Body))))
	}
	err := json.Unmarshal(response.Body, &list)
	return list.Metadata, err
}
