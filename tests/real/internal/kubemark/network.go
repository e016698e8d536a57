// The cluster's addresses, and the rules of nftables between them.

package kubemark

import (
	"fmt"
	"os"
	"os/exec"
	"strings"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/hosts"
)

// All addresses are on loopback, where a connection comes from the address that it goes to. So a node dials its own address, with
// the port of the apiserver or of weir's Service, and those see a client for each node. weir dials apiserverAddress, and the
// controllers and this package dial 127.0.0.1.
const (
	apiserverAddress = hosts.RouterAddress
	weirSubnet       = "198.19.0.0/24"

	weirPort             = 6543
	adminPort            = 9090
	balancerPort         = 6440
	proxyForwarderPort   = 7443
	kubeletForwarderPort = 7444

	siblingsName = "weir-siblings"
)

func nodeAddress(number int) string { return fmt.Sprintf("198.18.%d.%d", number/250, 1+number%250) }
func weirAddress(number int) string { return fmt.Sprint("198.19.0.", 1+number%250) }

func hostPort(host string, port int) string { return fmt.Sprint(host, ":", port) }

func (c *Cluster) addNodeAddresses() error {
	commands := "address replace " + weirAddress(0) + "/24 dev lo\n"
	for n := range c.Nodes {
		commands += "address replace " + nodeAddress(n) + "/32 dev lo\n"
	}
	return pipe(commands, exec.Command("ip", "-batch", "-"))
}

// resetRules leaves the three chains empty.
func resetRules() error {
	return pipe(`table ip whole {
		chain service { type nat hook output priority -100; }
		chain balancer { type nat hook output priority -101; }
		chain faults { type filter hook input priority 0; }
	}
	flush table ip whole
	`, exec.Command("nft", "-f", "-"))
}

// setRules replaces the rules of a chain.
func setRules(chain string, rules ...string) error {
	script := "flush chain ip whole " + chain + "\n"
	for _, rule := range rules {
		script += "add rule ip whole " + chain + " " + rule + "\n"
	}
	return pipe(script, exec.Command("nft", "-f", "-"))
}

// updateService does the work of kube-proxy and of the cluster's DNS for weir's Service: a new connection goes to any endpoint,
// even a dead one, and open connections stay. Without an endpoint, connections are refused.
func (c *Cluster) updateService() error {
	names := "127.0.0.1 localhost\n"
	var targets, rules []string
	for n, pod := range c.weirs {
		names += pod.address + " " + siblingsName + "\n"
		targets = append(targets, fmt.Sprint(n, ": ", pod.address))
	}
	if len(targets) > 0 {
		const rule = "ip daddr != %s tcp dport %d dnat to numgen random mod %d map { %s }"
		rules = append(rules, fmt.Sprintf(rule, weirSubnet, weirPort, len(targets), strings.Join(targets, ", ")))
	}
	if err := os.WriteFile(hostsFile, []byte(names), 0o644); err != nil {
		return err
	}
	return setRules("service", rules...)
}

// Verdict is the fate of a packet between weir and the apiserver.
type Verdict string

// Network policies do either.
const (
	Drop   Verdict = "drop"
	Refuse Verdict = "reject with tcp reset"
)

// CutOffWeir separates weir from the apiserver. The nodes still reach both.
func (c *Cluster) CutOffWeir(verdict Verdict) error {
	rules := []string{
		fmt.Sprintf("ip daddr %s tcp dport %d %s", apiserverAddress, cluster.APIServerPort, verdict),
		fmt.Sprintf("ip saddr %s tcp sport %d %s", apiserverAddress, cluster.APIServerPort, verdict),
	}
	if verdict == Refuse {
		// The refusals themselves pass this chain.
		rules = append([]string{"tcp flags rst accept"}, rules...)
	}
	return setRules("faults", rules...)
}

// ReconnectWeir ends CutOffWeir.
func (c *Cluster) ReconnectWeir() error { return setRules("faults") }

// pipe runs a command with the input.
func pipe(input string, command *exec.Cmd) error {
	command.Stdin = strings.NewReader(input)
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", command, err, out)
	}
	return nil
}
