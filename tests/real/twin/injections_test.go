// How each fault is made, and how the test sees that it has taken hold.

package twin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/rest"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// An apiserver that is told to stop reports that it is not ready, and serves for shutdownDelay. Open watches then keep it
// alive until it is killed.
const (
	shutdownDelay = 10 * time.Second
	shutdownGrace = 20 * time.Second
)

func shutDownA(p *plane) func() {
	exited := p.background(func(context.Context) { p.A.Process().Shutdown(shutdownGrace) })
	return func() {
		exited()
		p.must(p.A.Start(p.t.Context()))
	}
}

func freezeA(p *plane) func() { return freeze(p, p.A.Process()) }

func pauseEtcd(p *plane) func() { return freeze(p, p.Etcd()) }

func freeze(p *plane, process *cluster.Process) func() {
	p.must(process.Stop())
	return func() { p.must(process.Continue()) }
}

func cutAFromEtcd(p *plane) func() {
	p.A.EtcdRelay.Stall(true)
	return func() { p.A.EtcdRelay.Stall(false) }
}

func balancerAvoidsA(p *plane) error {
	if !p.balancer.avoidsA.Load() {
		return errors.New("the balancer still uses instance A")
	}
	return nil
}

// refuseConnections makes the balancer close new connections, as HAProxy does when no apiserver is ready. Open ones go on.
func refuseConnections(p *plane) func() {
	p.balancer.relay.Refuse(true)
	return func() { p.balancer.relay.Refuse(false) }
}

func balancerRefuses(p *plane) error {
	c := client.New(p.balancer.endpoint, cluster.AdminToken, "twin/fixture")
	defer c.Close()
	if code := status(p.t.Context(), c, getConfigMap, wait.Timeout); code != 0 {
		return fmt.Errorf("a request on a new connection gets %d", code)
	}
	return nil
}

func killBoth(p *plane) func() {
	p.A.Process().Kill()
	p.B.Process().Kill()
	return func() {
		var group errgroup.Group
		for _, instance := range p.Instances {
			group.Go(func() error { return instance.Start(p.t.Context()) })
		}
		p.must(group.Wait())
	}
}

func noneIsReady(p *plane) error {
	for _, instance := range p.Instances {
		if isReady(p.t.Context(), p.connect(instance, cluster.AdminToken)) {
			return fmt.Errorf("instance %s is ready", instance.Name)
		}
	}
	return nil
}

const etcdStall = 500 * time.Millisecond

// slowEtcdDown stalls etcd for half of each second, as a saturated disk does.
func slowEtcdDown(p *plane) func() {
	return p.background(func(ctx context.Context) {
		repeat(ctx, time.Second-etcdStall, func() {
			_ = p.Etcd().Stop() // writesAreSlow notices a failure
			wait.Sleep(ctx, etcdStall)
			_ = p.Etcd().Continue()
		})
	})
}

func writesAreSlow(p *plane) error {
	began := time.Now()
	p.create(inNamespace+"/serviceaccounts", `{"metadata":{"generateName":"timed-"}}`)
	if took := time.Since(began); took < etcdStall/2 {
		return fmt.Errorf("a write took %s", took)
	}
	return nil
}

const (
	flowControl   = "/apis/flowcontrol.apiserver.k8s.io/v1"
	weirSubject   = `{"kind":"User","user":{"name":"` + weirUser + `"}}`
	clientSubject = `{"kind":"Group","group":{"name":"system:serviceaccounts:` + namespace + `"}}`
)

// overload puts the subject into a priority level that is full. A level without shares has one seat, which the hog takes.
func overload(subject string) injection {
	return func(p *plane) func() {
		p.create(flowControl+"/prioritylevelconfigurations", `{"metadata":{"name":"overloaded"},"spec":{"type":"Limited",
			"limited":{"nominalConcurrencyShares":0,"borrowingLimitPercent":0,"limitResponse":{"type":"Reject"}}}}`)
		p.create(flowControl+"/flowschemas", fmt.Sprintf(`{"metadata":{"name":"overloaded"},"spec":{
			"priorityLevelConfiguration":{"name":"overloaded"},"matchingPrecedence":100,"rules":[{
			"subjects":[%s,{"kind":"User","user":{"name":%q}}],
			"nonResourceRules":[{"verbs":["*"],"nonResourceURLs":["*"]}],
			"resourceRules":[{"verbs":["*"],"apiGroups":["*"],"resources":["*"],"namespaces":["*"],"clusterScope":true}]}]}}`,
			subject, hogUser))
		for _, instance := range p.Instances {
			hog(p, instance.Direct())
		}
		return func() { p.write(http.MethodDelete, flowControl+"/flowschemas/overloaded", "") }
	}
}

// hog keeps starting writes whose bodies never come. One is not enough: it may be rejected, or precede the flow schema.
func hog(p *plane, instance client.Endpoint) {
	httpClient, err := rest.HTTPClientFor(route{endpoint: instance}.config(hogUser))
	p.must(err)
	p.background(func(ctx context.Context) {
		repeat(ctx, time.Second, func() {
			body, _ := io.Pipe()
			context.AfterFunc(ctx, func() { body.Close() })
			go func() {
				if response, err := httpClient.Post(instance.URL+inNamespace+"/configmaps", "application/json", body); err == nil {
					response.Body.Close()
				}
			}()
		})
	})
}

