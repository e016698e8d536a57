// Child processes.

package cluster

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Process is a child process of the suite. It is killed when the suite exits for any reason.
type Process struct {
	Name string
	Log  string // path of its stderr log, which includes stdout unless the caller redirects that

	command *exec.Cmd
	done    chan struct{} // closed after the process was waited for
}

type command struct {
	name   string
	binary string
	args   []string
	stdout io.Writer
}

// spawner starts all children from one goroutine locked to its OS thread, because Pdeathsig fires when the
// parent thread exits, not the parent process.
var spawner = make(chan func())

func init() {
	go func() {
		runtime.LockOSThread()
		for start := range spawner {
			start()
		}
	}()
}

// spawn starts one of the cluster's servers.
func (c *Cluster) spawn(server command) (*Process, error) {
	cmd := exec.Command(server.binary, server.args...)
	cmd.Stdout = server.stdout
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: c.options.OwnCPUShares}
	return StartProcess(server.name, c.Dir, cmd)
}

// StartProcess starts cmd, and appends its stderr to NAME.log in dir. Its stdout goes there too, unless cmd has one.
func StartProcess(name, dir string, cmd *exec.Cmd) (*Process, error) {
	log := logFile(dir, name)
	file, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	cmd.Stderr = file
	if cmd.Stdout == nil {
		cmd.Stdout = file
	}
	cmd.SysProcAttr = cmp.Or(cmd.SysProcAttr, &syscall.SysProcAttr{})
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	started := make(chan error)
	spawner <- func() { started <- cmd.Start() }
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	p := &Process{name, log, cmd, make(chan struct{})}
	go func() {
		_ = cmd.Wait() // the exit status is in ProcessState
		close(p.done)
	}()
	return p, nil
}

func logFile(dir, name string) string { return fmt.Sprintf("%s/%s.log", dir, name) }

// Done returns a channel that is closed when the process has exited.
func (p *Process) Done() <-chan struct{} { return p.done }

// PID returns the process ID.
func (p *Process) PID() int { return p.command.Process.Pid }

// Stop freezes the process (SIGSTOP). Its connections stay open but carry no data.
func (p *Process) Stop() error { return p.command.Process.Signal(syscall.SIGSTOP) }

// Continue resumes a stopped process (SIGCONT).
func (p *Process) Continue() error { return p.command.Process.Signal(syscall.SIGCONT) }

// Kill sends SIGKILL and waits for the process to exit. It does nothing if the process has already exited.
func (p *Process) Kill() {
	_ = p.command.Process.Kill()
	<-p.done
}

// Shutdown sends SIGTERM, and SIGKILL if the process has not exited within the grace period.
func (p *Process) Shutdown(grace time.Duration) {
	_ = p.terminate()
	_ = p.awaitExit(grace)
}

// awaitExit kills the process and fails if it has not exited after grace.
func (p *Process) awaitExit(grace time.Duration) error {
	select {
	case <-p.done:
		return nil
	case <-time.After(grace):
		p.Kill()
		return fmt.Errorf("%s: did not exit within %s\n%s", p.Name, grace, p.Tail())
	}
}

func (p *Process) terminate() error { return p.command.Process.Signal(syscall.SIGTERM) }

// Signal sends a signal to the process.
func (p *Process) Signal(signal os.Signal) error { return p.command.Process.Signal(signal) }

// ExitCode waits for the process to exit and returns its exit code, or -1 if a signal killed it.
func (p *Process) ExitCode() int {
	<-p.done
	return p.command.ProcessState.ExitCode()
}

// Await retries attempt until it succeeds. It gives up when the process has exited, or after startTimeout.
func (p *Process) Await(ctx context.Context, attempt func() error) error {
	err := poll(ctx, startTimeout, func() error {
		select {
		case <-p.done:
			if err := attempt(); err != nil {
				return permanentError{fmt.Errorf("%v: %w", p.command.ProcessState, err)}
			}
			return nil
		default:
			return attempt()
		}
	})
	if err != nil {
		return fmt.Errorf("%s: %w\n%s", p.Name, err, p.Tail())
	}
	return nil
}

// AwaitOutput waits until the log matches the pattern, and returns the match and its groups.
func (p *Process) AwaitOutput(ctx context.Context, pattern string) ([]string, error) {
	expression := regexp.MustCompile(pattern)
	var match []string
	err := p.Await(ctx, func() error {
		content, err := os.ReadFile(p.Log)
		if err != nil {
			return err
		}
		if match = expression.FindStringSubmatch(string(content)); match == nil {
			return fmt.Errorf("no output matches %s", pattern)
		}
		return nil
	})
	return match, err
}

// Tail is the end of the log, without the access log, for error messages.
func (p *Process) Tail() string {
	const lines = 25
	content, err := os.ReadFile(p.Log)
	if err != nil {
		return err.Error()
	}
	all := strings.Split(strings.TrimSpace(string(content)), "\n")
	all = slices.DeleteFunc(all, func(line string) bool { return strings.Contains(line, accessLogTarget) })
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}
