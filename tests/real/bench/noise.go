// The latency of one user's small lists while a crowd of clients lists all pods.

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"time"

	"weir.dev/tests/real/internal/client"
)

// noiseCommand is the internal subcommand `noise URL CA TOKEN...`. The crowd is a separate process, so that it does not
// load the measuring Go runtime.
const noiseCommand = "noise"

// timeSmallLists returns the latencies of lists that have a gap of 3 ms.
func timeSmallLists(ctx context.Context, c *client.Client, duration time.Duration) (latencies, error) {
	var measured latencies
	for deadline := time.Now().Add(duration); time.Now().Before(deadline); time.Sleep(3 * time.Millisecond) {
		start := time.Now()
		if _, err := get(ctx, c, "/api/v1/namespaces/lock/configmaps?resourceVersion=0", nil); err != nil {
			return nil, err
		}
		measured = append(measured, time.Since(start))
	}
	return measured, nil
}

// startNoise starts the crowd, and waits until all its connections are in use.
func startNoise(ctx context.Context, target client.Endpoint, tokens []string) (stop func() (served, rejected int, err error), err error) {
	command := exec.CommandContext(ctx, os.Args[0], append([]string{noiseCommand, target.URL, string(target.CA)}, tokens...)...)
	command.Stderr = os.Stderr
	stdin, errStdin := command.StdinPipe()
	stdout, errStdout := command.StdoutPipe()
	if err := errors.Join(errStdin, errStdout, command.Start()); err != nil {
		return nil, err
	}
	lines := bufio.NewReader(stdout)
	if _, err := lines.ReadString('\n'); err != nil {
		return nil, fmt.Errorf("the crowd did not start: %w", errors.Join(err, command.Wait()))
	}
	return func() (served, rejected int, err error) {
		stdin.Close()
		_, err = fmt.Fscan(lines, &served, &rejected)
		return served, rejected, errors.Join(err, command.Wait())
	}, nil
}

// runNoise lists all pods as client-go does until stdin closes, and then prints the counts. Each token has a connection,
// and waits a second after a rejection.
func runNoise(ctx context.Context, _ settings) error {
	if len(os.Args) < 5 {
		return errors.New("noise is an internal subcommand; run `bench defaults`")
	}
	var served, rejected atomic.Int64
	var started sync.WaitGroup
	for _, token := range os.Args[4:] {
		c := newClient(client.Endpoint{URL: os.Args[2], CA: []byte(os.Args[3])}, token)
		send := func() {
			if _, err := get(ctx, c, "/api/v1/pods?resourceVersion=0", withGzip(client.Protobuf)); err == nil {
				served.Add(1)
			} else if errors.As(err, new(statusError)) {
				rejected.Add(1)
				time.Sleep(time.Second)
			}
		}
		started.Add(1)
		go func() {
			send()
			started.Done()
			for ctx.Err() == nil {
				send()
			}
		}()
	}
	started.Wait()
	fmt.Println("started")
	_, err := io.Copy(io.Discard, os.Stdin)
	fmt.Println(served.Load(), rejected.Load())
	return err
}
