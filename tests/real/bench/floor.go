// Driving weir-floor, which only encrypts and writes the bytes that it is given.

package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os/exec"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/cluster"
)

// floorProcess is a running weir-floor. bench/src/bin/floor.rs describes its commands.
type floorProcess struct {
	process  *cluster.Process
	commands io.Writer
	address  string
	dialer   tls.Dialer
}

func startFloor(ctx context.Context, binary, dir string) (*floorProcess, error) {
	command := exec.Command(binary)
	commands, err := command.StdinPipe()
	if err != nil {
		return nil, err
	}
	process, err := cluster.StartProcess(floorSide, dir, command)
	if err != nil {
		return nil, err
	}
	var greeting struct{ Address, CA string }
	line, err := process.AwaitOutput(ctx, `(?m)^\{.*\}\n`)
	if err == nil {
		err = json.Unmarshal([]byte(line[0]), &greeting)
	}
	if err != nil {
		process.Kill()
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(greeting.CA))
	return &floorProcess{process, commands, greeting.Address, tls.Dialer{Config: &tls.Config{RootCAs: roots}}}, nil
}

// connect replaces the baseline's sockets, and returns their other ends in order. They close when ctx is done.
func (f *floorProcess) connect(ctx context.Context, count int) ([]net.Conn, error) {
	if _, err := fmt.Fprintln(f.commands, "accept", count); err != nil {
		return nil, err
	}
	connections := make([]net.Conn, count)
	for n := range connections {
		connection, err := f.dialer.DialContext(ctx, "tcp", f.address)
		if err != nil {
			return nil, fmt.Errorf("%w\n%s", err, f.process.Tail())
		}
		context.AfterFunc(ctx, func() { connection.Close() })
		connections[n] = connection
	}
	return connections, nil
}

// load hands over the bytes that the next send writes.
func (f *floorProcess) load(payload []byte) error {
	if _, err := fmt.Fprintln(f.commands, "load", len(payload)); err != nil {
		return err
	}
	_, err := f.commands.Write(payload)
	return err
}

// send writes the loaded bytes to count sockets.
func (f *floorProcess) send(first, count int) error {
	_, err := fmt.Fprintln(f.commands, "send", first, count)
	return err
}

// receive starts to read so many bytes from each socket.
func receive(sockets []net.Conn, bytes int) *errgroup.Group {
	var group errgroup.Group
	for _, socket := range sockets {
		group.Go(func() error {
			_, err := io.CopyN(io.Discard, socket, int64(bytes))
			return err
		})
	}
	return &group
}
