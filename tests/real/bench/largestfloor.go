// The baseline of the restart in the largest subcommand.

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
)

// reportFloor measures a program that accepts as many connections as the restart had, and sends them as many bytes.
func (l *largestRun) reportFloor(ctx context.Context) error {
	if !l.selects(floorSide) {
		return nil
	}
	floor, err := startFloor(ctx, l.floor, l.Dir)
	if err != nil {
		return err
	}
	defer floor.process.Kill()
	ctx, disconnect := context.WithTimeout(ctx, largestTimeout)
	defer disconnect()
	nodes, sent := l.stored.nodes, l.restartBytes
	used, _, err := meterCPU([][]int{{floor.process.PID()}}, func() error {
		sockets, err := floor.connect(ctx, nodes+wholeWatchers)
		if err != nil {
			return err
		}
		return errors.Join(
			floor.sendToEach(sockets[:nodes], 0, sent.nodes/nodes),
			floor.sendToEach(sockets[nodes:], nodes, sent.whole/wholeWatchers),
		)
	})
	if err != nil {
		return fmt.Errorf("the baseline: %w", err)
	}
	fmt.Fprintf(l.out, "\nThe restart sent %s MB. For as many connections and bytes, the baseline takes %.1f s of CPU time.\n",
		thousands((sent.nodes+sent.whole)/1e6), used[0].Seconds())
	return nil
}

// sendToEach sends so many bytes to each of the sockets, the first of which has that number, and waits until they have arrived.
func (f *floorProcess) sendToEach(sockets []net.Conn, first, bytes int) error {
	if err := f.load(make([]byte, bytes)); err != nil {
		return err
	}
	received := receive(sockets, bytes)
	if err := f.send(first, len(sockets)); err != nil {
		return err
	}
	return received.Wait()
}
