// kubeadm's kube-proxy behind the chart's forwarder, from the guide's first command to its last.

package nodes

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

const (
	kubeProxyGuide = "docs/guides/kube-proxy.md"
	byKubeProxy    = `"username":"system:serviceaccount:kube-system:kube-proxy"`
	// kubeProxyWatches are those of Services, EndpointSlices, ServiceCIDRs and its node.
	kubeProxyWatches = 4

	inKubeSystem = "kubectl --namespace kube-system "
	forwarders   = " --selector app.kubernetes.io/component=forwarder"
)

// forwarded is a cluster with the chart, whose steps build on each other.
type forwarded struct {
	nodes []ownNode
	// apiserverStart excludes the watches of a killed apiserver, which never end in the audit log.
	apiserverStart time.Time
}

// prepareForwarders runs kubeadm's kube-proxy and loads HAProxy's image. The forwarders are deleted when the test ends.
func prepareForwarders(t *testing.T) (f *forwarded, haproxyImage string) {
	needOwnNetwork(t)
	f = &forwarded{nodes: ownNodeList(t), apiserverStart: time.Now()}
	haproxyImage = loadHAProxy(t)
	t.Cleanup(func() {
		sh(t, inKubeSystem+"delete daemonsets,configmaps --cascade=foreground"+forwarders)
	})
	useKubeadmsKubeProxy(t)
	return f, haproxyImage
}

func TestKubeProxy(t *testing.T) {
	f, haproxy := prepareForwarders(t)
	single.install(t, "deploy/chart --set serve.drainSeconds=5")

	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"move", f.testMove},
		{"rollout", f.testRollout},
		{"outage", f.testOutage},
		{"freeze", f.testFreeze},
		{"cut-off", f.testCutOff},
		{"upgrade", func(t *testing.T) { f.testUpgrade(t, haproxy) }},
		{"cold-start", f.testColdStart},
		{"uninstall", f.testUninstall},
		{"move-back", f.testMoveBack},
	} {
		isAbandoned := false
		t.Run(step.name, func(t *testing.T) {
			logWeirOnFailure(t)
			logNodesOnFailure(t)
			isAbandoned = true
			step.run(t)
			isAbandoned = false
		})
		if isAbandoned {
			return
		}
	}
}

func logNodesOnFailure(t *testing.T) {
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := shell.Run(inKubeSystem + "get pods --output wide\n" +
				inKubeSystem + "logs --prefix --tail 30" + forwarders + "\n" +
				inKubeSystem + "logs --prefix --tail 15 --selector k8s-app=kube-proxy")
			t.Log(out)
		}
	})
}

func (f *forwarded) testMove(t *testing.T) {
	assertContains(t, follow(t, kubeadmGuide, "--tls-server-name"), "ok")
	follow(t, kubeProxyGuide, "helm upgrade")
	awaitSettled(t)
	f.assertAtWeir(t, 0)

	sh(t, "NODE=node1\n"+block(t, kubeadmGuide, "OnDelete"))
	f.assertAtWeir(t, 1)
	assertContains(t, follow(t, kubeProxyGuide, "weir doctor"), "‼ 1 of 2 nodes read from weir", "kube-proxy is direct on node2")

	follow(t, kubeadmGuide, `"RollingUpdate"`)
	f.assertAtWeir(t, ownNodes)
	assertContains(t, follow(t, kubeProxyGuide, "weir doctor"), "√ all nodes read from weir, except their kubelets: 2 of 2", "No check failed.")
}

func (f *forwarded) testRollout(t *testing.T) {
	began, old := time.Now(), single.servers(t)
	sh(t, "kubectl --namespace weir rollout restart deployment/weir")
	for _, pod := range old {
		await(t, "the end of "+pod.Name, func() error {
			f.awaitNewService(t)
			return errorUnless(!strings.Contains(sh(t, "kubectl --namespace weir get pods"), pod.Name), "it is there")
		})
	}
	awaitSettled(t)
	f.assertAtWeir(t, ownNodes)
	if reads := auditedReads(t, byKubeProxy, began); len(reads) > 0 {
		t.Errorf("the apiserver served %v", countByKind(reads))
	}
}

