// The events subcommand: what the readers of one pod's Events cost the control plane, directly and through weir.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/fakeevents"
)

const (
	eventsCommand = "make bench-events"
	// Each pod has as many Events as a short job.
	eventsOfPod   = 5
	listedEvents  = 10_000
	watchedEvents = 2_000
	// eventsSample is the length of a turn of lists, and of the writes without readers.
	eventsSample = 12 * time.Second
	// weirsShare bounds weir's own CPU time, as a share of the saving.
	weirsShare = 3
)

// eventsRow is a load, with its goals for weir.
type eventsRow struct {
	title  string
	writes eventWrites
	reads  eventReads
	// divisor is the factor by which the control plane's CPU time must fall.
	divisor time.Duration
	// wait bounds the median wait. With isQuicker, the direct median does.
	wait      time.Duration
	isQuicker bool
}

var eventsRows = []eventsRow{
	{title: "a consistent list, 4 a second, while 5 Events a second are written",
		writes: fewEvents, reads: podLists{rate: 4}, divisor: 10, wait: 300 * time.Millisecond},
	{title: "the same with `NotOlderThan`", writes: fewEvents, reads: podLists{rate: 4, isResumed: true}, divisor: 20, isQuicker: true},
	{title: "with `NotOlderThan`, while no Event is written",
		writes: noEvents, reads: podLists{rate: 4, isResumed: true}, divisor: 20, isQuicker: true},
	{title: "a consistent list, 6 a second, while no Event is written",
		writes: noEvents, reads: podLists{rate: 6}, divisor: 3, wait: 1200 * time.Millisecond},
	{title: "200 watches together, among 2,000 Events, while 20 a second are written", writes: manyEvents, reads: podWatches{}, divisor: 4},
}

// eventsCost is one side of a row. The times are for one list, or for all watches.
type eventsCost struct {
	controlPlane, weir time.Duration
	*samples
}

type eventsRun struct {
	*testbed
	admin *client.Client
	store *fakeevents.Store
	// writingCores is what the control plane uses for each kind of writes, and for being idle.
	writingCores map[eventWrites]float64
	serial       int // of the last written Event
}

func runEvents(ctx context.Context, s settings) error {
	options := cluster.Options{SingleAPIServer: true, Unseeded: true, AuditRules: `{"level":"None"}`}
	return withTestbed(ctx, s, options, (*testbed).measureEvents)
}

func (b *testbed) measureEvents(ctx context.Context) error {
	var text strings.Builder
	fmt.Fprintf(io.MultiWriter(b.out, &text), "`%s` on %s; %s Events in the namespace of the lists.\n",
		eventsCommand, currentConditions(), thousands(scale(b.settings, listedEvents)))
	store, err := fakeevents.OpenStore(ctx, b.Cluster)
	if err != nil {
		return err
	}
	defer store.Close()
	r := &eventsRun{
		testbed: b, admin: newClient(b.upstream.endpoint, cluster.AdminToken), store: store,
		writingCores: map[eventWrites]float64{}, serial: listedEvents,
	}
	defer r.admin.Close()
	if err := r.prepare(ctx); err != nil {
		return err
	}
	figures := newTable(io.MultiWriter(b.out, &text), "", "reading one pod's Events", "apiserver and etcd, CPU ms: direct", "with weir",
		"weir's own CPU ms", "median wait in ms: direct", "with weir", "weir's source")
	var verdicts strings.Builder
	goals := newTable(&verdicts, "Goals", "reading one pod's Events", "control plane", "wait", "weir's own CPU time")
	for _, row := range eventsRows {
		if !b.parts.MatchString(row.title) {
			continue
		}
		direct, proxied, err := r.measure(ctx, row)
		if err != nil {
			return fmt.Errorf("%s: %w", row.title, err)
		}
		figures.add(row.title, millis(direct.controlPlane), millis(proxied.controlPlane), millis(proxied.weir),
			millis(direct.latency.p50()), millis(proxied.latency.p50()), percentages(proxied.sources))
		goals.add(row.verdicts(direct, proxied)...)
	}
	fmt.Fprint(b.out, verdicts.String())
	if b.document == "" {
		return nil
	}
	return publish(b.document, eventsCommand, text.String())
}

// prepare gives Bob a job runner's permissions in both namespaces.
func (r *eventsRun) prepare(ctx context.Context) error {
	var errs []error
	for _, namespace := range []string{listedNamespace, watchedNamespace} {
		role, binding := runnerRole(rbacv1.Subject{Kind: rbacv1.UserKind, Name: "bob"})
		root := "/apis/rbac.authorization.k8s.io/v1/namespaces/" + namespace
		errs = append(errs, r.create(ctx, "/api/v1/namespaces", corev1.Namespace{ObjectMeta: named(namespace)}),
			r.create(ctx, root+"/roles", role), r.create(ctx, root+"/rolebindings", binding))
	}
	return errors.Join(append(errs, storeEvents(ctx, r.store, listedNamespace, scale(r.settings, listedEvents)), r.awaitIdleAPIServer(ctx))...)
}

