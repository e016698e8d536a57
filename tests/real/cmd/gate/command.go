// Runs one child process and measures its CPU time.

package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"time"
)

type command struct {
	dir  string
	args []string
	env  []string // added to this process's environment
}

type outcome struct {
	err    error
	stderr string
	cpu    time.Duration // of the process and of all descendants that were waited for
}

// text describes a failed command.
func (o outcome) text() string { return fmt.Sprintf("%s%v\n", o.stderr, o.err) }

// run passes each line of standard output to onLine. When the context ends, the child's process group is interrupted.
func (c command) run(ctx context.Context, onLine func([]byte)) outcome {
	child := exec.CommandContext(ctx, c.args[0], c.args[1:]...)
	child.Dir = c.dir
	child.Env = append(os.Environ(), c.env...)
	// Linux shares the CPU equally among sessions (autogroup), and otherwise among threads. In one session, a job with a
	// hundred busy threads would leave the other lane a few percent.
	child.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	child.Cancel = func() error { return syscall.Kill(-child.Process.Pid, syscall.SIGINT) }
	child.WaitDelay = 10 * time.Second
	var stderr bytes.Buffer
	child.Stderr = &stderr
	stdout, err := child.StdoutPipe()
	if err == nil {
		err = child.Start()
	}
	if err != nil {
		return outcome{err: err}
	}
	lines := bufio.NewReader(stdout)
	for {
		line, err := lines.ReadBytes('\n')
		// An interrupted package fails all its remaining tests, which is not worth reporting.
		if len(line) > 0 && ctx.Err() == nil {
			onLine(line)
		}
		if err != nil {
			break
		}
	}
	err = child.Wait()
	return outcome{err: err, stderr: stderr.String(), cpu: child.ProcessState.UserTime() + child.ProcessState.SystemTime()}
}

var plainWord = regexp.MustCompile(`^[\w./:=-]+$`)

// shellWords quotes a command so that it can be pasted into a shell.
func shellWords(args []string) string {
	words := make([]string, len(args))
	for i, arg := range args {
		words[i] = arg
		if !plainWord.MatchString(arg) {
			words[i] = "'" + strings.ReplaceAll(arg, "'", `'\''`) + "'"
		}
	}
	return strings.Join(words, " ")
}