func (f *forwarded) testOutage(t *testing.T) {
	began := time.Now()
	single.scale(t, 0)
	f.assertAtWeir(t, 0)
	single.scale(t, 2)
	f.assertAtWeir(t, ownNodes)
	assertResumed(t, began)
}

func (f *forwarded) testFreeze(t *testing.T) {
	began := time.Now()
	signal := func(name string) {
		for _, node := range f.nodes {
			node.signal(t, name, ctr(node.name)+` containers list --quiet 'labels."io.kubernetes.container.name"==weir'`)
		}
	}
	signal("SIGSTOP")
	f.assertAtWeir(t, 0)
	signal("SIGCONT")
	f.assertAtWeir(t, ownNodes)
	assertResumed(t, began)
}

// testCutOff leaves weir's pods in the nodes' rules, since only weir could tell kube-proxy that they are not ready.
func (f *forwarded) testCutOff(t *testing.T) {
	nft(t, "add table ip faults; add chain ip faults input { type filter hook input priority 0; }")
	t.Cleanup(func() { nft(t, "delete table ip faults") })
	for _, pod := range podsOf(t, "weir") {
		nft(t, fmt.Sprintf("add rule ip faults input ip saddr %s tcp dport 6443 drop", pod.Status.PodIP))
	}
	f.assertAtWeir(t, 0)
	nft(t, "flush table ip faults")
	f.assertAtWeir(t, ownNodes)
}

// testUpgrade also lets weir accept the kubelets, for the cold start.
func (f *forwarded) testUpgrade(t *testing.T, haproxy string) {
	const containers = inKubeSystem + "get pods" + forwarders + " --output 'jsonpath={..containerID}'"
	before := sh(t, containers)
	sh(t, fmt.Sprintf(`pki=%s/etc/kubernetes/pki
		kubectl --namespace weir create secret generic front-proxy --from-file "client-ca.crt=$pki/ca.crt" \
			--from-file "tls.crt=$pki/front-proxy-client.crt" --from-file "tls.key=$pki/front-proxy-client.key"`, ownDir))
	sh(t, upgrade+"--wait --set image.tag=local-2,clientCertificates.secretName=front-proxy,certificates.extraDNSNames={weir.test}")
	awaitSettled(t)
	f.assertAtWeir(t, ownNodes)
	if after := sh(t, containers); after != before || strings.Count(before, "containerd://") < ownNodes {
		t.Errorf("the forwarders were %s, and are %s", before, after)
	}

	image{name: haproxy + "-2", program: lookPath(t, "haproxy"), as: "haproxy"}.load(t)
	sh(t, upgrade+"--wait --set forwarder.image="+haproxy+"-2")
	sh(t, inKubeSystem+"rollout status daemonset/weir-forwarder")
	f.assertAtWeir(t, ownNodes)
}

// testColdStart has the kubelets behind weir too, on the nodes that run it.
func (f *forwarded) testColdStart(t *testing.T) {
	follow(t, kubeadmGuide, "> weir-node.sh")
	moveKubelets(t)
	withoutAPIServer(t, func() {
		startKubelets := stopOnNodes(t, "kubelet")
		for _, node := range f.nodes {
			node.signal(t, "SIGKILL", ctr(node.name)+" tasks list --quiet")
			_, err := node.nft("flush ruleset")
			check(t, err)
		}
		f.apiserverStart = time.Now()
		startKubelets()
	})
	f.awaitNewService(t)
	t.Logf("the nodes had rules %v after the kubelets started", time.Since(f.apiserverStart).Round(time.Second))
	f.assertAtWeir(t, ownNodes)
	await(t, "the kubelets at weir", func() error {
		open := openWatches(t, `"username":"system:node:`, f.apiserverStart)
		isDirect := func(watch auditedRead) bool { return len(watch.SourceIPs) == 1 }
		return errorUnless(!slices.ContainsFunc(open, isDirect), "the apiserver serves %v", countByKind(open))
	})
	runPods(t, ownNodes)
	awaitHeartbeats(t)
}

