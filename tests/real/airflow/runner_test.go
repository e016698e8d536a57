// The process of await_pods.py, and its output.

package airflow

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// eventPrefix begins the line that PodManager logs for an Event.
const eventPrefix = "The Pod has an Event: "

type line struct {
	Side, Pod      string
	Level, Log     string
	List, Source   string
	Sent           float64 // in seconds
	Ready, Started bool
}

type runner struct {
	process *cluster.Process
	input   io.Writer
	sides   map[string]client.Endpoint

	mu    sync.Mutex
	lines []line
}

// startRunner returns once Airflow is imported.
func startRunner(t *testing.T, c *cluster.Cluster, sides map[string]client.Endpoint) *runner {
	python, err := cluster.PythonWith("airflow/requirements.txt")
	must(t, err)
	command := exec.Command(python, "await_pods.py", namespace)
	for side, endpoint := range sides {
		kubeconfig, err := c.WriteKubeconfig("runner-"+side, endpoint, cluster.BobToken)
		must(t, err)
		command.Args = append(command.Args, side+"="+kubeconfig)
	}
	command.Env = append(os.Environ(), "AIRFLOW_HOME="+t.TempDir())
	r := &runner{sides: sides}
	r.input, err = command.StdinPipe()
	must(t, err)
	output, writer := io.Pipe()
	command.Stdout = writer
	go r.read(output)
	r.process, err = cluster.StartProcess("airflow", c.Dir, command)
	must(t, err)
	t.Cleanup(r.process.Kill)
	err = r.process.Await(t.Context(), func() error {
		if len(r.selectLines("", func(l line) bool { return l.Ready })) == 0 {
			return errors.New("Airflow is not imported")
		}
		return nil
	})
	must(t, err)
	return r
}

// read skips the lines that Airflow prints as it is imported.
func (r *runner) read(output io.Reader) {
	for lines := bufio.NewScanner(output); lines.Scan(); {
		var l line
		if json.Unmarshal(lines.Bytes(), &l) == nil {
			r.mu.Lock()
			r.lines = append(r.lines, l)
			r.mu.Unlock()
		}
	}
}

func (r *runner) selectLines(side string, matches func(line) bool) (lines []line) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, l := range r.lines {
		if l.Side == side && matches(l) {
			lines = append(lines, l)
		}
	}
	return lines
}

func (r *runner) loggedEvents(side, pod string) (logged []string) {
	for _, l := range r.selectLines(side, func(l line) bool { return l.Pod == pod && strings.HasPrefix(l.Log, eventPrefix) }) {
		logged = append(logged, l.Log)
	}
	return logged
}

func (r *runner) awaitSides(goal string, isReached func(side string) bool) error {
	return wait.Within(wait.Timeout, func() error {
		for side := range r.sides {
			if !isReached(side) {
				warnings := r.selectLines(side, func(l line) bool { return l.Log != "" && l.Level != "INFO" })
				return fmt.Errorf("%s does not %s; its warnings: %+v", side, goal, warnings)
			}
		}
		return nil
	})
}
