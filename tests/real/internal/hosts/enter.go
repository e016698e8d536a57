// Sockets and devices of this program in a host's namespace.

package hosts

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// DialContext connects from the host to a numeric address.
func (h Host) DialContext(ctx context.Context, network, address string) (connection net.Conn, err error) {
	err = h.enter(func() (err error) {
		connection, err = new(net.Dialer).DialContext(ctx, network, address)
		return err
	})
	return connection, err
}

// enter calls open on a thread in the host's namespace.
func (h Host) enter(open func() error) error {
	namespace, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", h.holder.PID()))
	if err != nil {
		return err
	}
	result := make(chan error)
	go func() {
		// The thread stays locked, so that no other goroutine ever runs on it.
		runtime.LockOSThread()
		err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET)
		if err == nil {
			err = open()
		}
		result <- err
	}()
	return errors.Join(<-result, namespace.Close())
}
