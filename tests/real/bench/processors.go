// CPU time accounting.

package main

import (
	"os"
	"runtime"
	"time"

	"weir.dev/tests/real/cluster"
)

// spent is each party's CPU time, either cumulative or over an interval.
type spent struct {
	load, weir, apiservers, etcd time.Duration
}

// spentSoFar reads the CPU time of all processes. The load generator is this process.
func (p *plane) spentSoFar() (spent, error) {
	var s spent
	var err error
	if s.load, err = cluster.ProcessorTime(os.Getpid()); err != nil {
		return s, err
	}
	for _, pid := range p.weir.PIDs() {
		used, err := cluster.ProcessorTime(pid)
		if err != nil {
			return s, err
		}
		s.weir += used
	}
	for _, instance := range p.Instances {
		used, err := cluster.ProcessorTime(instance.Process().PID())
		if err != nil {
			return s, err
		}
		s.apiservers += used
	}
	s.etcd, err = cluster.ProcessorTime(p.Etcd().PID())
	return s, err
}

func (s spent) minus(o spent) spent {
	return spent{s.load - o.load, s.weir - o.weir, s.apiservers - o.apiservers, s.etcd - o.etcd}
}

func (s spent) plus(o spent) spent {
	return spent{s.load + o.load, s.weir + o.weir, s.apiservers + o.apiservers, s.etcd + o.etcd}
}

// share returns the fraction of all CPUs used over an interval.
func share(used, over time.Duration) float64 {
	return float64(used) / float64(over) / float64(runtime.NumCPU())
}