// runnerRole returns the permissions of job runners in their namespace.
func runnerRole(runners ...rbacv1.Subject) (*rbacv1.Role, *rbacv1.RoleBinding) {
	role := &rbacv1.Role{ObjectMeta: named("runner"), Rules: []rbacv1.PolicyRule{
		{APIGroups: []string{""}, Resources: []string{"pods"}, Verbs: []string{"get", "list", "watch", "create", "delete"}},
		{APIGroups: []string{""}, Resources: []string{"events"}, Verbs: []string{"list", "watch"}},
	}}
	return role, &rbacv1.RoleBinding{ObjectMeta: role.ObjectMeta, RoleRef: rbacv1.RoleRef{Kind: "Role", Name: role.Name}, Subjects: runners}
}

func pastJob(number int) string { return fmt.Sprint("job-", number) }

// storeEvents replaces the Events of a namespace with those of past jobs. No weir may be running.
func storeEvents(ctx context.Context, store *fakeevents.Store, namespace string, count int) error {
	if err := store.Clear(ctx, namespace); err != nil {
		return err
	}
	return store.Fill(ctx, count, func(n int) *corev1.Event { return fakeevents.New(namespace, pastJob(n/eventsOfPod), n) })
}

// measure starts weir only after the other turns, so that its feed counts against it.
func (r *eventsRun) measure(ctx context.Context, row eventsRow) (direct, proxied eventsCost, err error) {
	if err := r.measureWrites(ctx, row); err != nil {
		return direct, proxied, err
	}
	if err := row.reads.reset(ctx, r); err != nil {
		return direct, proxied, err
	}
	if direct, err = r.turn(ctx, row, r.A.Direct(), nil); err != nil {
		return direct, proxied, err
	}
	if err := row.reads.reset(ctx, r); err != nil {
		return direct, proxied, err
	}
	weir, err := r.StartMeasured(ctx, "weir", nil, "--preload", "events")
	if err != nil {
		return direct, proxied, err
	}
	defer weir.Shutdown()
	if proxied, err = r.turn(ctx, row, weir.Endpoint(0), weir.PIDs()); err != nil {
		return direct, proxied, err
	}
	return direct, proxied, checkSmallReads(direct.samples, proxied.samples)
}

// measureWrites measures the row's writes without readers, unless an earlier row had the same.
func (r *eventsRun) measureWrites(ctx context.Context, row eventsRow) error {
	if _, isKnown := r.writingCores[row.writes]; isKnown {
		return nil
	}
	used, elapsed, err := r.meter(ctx, nil, func() error { return r.write(ctx, row.writes, scale(r.settings, eventsSample)) })
	if err == nil {
		r.writingCores[row.writes] = used[0].Seconds() / elapsed.Seconds()
	}
	return err
}

// meter returns the CPU time of the control plane and of weir. Garbage is collected first, as in measureGross.
func (r *eventsRun) meter(ctx context.Context, weir []int, load func() error) ([]time.Duration, time.Duration, error) {
	if err := r.A.CollectGarbage(ctx); err != nil {
		return nil, 0, err
	}
	return meterCPU([][]int{{r.A.Process().PID(), r.Etcd().PID()}, weir}, load)
}

func (r *eventsRun) turn(ctx context.Context, row eventsRow, server client.Endpoint, weir []int) (eventsCost, error) {
	runner := newClient(server, cluster.BobToken)
	defer runner.Close()
	load, err := row.reads.warmUp(ctx, r, runner, row.writes)
	if err != nil {
		return eventsCost{}, err
	}
	outcomes := newSamples()
	used, _, err := r.meter(ctx, weir, func() error { return load.run(outcomes) })
	if err != nil {
		return eventsCost{}, err
	}
	ofWrites := time.Duration(r.writingCores[row.writes] * float64(load.writing))
	each := time.Duration(load.divisor)
	return eventsCost{max(0, used[0]-ofWrites) / each, used[1] / each, outcomes}, nil
}

func (row eventsRow) verdicts(direct, proxied eventsCost) []any {
	wait := "-"
	switch {
	case row.isQuicker:
		wait = "quicker than directly: " + verdict(proxied.latency.p50() < direct.latency.p50())
	case row.wait > 0:
		wait = fmt.Sprintf("≤ %s: %s", row.wait, verdict(proxied.latency.p50() <= row.wait))
	}
	return []any{
		row.title, fmt.Sprintf("≤ 1/%d: %s", row.divisor, verdict(proxied.controlPlane*row.divisor <= direct.controlPlane)), wait,
		fmt.Sprintf("≤ 1/%d of the saving: %s", weirsShare, verdict(proxied.weir*weirsShare <= direct.controlPlane-proxied.controlPlane)),
	}
}
