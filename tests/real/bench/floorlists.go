// The floors' part in a row of lists.

package main

import (
	"context"
	"errors"
	"hash/crc32"
	"io"
	"net"
	"slices"
)

// listFloors are the floors of one row.
type listFloors struct {
	run     *rowRun
	sockets map[*tally]net.Conn
	// received has the length, and checksum the CRC, of the response that the floors hold.
	received []byte
	checksum uint32
}

// connectFloors opens a socket to each floor, until ctx is done.
func (r *rowRun) connectFloors(ctx context.Context) *listFloors {
	f := &listFloors{run: r, sockets: map[*tally]net.Conn{}}
	for _, t := range f.live() {
		if sockets, err := t.floor.connect(ctx, 1); err != nil {
			t.fail(err)
		} else {
			f.sockets[t] = sockets[0]
		}
	}
	return f
}

func (f *listFloors) live() []*tally {
	return slices.DeleteFunc(f.run.live(), func(t *tally) bool { return t.floor == nil })
}

// takeTurns has the floors send the previous round's response, and then gives them this round's. Their bytes are
// thus no more likely to be in a CPU cache than a server's.
func (f *listFloors) takeTurns(response []byte) {
	if f.received == nil {
		f.load(response)
	}
	for _, t := range f.live() {
		t.fail(f.meter(t))
	}
	f.load(response)
}

// warmUp sends a response that no later turn repeats.
func (f *listFloors) warmUp(response []byte) {
	f.takeTurns(response)
	f.received = nil
}

func (f *listFloors) load(response []byte) {
	f.received, f.checksum = slices.Grow(f.received[:0], len(response))[:len(response)], crc32.ChecksumIEEE(response)
	for _, t := range f.live() {
		t.fail(t.floor.load(response))
	}
}

func (f *listFloors) meter(t *tally) error {
	if len(f.received) == 0 {
		return errors.New("there is no response to send")
	}
	settle([]*tally{t}, settleLimit)
	err := meterSides([]*tally{t}, whileServing, func() error {
		if err := t.floor.send(0, 1); err != nil {
			return err
		}
		_, err := io.ReadFull(f.sockets[t], f.received)
		return err
	})
	if err == nil && crc32.ChecksumIEEE(f.received) != f.checksum {
		err = errors.New("the received bytes differ from the sent ones")
	}
	t.responses++
	return err
}
