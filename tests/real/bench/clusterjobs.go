// The phase jobs of the cluster subcommand: a namespace in which short jobs start and end all the time. It has a table of its own.

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/fakeevents"
	"weir.dev/tests/real/internal/kubemark"
)

const (
	// jobsSection marks the table in the document.
	jobsSection = "CLUSTER_PHASES=" + jobsPhase + " " + clusterCommand

	jobsAtATime = 200
	jobLifetime = 5 * time.Minute
	jobInterval = jobLifetime / jobsAtATime
	// anHourOfEvents is what those jobs leave within the Events' time to live.
	anHourOfEvents = int(time.Hour/jobInterval) * eventsOfPod
	// jobsWarmUp lets the number of starting jobs settle, and each of three weirs see enough lists to start its mirror.
	jobsWarmUp = 75 * time.Second
	jobsTime   = time.Minute
)

var jobsLayout = tableLayout{
	command: jobsSection,
	names:   []string{"load", "side"},
	figures: slices.Concat(
		[]string{"apiserver: CPU s", "etcd: CPU s"}, priceColumns,
		[]string{"lists of Events", "at the apiserver", "their wait in ms: median", "99th percentile"},
	),
	loads: []string{jobsPhase},
}

// jobsRun is the phase's state across the sides.
type jobsRun struct {
	store  *fakeevents.Store
	tokens map[string]string // by runner
	table  tableRun
}

// runJobs gives each side a turn of its own, so that the namespace's Events add nothing to the other phases. It returns only the
// errors that end the benchmark.
func (r *clusterRun) runJobs(ctx context.Context) error {
	sides := r.plan.sidesWithJobs()
	if len(sides) == 0 {
		return nil
	}
	store, err := fakeevents.OpenStore(ctx, r.cluster.Plane)
	if err != nil {
		return err
	}
	defer store.Close()
	jobs, faults := &jobsRun{store: store, table: jobsLayout.newRun(r.table.conditions, r.table.Setup)}, len(r.faults)
	if jobs.tokens, err = r.addJobRunners(ctx); err != nil {
		return err
	}
	for _, side := range sides {
		t := &clusterTurn{clusterRun: r, size: r.plan.nodes, side: side}
		if err := t.runJobs(ctx, jobs); err != nil {
			t.fail(fmt.Errorf("%s: %w", jobsPhase, err))
		}
		if err := errors.Join(r.cluster.Stop(), ctx.Err()); err != nil {
			return err
		}
	}
	fmt.Printf("\n%s", jobsLayout.render(jobs.table))
	if len(r.faults) == faults {
		if err := jobsLayout.publishRun(r.plan.document, jobs.table); err != nil {
			return err
		}
	}
	return store.Clear(ctx, kubemark.JobsNamespace)
}

func (r *clusterRun) addJobRunners(ctx context.Context) (map[string]string, error) {
	tokens, err := r.cluster.AddJobRunners(ctx, airflowRunner, gitLabRunner)
	if err != nil {
		return nil, err
	}
	var accounts []rbacv1.Subject
	for name := range tokens {
		accounts = append(accounts, rbacv1.Subject{Kind: rbacv1.ServiceAccountKind, Namespace: kubemark.JobsNamespace, Name: name})
	}
	role, binding := runnerRole(accounts...)
	_, errRole := r.cluster.Admin.RbacV1().Roles(kubemark.JobsNamespace).Create(ctx, role, metav1.CreateOptions{})
	_, errBinding := r.cluster.Admin.RbacV1().RoleBindings(kubemark.JobsNamespace).Create(ctx, binding, metav1.CreateOptions{})
	return tokens, errors.Join(errRole, errBinding)
}

func (t *clusterTurn) runJobs(ctx context.Context, jobs *jobsRun) error {
	first := make([]string, scale(t.settings, jobsAtATime))
	for n := range first {
		first[n] = fmt.Sprint("first-", n)
	}
	// The first jobs' start adds about as many as are left out here.
	if err := storeEvents(ctx, jobs.store, kubemark.JobsNamespace, scale(t.settings, anHourOfEvents)-len(first)*eventsOfPod); err != nil {
		return err
	}
	if err := t.start(ctx, true); err != nil {
		return err
	}
	if err := t.cluster.StartJobs(ctx, first); err != nil {
		return err
	}
	readiness, err := t.cluster.Readiness(ctx)
	if err != nil {
		return err
	}
	runners := startJobRunners(ctx, t.cluster, jobs.tokens, first)
	m, lists, errMeasure := t.measureJobs(ctx, runners)
	if err := errors.Join(errMeasure, runners.stop(), t.cluster.CheckStayedReady(ctx, readiness), t.cluster.DeleteJobs(ctx)); err != nil {
		return err
	}
	row := jobsRow(t.side.name, m, lists)
	fmt.Printf("\n%s%s    the lists of Events were answered by: %s\n", row, m.Report(), percentages(lists.sources))
	jobs.table.Rows = append(jobs.table.Rows, row)
	return nil
}

func (t *clusterTurn) measureJobs(ctx context.Context, runners *jobRunners) (m *kubemark.Measurement, lists *samples, err error) {
	if err := sleep(ctx, jobsWarmUp); err != nil {
		return nil, nil, err
	}
	lists = newSamples()
	m, err = t.measure(ctx, jobsPhase, func() error {
		runners.lists.Store(lists)
		defer runners.lists.Store(newSamples())
		return sleep(ctx, scale(t.settings, jobsTime))
	})
	return m, lists, err
}

func jobsRow(side string, m *kubemark.Measurement, lists *samples) runRow {
	passed := m.Count(func(e audit.Entry) bool {
		return e.Verb == "list" && e.ObjectRef.Resource == "events" && slices.Contains([]kubemark.Caller{airflowRunner, gitLabRunner}, kubemark.CallerOf(e))
	})
	return runRow{
		Names: []string{jobsPhase, side},
		Figures: slices.Concat(
			[]string{cpuCell(m, kubemark.APIServer), cpuCell(m, kubemark.Etcd)}, priceCells(m),
			[]string{thousands(len(lists.latency)), thousands(passed), millis(lists.latency.p50()), millis(lists.latency.p99())},
		),
	}
}
