// The namespace of job runners, and their pods.

package kubemark

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	// JobsNamespace has the runners' service accounts and the pods of their jobs.
	JobsNamespace = "jobs"
	job           = "job"
)

// AddJobRunners creates the namespace, and returns a token for each runner's service account. The accounts have no permissions.
func (c *Cluster) AddJobRunners(ctx context.Context, runners ...string) (map[string]string, error) {
	core := c.Admin.CoreV1()
	errs := []error{
		create(ctx, core.Namespaces().Create, &corev1.Namespace{ObjectMeta: named(JobsNamespace)}), c.createPodInputs(ctx, JobsNamespace, job),
	}
	tokens := map[string]string{}
	for _, runner := range runners {
		errCreate := create(ctx, core.ServiceAccounts(JobsNamespace).Create, &corev1.ServiceAccount{ObjectMeta: named(runner)})
		token, errToken := c.token(ctx, JobsNamespace, runner, nil)
		tokens[runner], errs = token, append(errs, errCreate, errToken)
	}
	return tokens, errors.Join(errs...)
}

// JobPod returns a pod like those of the apps, which does not restart.
func JobPod(name string) *corev1.Pod {
	template := podTemplate(job)
	template.Spec.RestartPolicy = corev1.RestartPolicyNever
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: JobsNamespace, Name: name, Labels: template.Labels}, Spec: template.Spec}
}

// StartJobs creates the pods of these jobs, and waits until they run.
func (c *Cluster) StartJobs(ctx context.Context, names []string) error {
	pods, err := c.observePods(ctx)
	if err != nil {
		return err
	}
	defer pods.stop()
	for _, name := range names {
		if err := create(ctx, c.Admin.CoreV1().Pods(JobsNamespace).Create, JobPod(name)); err != nil {
			return err
		}
	}
	_, err = c.awaitPods(ctx, pods, len(names), 0)
	return err
}

// DeleteJobs deletes the pods of all jobs, and waits until their kubelets have confirmed it.
func (c *Cluster) DeleteJobs(ctx context.Context) error {
	pods := c.Admin.CoreV1().Pods(JobsNamespace)
	if err := pods.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}); err != nil {
		return err
	}
	return c.Await(ctx, "the end of the jobs", func() error {
		left, err := pods.List(ctx, metav1.ListOptions{Limit: 1})
		if err == nil && len(left.Items) > 0 {
			err = errors.New(left.Items[0].Name + " still exists")
		}
		return err
	})
}
