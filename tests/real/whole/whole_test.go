// The phases of the jobs whole and whole-faults.

package whole

import (
	"slices"
	"testing"
	"time"

	"weir.dev/tests/real/internal/kubemark"
	"weir.dev/tests/real/internal/wait"
)

func TestCluster(t *testing.T) {
	runPhase(t, "idle", kubemark.Kubeadm, (*phase).idle)
	runPhase(t, "crash-of-one-weir", kubemark.Kubeadm, (*phase).crashOneWeir)
	// weir keeps its connections when the certificate's files change, so it must start with the certificate that expires.
	expiring := kubemark.Kubeadm
	expiring.CertificateLifetime = time.Minute
	runPhase(t, "expired-certificate", expiring, (*phase).expireCertificate)
	// With two processes, the fixed reviews would hide one for each watch of so few nodes.
	runPhase(t, "outage", kubemark.Setup{Servers: 1}, func(p *phase) { p.outage(40 * time.Second) })
}

func TestFaults(t *testing.T) {
	runPhase(t, "cut-off-dropped", kubemark.Kubeadm, func(p *phase) { p.cutOff(kubemark.Drop) })
	runPhase(t, "cut-off-refused", kubemark.Kubeadm, func(p *phase) { p.cutOff(kubemark.Refuse) })
	runPhase(t, "loss-of-all-weirs", kubemark.Kubeadm, (*phase).loseAllWeirs)
	runPhase(t, "managed-idle", kubemark.Managed, (*phase).idle)
	runPhase(t, "sharded-crash", kubemark.Sharded, func(p *phase) { p.outage(2 * time.Second) })
	runPhase(t, "sharded-long-outage", kubemark.Sharded, func(p *phase) { p.outage(2 * time.Minute) })
}

func (p *phase) idle() {
	m := p.measure(func() error {
		wait.Sleep(p.ctx, 2*kubemark.CheckInterval)
		return p.ctx.Err()
	})
	p.checkIdleLoad(m)
	for _, program := range programs {
		if p.UsesWeir(program) {
			p.checkNoMove(m, program)
		}
		p.checkAt(program, p.UsualSource(program))
	}
}

// canaryStride puts a new pod on every fifth node after an outage.
const canaryStride = 5

func (p *phase) canariesAfterOutage() int { return (p.Nodes + canaryStride - 1) / canaryStride }

// outage has no balancer, so weir meets the apiserver while that starts.
func (p *phase) outage(absence time.Duration) {
	var canaries *kubemark.Canaries
	m := p.measure(func() (err error) {
		if err := p.Outage(p.ctx, absence); err != nil {
			return err
		}
		ready := time.Now()
		if canaries, err = p.CreateCanaries(p.ctx, canaryStride); err != nil {
			return err
		}
		// Every informer's backoff ends within this minute.
		wait.Sleep(p.ctx, time.Until(ready.Add(time.Minute)))
		return p.ctx.Err()
	})
	p.checkNoMove(m, programs...)
	p.checkRecoveryLoad(m)
	p.checkNoBlame(m)
	starts, err := canaries.Finish(p.ctx)
	p.must(err)
	p.Log("after the outage, pods started in", starts)
}

func (p *phase) crashOneWeir() {
	m := p.measure(func() error {
		crashed := time.Now()
		if err := p.KillWeirs(p.ctx, 1); err != nil {
			return err
		}
		// Every forwarder checks once before the process is replaced.
		wait.Sleep(p.ctx, time.Until(crashed.Add(kubemark.CheckInterval)))
		return p.StartWeirs(p.ctx)
	})
	if !slices.ContainsFunc(m.NodeRequests, kubemark.NodeRequest.IsOpenedWatch) {
		p.Error("the crash has ended no watch")
	}
	// The goal is 400 of 4,500. The other process has every mirror, so no fixed part is needed.
	p.atMost("the nodes' watches at the apiserver", m.Count(isNodeWatch), p.Watches/10)
	p.must(p.awaitMove(programs, atWeir...))
}

func (p *phase) expireCertificate() {
	m := p.measure(func() error {
		if err := p.awaitMove([]kubemark.Caller{kubemark.Kubelet}, kubemark.FromAPIServer); err != nil {
			return err
		}
		p.checkNodesWork()
		if err := p.IssueFrontProxyCertificate(time.Hour); err != nil {
			return err
		}
		return p.awaitMove([]kubemark.Caller{kubemark.Kubelet}, atWeir...)
	})
	// kube-proxies have tokens, and need no front-proxy certificate.
	p.checkNoMove(m, kubemark.KubeProxy)
}

func (p *phase) cutOff(verdict kubemark.Verdict) {
	p.must(p.CutOffWeir(verdict))
	p.measure(func() error { return p.awaitMove(programs, kubemark.FromAPIServer) })
	p.checkNodesWork()
	p.must(p.ReconnectWeir())
	p.measure(func() error { return p.awaitMove(programs, atWeir...) })
}

func (p *phase) loseAllWeirs() {
	m := p.measure(func() error {
		if err := p.KillWeirs(p.ctx, p.Setup.Servers); err != nil {
			return err
		}
		return p.awaitMove(programs, kubemark.FromAPIServer)
	})
	// Every watch moves once. One that the apiserver cannot resume takes a second request.
	p.atMost("the nodes' watches and lists at the apiserver", m.Count(isNodeWatch)+m.Count(isNodeList), 2*p.Watches)
	p.checkNodesWork()
	p.must(p.StartWeirs(p.ctx))
	p.measure(func() error { return p.awaitMove(programs, atWeir...) })
}
