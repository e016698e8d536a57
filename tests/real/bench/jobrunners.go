// Job runners, which send the requests of Airflow and of GitLab Runner while a job's pod starts.

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/fakeevents"
	"weir.dev/tests/real/internal/kubemark"
)

const (
	// These name the service accounts and the user agents.
	airflowRunner = "airflow"
	gitLabRunner  = "gitlab-runner"

	airflowInterval = 5 * time.Second
	gitLabInterval  = 3 * time.Second

	// startDelay stands for a new node or an image pull. A scheduling gate holds the pod for so long.
	startDelay = 20 * time.Second
	// startLimit ends the wait for a pod.
	startLimit = 2 * time.Minute

	jobPods = "/api/v1/namespaces/" + kubemark.JobsNamespace + "/pods"
)

type jobRunners struct {
	cluster *kubemark.Cluster
	tokens  map[string]string
	gitLab  *client.Client
	// running has the jobs that can end, the oldest first.
	running chan string
	// lists gets the outcomes of the lists of Events.
	lists  atomic.Pointer[samples]
	tasks  *errgroup.Group
	finish context.CancelFunc
}

// startJobRunners begins a job in each jobInterval, and ends the oldest. The runners take turns.
func startJobRunners(ctx context.Context, c *kubemark.Cluster, tokens map[string]string, running []string) *jobRunners {
	r := &jobRunners{cluster: c, tokens: tokens, running: make(chan string, len(running))}
	r.gitLab = client.New(c.Endpoint(), tokens[gitLabRunner], gitLabRunner).WithAccept(client.Protobuf)
	r.lists.Store(newSamples())
	for _, name := range running {
		r.running <- name
	}
	r.tasks, ctx = errgroup.WithContext(ctx)
	beginning, finish := context.WithCancel(ctx)
	r.finish = finish
	r.tasks.Go(func() error {
		for n, began := 0, time.Now(); sleep(beginning, time.Until(began.Add(time.Duration(n)*jobInterval))) == nil; n++ {
			r.tasks.Go(func() error { return r.replaceJob(ctx, n) })
		}
		return nil
	})
	return r
}

// stop waits until the jobs that have begun run, and returns the first failure of any request.
func (r *jobRunners) stop() error {
	defer r.gitLab.Close()
	r.finish()
	return r.tasks.Wait()
}

func (r *jobRunners) replaceJob(ctx context.Context, number int) error {
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	// Without this offset, all of GitLab Runner's polls would come at the same moments. Each side gets the same offsets.
	if err := sleep(ctx, time.Duration(rand.New(rand.NewPCG(1, uint64(number))).Int64N(int64(gitLabInterval)))); err != nil {
		return err
	}
	name := fmt.Sprint("next-", number)
	runner, interval, list := r.gitLab, gitLabInterval, eventsLister(r.listAsGitLab)
	if number%2 == 0 {
		// Each of Airflow's tasks is a process, with a connection of its own.
		runner = client.NewHTTP1(r.cluster.Endpoint(), r.tokens[airflowRunner], airflowRunner)
		defer runner.Close()
		interval, list = airflowInterval, r.airflowLister(runner)
	}
	select {
	case oldest := <-r.running:
		if _, err := runner.Write(ctx, http.MethodDelete, jobPods+"/"+oldest, nil); err != nil {
			return err
		}
	case <-ctx.Done():
		return fmt.Errorf("no job is running: %w", ctx.Err())
	}
	pod := kubemark.JobPod(name)
	pod.Spec.SchedulingGates = []corev1.PodSchedulingGate{{Name: "weir.test/slow-start"}}
	if _, err := post(ctx, runner, jobPods, pod); err != nil {
		return err
	}
	start, ctx := errgroup.WithContext(ctx)
	start.Go(func() error { return r.openGate(ctx, name) })
	start.Go(func() error { return awaitRunning(ctx, runner, name, interval, list) })
	if err := start.Wait(); err != nil {
		return fmt.Errorf("%s of %s: %w", name, runner.Agent, err)
	}
	r.running <- name
	return nil
}

func (r *jobRunners) openGate(ctx context.Context, pod string) error {
	if err := sleep(ctx, startDelay); err != nil {
		return err
	}
	patch := []byte(`{"spec":{"schedulingGates":null}}`)
	_, err := r.cluster.Admin.CoreV1().Pods(kubemark.JobsNamespace).Patch(ctx, pod, types.MergePatchType, patch, metav1.PatchOptions{})
	return err
}

// eventsLister lists the Events of a pod.
type eventsLister func(ctx context.Context, pod string) error

// awaitRunning gets the pod and lists its Events in each interval.
func awaitRunning(ctx context.Context, runner *client.Client, pod string, interval time.Duration, list eventsLister) error {
	for {
		phase, err := podPhase(ctx, runner, pod)
		if err != nil || phase == corev1.PodRunning {
			return err
		}
		if err := list(ctx, pod); err != nil {
			return err
		}
		if err := sleep(ctx, interval); err != nil {
			return err
		}
	}
}

func podPhase(ctx context.Context, runner *client.Client, name string) (corev1.PodPhase, error) {
	response, err := runner.Write(ctx, http.MethodGet, jobPods+"/"+name, nil)
	if err != nil {
		return "", err
	}
	var pod corev1.Pod
	if response.Header.Get("Content-Type") != client.Protobuf {
		err = json.Unmarshal(response.Body, &pod)
		return pod.Status.Phase, err
	}
	envelope, err := client.OpenEnvelope(response.Body)
	if err == nil {
		err = pod.Unmarshal(envelope.Raw)
	}
	return pod.Status.Phase, err
}

// listAsGitLab sends a consistent list of the pod's warnings.
func (r *jobRunners) listAsGitLab(ctx context.Context, pod string) error {
	sent := time.Now()
	header, err := get(ctx, r.gitLab, fakeevents.OfPod(kubemark.JobsNamespace, pod)+",type%3DWarning", nil)
	r.lists.Load().record(sent, header, err)
	return err
}

// airflowLister returns a function whose first list is consistent. The next is not older than the last Event or else the last list.
func (r *jobRunners) airflowLister(task *client.Client) eventsLister {
	var options string
	return func(ctx context.Context, pod string) error {
		sent := time.Now()
		header, list, err := listEvents(ctx, task, fakeevents.OfPod(kubemark.JobsNamespace, pod)+options)
		r.lists.Load().record(sent, header, err)
		options = notOlderThan(list.Metadata.ResourceVersion)
		if err != nil || len(list.Items) == 0 {
			return err
		}
		last, err := client.ParseObject(list.Items[len(list.Items)-1])
		options = notOlderThan(last.Metadata.ResourceVersion)
		return err
	}
}
