// A link with a delay. Not every kernel has netem, so this program holds the packets between two TUN devices.

package hosts

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// maxPackets is the length of each queue. It exceeds a TCP window of 4 MiB in single segments, so that none is lost.
	maxPackets = 10_000
	// maxPacketBytes has room for 64 KiB of offloaded segments and their header.
	maxPacketBytes = 65 << 10
)

// ConnectDelayed gives the host a link that takes half of the round trip in each direction.
func (h Host) ConnectDelayed(roundTrip time.Duration) (disconnect func(), err error) {
	var far *os.File
	near, errNear := openTUN(h.Name)
	errFar := h.enter(func() (err error) {
		far, err = openTUN(h.Name)
		return err
	})
	disconnect = func() {
		near.Close()
		far.Close()
	}
	if err = errors.Join(errNear, errFar); err == nil {
		err = h.configure(fmt.Sprint("txqueuelen ", maxPackets))
	}
	if err != nil {
		disconnect()
		return nil, err
	}
	go forward(near, far, roundTrip/2)
	go forward(far, near, roundTrip/2)
	return disconnect, nil
}

// openTUN creates a device in the thread's namespace. Closing the file removes the device.
func openTUN(name string) (*os.File, error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("/dev/net/tun: %w", err)
	}
	// Without segmentation offload, two system calls for each segment would limit the link's rate.
	const offloads = unix.TUN_F_CSUM | unix.TUN_F_TSO4
	if err := errors.Join(unix.IoctlIfreq(fd, unix.TUNSETIFF, request), unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, offloads)); err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("create the device %s: %w", name, err)
	}
	return os.NewFile(uintptr(fd), name), nil
}

type packet struct {
	content []byte
	due     time.Time
}

// forward copies packets in their order, until from is closed.
func forward(from, to *os.File, delay time.Duration) {
	queue := make(chan packet, maxPackets)
	defer close(queue)
	go func() {
		for p := range queue {
			sleepUntil(p.due)
			_, _ = to.Write(p.content) // TCP repeats a packet that is lost
		}
	}()
	buffer := make([]byte, maxPacketBytes)
	for {
		size, err := from.Read(buffer)
		if err != nil {
			return
		}
		queue <- packet{bytes.Clone(buffer[:size]), time.Now().Add(delay)}
	}
}

// sleepUntil avoids Go's timers, which can be a millisecond late.
func sleepUntil(due time.Time) {
	for rest := time.Until(due); rest > 0; rest = time.Until(due) {
		duration := unix.NsecToTimespec(rest.Nanoseconds())
		_ = unix.Nanosleep(&duration, nil) // the loop continues after a signal
	}
}