func (f *forwarded) testUninstall(t *testing.T) {
	sh(t, "helm uninstall weir --namespace weir")
	awaitSettled(t)
	f.assertAtWeir(t, 0)
	// New pods need all that the chart has kept.
	follow(t, kubeProxyGuide, "rollout restart")
	f.assertAtWeir(t, 0)
	sh(t, "kubectl --namespace weir get service weir")
}

func (f *forwarded) testMoveBack(t *testing.T) {
	follow(t, kubeadmGuide, "projected: null")
	follow(t, kubeProxyGuide, "delete daemonset")
	await(t, "the end of the forwarder", func() error {
		left := sh(t, inKubeSystem+"get pods,daemonsets,configmaps --output name"+forwarders)
		return errorUnless(left == "", "%s is left", left)
	})
	f.assertAtWeir(t, 0)
}

// assertAtWeir waits until mirrors serve all watches of so many kube-proxies, and the apiserver those of the others. A new
// Service must then get its rules.
func (f *forwarded) assertAtWeir(t *testing.T, count int) {
	t.Helper()
	began := time.Now()
	await(t, fmt.Sprint(count, " kube-proxies at weir"), func() error { return f.areAtWeir(t, count) })
	t.Logf("%d kube-proxies were at weir after %v", count, time.Since(began).Round(time.Second))
	f.awaitNewService(t)
}

func (f *forwarded) areAtWeir(t *testing.T, count int) error {
	t.Helper()
	open := openWatches(t, byKubeProxy, f.apiserverStart)
	isPassed := func(watch auditedRead) bool { return len(watch.SourceIPs) > 1 }
	if len(open) != (ownNodes-count)*kubeProxyWatches || slices.ContainsFunc(open, isPassed) {
		return fmt.Errorf("the apiserver serves %v", countByKind(open))
	}
	if count == 0 {
		return nil
	}
	served := watchesAtWeir(t)
	return errorUnless(served >= count*kubeProxyWatches, "weir has %d open watches", served)
}

var openWatchesSeries = regexp.MustCompile(`(?m)^weir_watches_open (\d+)$`)

// watchesAtWeir leaves out the pods that do not respond.
func watchesAtWeir(t *testing.T) (total int) {
	t.Helper()
	for _, pod := range podsOf(t, "weir") {
		if pod.Status.PodIP == "" {
			continue
		}
		metrics, _ := fetch(pod.Status.PodIP+":9090", "/metrics")
		if series := openWatchesSeries.FindStringSubmatch(metrics); series != nil {
			count, _ := strconv.Atoi(series[1])
			total += count
		}
	}
	return total
}

// awaitNewService creates a Service with an endpoint, and waits until each node has a rule that leads there.
func (f *forwarded) awaitNewService(t *testing.T) {
	t.Helper()
	number := serial.Add(1)
	name, port := fmt.Sprint("probe-", number), 20000+number
	sh(t, fmt.Sprintf(`kubectl create --validate=false --filename - <<< '
		{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "%s"}, "spec": {"ports": [{"port": 80}]}}
		{"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": {"name": "%[1]s", "labels": {"kubernetes.io/service-name": "%[1]s"}},
			"addressType": "IPv4", "ports": [{"name": "", "port": %d}], "endpoints": [{"addresses": ["192.0.2.1"]}]}'`, name, port))
	for _, node := range f.nodes {
		await(t, "the rules of "+name+" on "+node.name, func() error {
			rules, err := node.nft("list table ip kube-proxy")
			return errorUnless(strings.Contains(rules, fmt.Sprint("192.0.2.1:", port)), "they are missing: %v", err)
		})
	}
	sh(t, "kubectl delete --ignore-not-found --wait=false service,endpointslice "+name)
}

func assertResumed(t *testing.T, since time.Time) {
	t.Helper()
	if reads := auditedReads(t, byKubeProxy, since); slices.ContainsFunc(reads, auditedRead.isList) {
		t.Errorf("kube-proxy listed at the apiserver: %v", countByKind(reads))
	}
}
