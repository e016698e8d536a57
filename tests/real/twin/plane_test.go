// The control plane of one trial.

package twin

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/fakekubelet"
	"weir.dev/tests/real/internal/wait"
)

// user is the identity of a trial's clients.
type user string

const (
	serviceAccount user = ""
	// The authentication webhook knows this token, and RBAC authorizes its user.
	authenticatedByWebhook user = "authenticated-by-webhook"
	// The token file knows this token, and the authorization webhook authorizes its user.
	authorizedByWebhook user = "authorized-by-webhook"
)

// These users have their names as tokens. weir's is not in system:masters, which priority and fairness exempts.
const (
	weirUser = "weir-reader"
	hogUser  = "hog"
)

// plane is etcd, two apiservers, a load balancer, webhooks and a kubelet, with objects that keep changing.
type plane struct {
	*cluster.Cluster
	t        *testing.T
	admin    *client.Client // of instance B
	balancer *balancer
	webhooks *webhooks
	kubelet  *fakekubelet.Kubelet
	// token is the clients' credential.
	token string
	// shardSelector selects the half of all config maps that has the stamped one.
	shardSelector string
	weirs         map[routeName]*cluster.Fleet
	stopChanges   func()
	// pythonAddress is the address of clients.py, which all trials share.
	pythonAddress string
}

func startPlane(t *testing.T, u user, pythonAddress string) *plane {
	p := &plane{t: t, webhooks: startWebhooks(t), token: string(u), weirs: map[routeName]*cluster.Fleet{}, pythonAddress: pythonAddress}
	var err error
	p.Cluster, err = cluster.Start(t.Context(), cluster.Options{
		NoWeir: true, Unseeded: true, Lagging: true, DefaultHistory: true,
		AuditRules:        `{"level":"None"}`,
		AuthorizationMode: "Node,RBAC,Webhook",
		Users: []string{
			fmt.Sprintf("%[1]s,%[1]s,%[1]s", weirUser),
			fmt.Sprintf("%[1]s,%[1]s,%[1]s,clients", hogUser),
			fmt.Sprintf("%[1]s,%[1]s,%[1]s", authorizedByWebhook),
		},
		Flags: append(p.webhooks.flags(t),
			// Admission webhooks see access reviews, as before Kubernetes 1.37.
			"--feature-gates", "ShardedListAndWatch=true,ExcludeAdmissionWebhookVirtualResources=false",
			"--shutdown-delay-duration", shutdownDelay.String()),
	})
	p.must(err)
	t.Cleanup(p.Close)
	t.Logf("logs in %s", p.Dir)
	p.admin = p.connect(p.B, cluster.AdminToken)
	p.admin.Get(t, "/readyz") // connects before startRoutes makes B's relay refuse
	p.kubelet = fakekubelet.New(p.Dir)
	t.Cleanup(p.kubelet.Close)
	p.createObjects()
	if u == serviceAccount {
		var issued authenticationv1.TokenRequest
		p.must(json.Unmarshal(p.create(inNamespace+"/serviceaccounts/client/token", `{"spec":{}}`), &issued))
		p.token = issued.Status.Token
	}
	p.balancer = startBalancer(p)
	p.stopChanges = p.background(p.changeObjects)
	return p
}

// must ends the test on an error of the fixture.
func (p *plane) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// connect returns a client of one instance, which outlives its restart.
func (p *plane) connect(instance *cluster.Instance, token string) *client.Client {
	c := client.New(instance.Relayed(), token, "twin/fixture")
	p.t.Cleanup(c.Close)
	return c
}

// write retries, because an apiserver learns of a new definition or namespace a little later.
func (p *plane) write(method, path, body string) []byte {
	p.t.Helper()
	var response client.Response
	wait.Eventually(p.t, method+" "+path, wait.Timeout, func() (err error) {
		response, err = p.admin.Write(p.t.Context(), method, path, []byte(body))
		return err
	})
	return response.Body
}

func (p *plane) create(path, body string) []byte {
	p.t.Helper()
	return p.write(http.MethodPost, path, body)
}

// background runs a task until the test ends or stop is called.
func (p *plane) background(task func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(p.t.Context())
	var group sync.WaitGroup
	group.Go(func() { task(ctx) })
	stop = func() {
		cancel()
		group.Wait()
	}
	p.t.Cleanup(stop)
	return stop
}

// repeat calls step, with a pause after each call, until ctx is done.
func repeat(ctx context.Context, pause time.Duration, step func()) {
	for ctx.Err() == nil {
		step()
		wait.Sleep(ctx, pause)
	}
}

// status sends a request and returns the status code, or 0 if no response came in time.
func status(ctx context.Context, c *client.Client, request client.Request, timeout time.Duration) int {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	response, err := c.Send(ctx, request)
	if err != nil {
		return 0
	}
	return response.Status
}
