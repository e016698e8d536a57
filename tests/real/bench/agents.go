// Creating agents: pods with a bound token that may read what a node agent reads.

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"golang.org/x/sync/errgroup"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// agentGroup has the agents' permissions, for users that are not service accounts.
const agentGroup = "agents"

// agent is a pod in the default namespace.
type agent struct {
	pod   string
	node  string
	token string
}

func (a agent) podPath() string { return "/api/v1/namespaces/default/pods/" + a.pod }

// nodeNames returns the names that `weir bench fill` gives to nodes.
func nodeNames(count int) []string {
	names := make([]string, count)
	for n := range names {
		names[n] = fmt.Sprintf("weir-bench-node-%05d", n)
	}
	return names
}

func named(name string) metav1.ObjectMeta { return metav1.ObjectMeta{Name: name} }

func newPod(name, node string) corev1.Pod {
	containers := []corev1.Container{{Name: "main", Image: "weir.test/main:1"}}
	return corev1.Pod{ObjectMeta: named(name), Spec: corev1.PodSpec{NodeName: node, Containers: containers}}
}

func post(ctx context.Context, admin *client.Client, path string, object any) ([]byte, error) {
	body, err := json.Marshal(object)
	if err != nil {
		return nil, err
	}
	response, err := admin.Write(ctx, http.MethodPost, path, body)
	return response.Body, err
}

// create creates one object.
func (b *testbed) create(ctx context.Context, path string, object any) error {
	return b.createEach(1, func(admin *client.Client, _ int) error {
		_, err := post(ctx, admin, path, object)
		return err
	})
}

// list returns all objects of a resource of the core group.
func (b *testbed) list(ctx context.Context, resource string) ([]client.Object, error) {
	admin := newClient(b.upstream.endpoint, cluster.AdminToken)
	defer admin.Close()
	response, err := admin.Send(ctx, client.Request{Path: "/api/v1/" + resource})
	if err != nil {
		return nil, err
	}
	var list struct{ Items []client.Object }
	err = json.Unmarshal(response.Body, &list)
	return list.Items, err
}

// createEach calls create for each number below count, several at a time.
func (b *testbed) createEach(count int, create func(admin *client.Client, n int) error) error {
	admin := newClient(b.upstream.endpoint, cluster.AdminToken)
	defer admin.Close()
	return inParallel(count, 16, func(n int) error { return create(admin, n) })
}

// inParallel calls task for each number below count, at most limit at a time, and returns the first error.
func inParallel(count, limit int, task func(n int) error) error {
	var group errgroup.Group
	group.SetLimit(limit)
	for n := range count {
		group.Go(func() error { return task(n) })
	}
	return group.Wait()
}

// createAgentRole grants the agents' permissions to agentGroup and to the service accounts of the default namespace.
func (b *testbed) createAgentRole(ctx context.Context) error {
	const root = "/apis/rbac.authorization.k8s.io/v1/"
	read := []string{"get", "list", "watch"}
	role := rbacv1.ClusterRole{ObjectMeta: named("agent"), Rules: []rbacv1.PolicyRule{
		{Verbs: read, APIGroups: []string{""}, Resources: []string{"pods", "nodes", "services", "namespaces"}},
		{Verbs: read, APIGroups: []string{"discovery.k8s.io"}, Resources: []string{"endpointslices"}},
	}}
	if err := b.create(ctx, root+"clusterroles", role); err != nil {
		return err
	}
	return b.create(ctx, root+"clusterrolebindings", rbacv1.ClusterRoleBinding{
		ObjectMeta: named("agent"),
		RoleRef:    rbacv1.RoleRef{Kind: "ClusterRole", Name: role.Name},
		Subjects:   []rbacv1.Subject{{Kind: "Group", Name: agentGroup}, {Kind: "Group", Name: "system:serviceaccounts:default"}},
	})
}

// createAgents creates a service account, and for each node a pod and a token that is bound to it.
func (b *testbed) createAgents(ctx context.Context, account string, nodes []string) ([]agent, error) {
	const root = "/api/v1/namespaces/default/"
	if err := b.create(ctx, root+"serviceaccounts", corev1.ServiceAccount{ObjectMeta: named(account)}); err != nil {
		return nil, err
	}
	agents := make([]agent, len(nodes))
	return agents, b.createEach(len(nodes), func(admin *client.Client, n int) error {
		pod := newPod(fmt.Sprint(account, "-", n), nodes[n])
		pod.Spec.ServiceAccountName = account
		if _, err := post(ctx, admin, root+"pods", pod); err != nil {
			return err
		}
		var request authenticationv1.TokenRequest
		request.Spec.BoundObjectRef = &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: pod.Name}
		body, err := post(ctx, admin, root+"serviceaccounts/"+account+"/token", request)
		if err == nil {
			err = json.Unmarshal(body, &request)
		}
		agents[n] = agent{pod: pod.Name, node: nodes[n], token: request.Status.Token}
		return err
	})
}