func weirIsRejected(p *plane) error { return isRejected(p, weirUser) }

func clientsAreRejected(p *plane) error { return isRejected(p, p.token) }

func isRejected(p *plane, token string) error {
	for _, instance := range p.Instances {
		if code := status(p.t.Context(), p.connect(instance, token), getConfigMap, wait.Timeout); code != http.StatusTooManyRequests {
			return fmt.Errorf("instance %s responds with %d", instance.Name, code)
		}
	}
	return nil
}

// admitEverything registers a policy webhook for all resources, with Gatekeeper's timeout. It leaves out the fixture's writes.
func admitEverything(failurePolicy string) func(*plane) {
	return func(p *plane) {
		p.create("/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations", fmt.Sprintf(`{"metadata":{"name":"policy"},
			"webhooks":[{"name":"policy.weir.test","clientConfig":%s,"failurePolicy":%q,"timeoutSeconds":3,
			"sideEffects":"None","admissionReviewVersions":["v1"],
			"matchConditions":[{"name":"clients","expression":"!('system:masters' in request.userInfo.groups)"}],
			"rules":[{"operations":["CREATE","UPDATE"],"apiGroups":["*"],"apiVersions":["*"],"resources":["*"]}]}]}`,
			p.webhooks.clientConfig(admission), failurePolicy))
	}
}

func convertByWebhook(p *plane) {
	p.write(http.MethodPatch, definitions+"/widgets.twin.weir.test", fmt.Sprintf(`{"spec":{"conversion":{"strategy":"Webhook",
		"webhook":{"conversionReviewVersions":["v1"],"clientConfig":%s}}}}`, p.webhooks.clientConfig(conversion)))
}

func hang(hook webhook) injection { return breakWebhook(hook, true) }

func fail(hook webhook) injection { return breakWebhook(hook, false) }

func breakWebhook(hook webhook, hangs bool) injection {
	return func(p *plane) func() {
		o := &outage{webhook: hook, hangs: hangs, ended: make(chan struct{})}
		p.webhooks.outage.Store(o)
		return func() {
			p.webhooks.outage.Store(nil)
			close(o.ended)
		}
	}
}

// Requests that depend on a webhook.
var (
	getConfigMap = client.Request{Path: inNamespace + "/configmaps/" + stamped}
	getWidget    = client.Request{Path: convertedWidgets + "/" + stamped}
	dryRun       = client.Request{
		Method: http.MethodPost, Path: inNamespace + "/configmaps?dryRun=All",
		Header: http.Header{"Content-Type": {"application/json"}}, Body: []byte(named("dry")),
	}
)

// webhookStops checks that the broken webhook is called, and that at each instance the clients' request fails or takes seconds.
func webhookStops(request client.Request) func(*plane) error {
	return func(p *plane) error {
		for _, instance := range p.Instances {
			if code := status(p.t.Context(), p.connect(instance, p.token), request, 2*time.Second); code/100 == 2 {
				return fmt.Errorf("instance %s responds with %d", instance.Name, code)
			}
		}
		if p.webhooks.outage.Load().calls.Load() == 0 {
			return errors.New("the webhook was not called")
		}
		return nil
	}
}

func killShard(p *plane) func() {
	only := p.weirs[sharded].Node(0, 0)
	only.Kill()
	return func() {
		p.must(only.Start())
		p.must(only.AwaitReady(p.t.Context(), waitTimeout))
	}
}

func shardIsMissing(p *plane) error {
	metrics, err := p.weirs[sharded].Proxies[0].Metrics(p.t.Context())
	if err == nil && metrics.Sum("weir_holes") == 0 {
		err = errors.New("the proxy has a node for every shard")
	}
	return err
}

// addBallast creates 50 MB of config maps in a namespace that no client reads.
func addBallast(p *plane) func() {
	p.create("/api/v1/namespaces", named("ballast"))
	body := fmt.Sprintf(`{"metadata":{"generateName":"ballast-"},"data":{"text":%q}}`, strings.Repeat("x", 500_000))
	for range 100 {
		p.create("/api/v1/namespaces/ballast/configmaps", body)
	}
	return func() { p.write(http.MethodDelete, "/api/v1/namespaces/ballast/configmaps", "") }
}

func mirrorIsAbandoned(p *plane) error {
	for name, fleet := range p.weirs {
		c := client.New(fleet.Proxies[0].Endpoint(), cluster.AdminToken, "twin/fixture").WithAccept("application/vnd.kubernetes.protobuf")
		response, err := c.Send(p.t.Context(), client.Request{Path: inNamespace + "/configmaps?resourceVersion=0"})
		c.Close()
		if source := response.Header.Get(client.AnsweredByHeader); source != "passed; not mirrored" {
			return errors.Join(err, fmt.Errorf("%s: %s is %q", name, client.AnsweredByHeader, source))
		}
	}
	return nil
}
