// Package benchrun drives `weir bench` for tests and benchmarks.
package benchrun

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
)

// Report is the part of the JSON report that Go reads.
type Report struct {
	Rows  []Row
	Error string
	// ExitCode and Output are those of the process.
	ExitCode int    `json:"-"`
	Output   string `json:"-"`
}

// Row is one measurement.
type Row struct {
	What      string
	Count     int
	Held      float64
	Void      bool
	Bytes     int
	WireBytes int     `json:"wire_bytes"`
	OwnCPU    float64 `json:"own_cpu_seconds"`
	Latency   struct{ P99, Max float64 }
	Failures  []struct {
		What  string
		Count int
	}
	Figures []struct {
		What  string
		Value float64
	}
}

// Figure returns a figure without its fraction, or 0 if the row lacks it.
func (r Row) Figure(name string) int {
	for _, figure := range r.Figures {
		if figure.What == name {
			return int(figure.Value)
		}
	}
	return 0
}

// Failed returns the number of failed requests.
func (r Row) Failed() (count int) {
	for _, failure := range r.Failures {
		count += failure.Count
	}
	return count
}

// Err is nil if the run got to its end, even with a void row or failed requests.
func (r Report) Err() error {
	const invalidResults = 3
	if r.ExitCode == 0 || r.ExitCode == invalidResults {
		return nil
	}
	return fmt.Errorf("weir bench exited with %d: %s", r.ExitCode, strings.TrimSpace(r.Output))
}

// Run is a `weir bench` that waits before and after each measurement.
type Run struct {
	*os.Process
	// Finish lets the rest run without waits, and returns the report.
	Finish func() Report

	input   io.Writer
	output  *bufio.Reader
	waiting bool
}

// Start runs `weir bench` until it ends or ctx does. Its report goes into dir.
func Start(ctx context.Context, binary, dir string, arguments ...string) (*Run, error) {
	file, err := os.CreateTemp(dir, "report-*.json")
	if err != nil {
		return nil, err
	}
	defer file.Close()
	command := exec.CommandContext(ctx, binary, append([]string{"bench", "--step", "--json", file.Name()}, arguments...)...)
	var stderr bytes.Buffer
	command.Stderr = &stderr
	input, errInput := command.StdinPipe()
	output, errOutput := command.StdoutPipe()
	if err := errors.Join(errInput, errOutput, command.Start()); err != nil {
		return nil, err
	}
	r := &Run{Process: command.Process, input: input, output: bufio.NewReader(output)}
	r.Finish = sync.OnceValue(func() Report {
		input.Close()
		printed, _ := io.ReadAll(r.output)
		_ = command.Wait() // the exit code tells
		report := Report{ExitCode: command.ProcessState.ExitCode(), Output: stderr.String() + string(printed)}
		text, _ := os.ReadFile(file.Name())
		if err := json.Unmarshal(text, &report); err != nil && report.Err() == nil {
			return Report{ExitCode: -1, Output: err.Error()}
		}
		return report
	})
	return r, nil
}

// Prepare waits until the next measurement can begin.
func (r *Run) Prepare() error { return r.advance("begin\n") }

// Measure runs the prepared measurement to its end.
func (r *Run) Measure() error { return r.advance("end\n") }

func (r *Run) advance(want string) error {
	if r.waiting {
		_, _ = io.WriteString(r.input, "\n") // the read fails too
	}
	r.waiting = true
	if line, _ := r.output.ReadString('\n'); line != want {
		return errors.Join(r.Finish().Err(), fmt.Errorf("weir bench did not print %q", want))
	}
	return nil
}

// Close ends the process, if it still runs.
func (r *Run) Close() {
	_ = r.Kill()
	r.Finish()
}
