// The costs of a phase.

package kubemark

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"weir.dev/tests/real/internal/audit"
)

// Measurement is all that happened during a phase.
type Measurement struct {
	Elapsed time.Duration
	CPU     map[Role]time.Duration
	// ResidentBytes is taken at the end.
	ResidentBytes map[Role]int64
	// BusyCores is the mean for the whole machine.
	BusyCores float64
	// Upstream has the requests that reached the apiserver. A watch counts when it opens.
	Upstream     []audit.Entry
	NodeRequests []NodeRequest
	// WeirLog and NodeLog have the new lines of all of weir's processes, and of the kubelets and kube-proxies.
	WeirLog, NodeLog string
}

// Measure runs a phase.
func (c *Cluster) Measure(phase func() error) (*Measurement, error) {
	offsets, errOffsets := c.logSizes()
	cpuBefore, errCPU := c.processes.cpuTimes()
	busyBefore, errBusy := machineCPUTime()
	if err := cmp.Or(errOffsets, errCPU, errBusy); err != nil {
		return nil, err
	}
	began := time.Now()
	if err := phase(); err != nil {
		return nil, err
	}
	m := &Measurement{Elapsed: time.Since(began)}
	var errs [7]error
	m.CPU, errs[0] = c.processes.cpuTimes()
	busy, errBusy := machineCPUTime()
	m.ResidentBytes, errs[1] = c.processes.residentBytes()
	m.Upstream, errs[2] = c.audit.Requests(audit.Filter{Since: began})
	m.NodeRequests, errs[3] = c.requests.since(began)
	m.WeirLog, errs[4] = c.readLogs("weir-*.log", offsets)
	m.NodeLog, errs[5] = c.readLogs("hollow.log", offsets)
	errs[6] = errBusy
	if err := cmp.Or(errs[:]...); err != nil {
		return nil, err
	}
	for role, used := range cpuBefore {
		m.CPU[role] -= used
	}
	m.BusyCores = (busy - busyBefore).Seconds() / m.Elapsed.Seconds()
	return m, nil
}

func (c *Cluster) logSizes() (map[string]int64, error) {
	paths, err := filepath.Glob(c.file("*.log"))
	sizes := map[string]int64{}
	for _, path := range paths {
		info, err := os.Stat(path)
		if err != nil {
			return nil, err
		}
		sizes[path] = info.Size()
	}
	return sizes, err
}

func (c *Cluster) readLogs(pattern string, offsets map[string]int64) (all string, err error) {
	paths, err := filepath.Glob(c.file(pattern))
	for _, path := range paths {
		text, err := readFrom(path, offsets[path])
		if err != nil {
			return "", err
		}
		all += text
	}
	return all, err
}

// machineCPUTime returns the time for which the machine's cores have been busy since it started.
func machineCPUTime() (time.Duration, error) {
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, err
	}
	var user, nice, system, idle, waiting, interrupts, softInterrupts int64
	if _, err := fmt.Sscanf(string(text), "cpu %d %d %d %d %d %d %d", &user, &nice, &system, &idle, &waiting, &interrupts, &softInterrupts); err != nil {
		return 0, fmt.Errorf("/proc/stat: %w", err)
	}
	const tick = 10 * time.Millisecond
	return time.Duration(user+nice+system+interrupts+softInterrupts) * tick, nil
}

// Caller is the program that sent a request. A request that weir passes through keeps its caller.
type Caller string

// The other callers go by their user agent.
const (
	Kubelet        Caller = "kubelet"
	KubeProxy      Caller = "kube-proxy"
	WeirItself     Caller = "weir"
	ForwarderCheck Caller = "forwarder"
	BalancerCheck  Caller = "balancer"
)

// CallerOf classifies a request at the apiserver.
func CallerOf(e audit.Entry) Caller {
	agent, _, _ := strings.Cut(e.UserAgent, "/")
	switch {
	case agent != "":
		return Caller(agent)
	case e.ObjectRef.Resource != "":
		// weir's checks of a token and of its front-proxy certificate have no user agent.
		return WeirItself
	case e.URI == "/readyz":
		return BalancerCheck
	default:
		return ForwarderCheck
	}
}

// Count returns the number of matching requests at the apiserver.
func (m *Measurement) Count(matches func(audit.Entry) bool) (count int) {
	for _, e := range m.Upstream {
		if matches(e) {
			count++
		}
	}
	return count
}
