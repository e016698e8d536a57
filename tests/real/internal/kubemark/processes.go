// The cluster's processes by role, and their CPU time and memory.

package kubemark

import (
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"syscall"
	"time"

	"weir.dev/tests/real/internal/cluster"
)

// Role is a group of processes whose costs are added up.
type Role string

// Controllers includes the scheduler, and Weir includes the shard nodes.
const (
	APIServer   Role = "apiserver"
	Etcd        Role = "etcd"
	Controllers Role = "controllers"
	Balancer    Role = "balancer"
	Weir        Role = "weir"
	Forwarders  Role = "forwarders"
	Nodes       Role = "hollow"
	Listeners   Role = "listeners"
)

type processTable struct {
	running map[Role][]*cluster.Process
	spent   map[Role]time.Duration // by processes that were stopped
}

// StartProcess starts a process that Stop ends. Its output goes to NAME.log.
func (c *Cluster) StartProcess(role Role, name string, command *exec.Cmd) (*cluster.Process, error) {
	// Linux shares the CPU equally among sessions, and hundreds of forwarders must not outweigh the servers.
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: role != Forwarders}
	process, err := cluster.StartProcess(name, c.Plane.Dir, command)
	if err == nil {
		c.processes.add(role, process)
	}
	return process, err
}

// PIDs returns the running processes of a role.
func (c *Cluster) PIDs(role Role) (pids []int) {
	for _, process := range c.processes.running[role] {
		pids = append(pids, process.PID())
	}
	return pids
}

func (t *processTable) add(role Role, process *cluster.Process) {
	if t.running == nil {
		t.running, t.spent = map[Role][]*cluster.Process{}, map[Role]time.Duration{}
	}
	t.running[role] = append(t.running[role], process)
}

// stop ends all processes of a role. Without a grace period, they get only SIGKILL.
func (t *processTable) stop(role Role, grace time.Duration) {
	for _, process := range slices.Clone(t.running[role]) {
		t.stopOne(role, process, grace)
	}
}

func (t *processTable) stopOne(role Role, process *cluster.Process, grace time.Duration) {
	used, _ := cluster.CPUTime(process.PID()) // fails only if the process has exited, which checkRunning reports
	t.spent[role] += used
	if grace > 0 {
		process.Shutdown(grace)
	}
	process.Kill()
	t.running[role] = slices.DeleteFunc(t.running[role], func(other *cluster.Process) bool { return other == process })
}

// checkRunning fails if a process has exited by itself.
func (t *processTable) checkRunning() error {
	for _, processes := range t.running {
		for _, process := range processes {
			select {
			case <-process.Done():
				return fmt.Errorf("%s has exited with code %d:\n%s", process.Name, process.ExitCode(), process.Tail())
			default:
			}
		}
	}
	return nil
}

// cpuTimes returns the CPU time that each role has used so far.
func (t *processTable) cpuTimes() (map[Role]time.Duration, error) {
	times := maps.Clone(t.spent)
	for role, processes := range t.running {
		for _, process := range processes {
			used, err := cluster.CPUTime(process.PID())
			if err != nil {
				return nil, fmt.Errorf("%s: %w\n%s", process.Name, err, process.Tail())
			}
			times[role] += used
		}
	}
	return times, nil
}

func (t *processTable) residentBytes() (map[Role]int64, error) {
	sizes := map[Role]int64{}
	for role, processes := range t.running {
		for _, process := range processes {
			size, err := cluster.ResidentBytes(process.PID())
			if err != nil {
				return nil, fmt.Errorf("%s: %w", process.Name, err)
			}
			sizes[role] += size
		}
	}
	return sizes, nil
}
