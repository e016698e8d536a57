// Tests of the relay's faults.

package cluster

import (
	"bufio"
	"errors"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"time"
)

// echo is a server that sends every line back, and counts them.
func echo(t *testing.T) (string, *atomic.Int64) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	var lines atomic.Int64
	go func() {
		for {
			connection, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer connection.Close()
				for reader := bufio.NewReader(connection); ; {
					line, err := reader.ReadString('\n')
					if err != nil {
						return
					}
					lines.Add(1)
					if _, err := connection.Write([]byte(line)); err != nil {
						return
					}
				}
			}()
		}
	}()
	return listener.Addr().String(), &lines
}

// relayClient is one client behind a relay.
type relayClient struct {
	t *testing.T
	net.Conn
}

func (c relayClient) send() {
	c.t.Helper()
	if _, err := c.Write([]byte("x\n")); err != nil {
		c.t.Fatal(err)
	}
}

// receives reports whether a reply arrives within the timeout.
func (c relayClient) receives(timeout time.Duration) bool {
	c.t.Helper()
	if err := c.SetReadDeadline(time.Now().Add(timeout)); err != nil {
		c.t.Fatal(err)
	}
	n, err := c.Read(make([]byte, 2))
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		return false
	}
	return n > 0
}

const (
	replyTimeout = 30 * time.Second
	shortDelay   = 200 * time.Millisecond
)

// connectTwoClients connects two clients, which the relay names by connection order.
func connectTwoClients(t *testing.T) (*Relay, *atomic.Int64, [2]relayClient) {
	t.Helper()
	var accepted atomic.Int64
	relay, err := listenRelay("127.0.0.1:0", func(net.Conn) string { return [...]string{"one", "other"}[accepted.Add(1)-1] })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(relay.Close)
	target, lines := echo(t)
	relay.SetTarget(target)
	var clients [2]relayClient
	for i := range clients {
		connection, err := net.Dial("tcp", relay.Addr())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { connection.Close() })
		clients[i] = relayClient{t, connection}
		clients[i].send()
		if !clients[i].receives(replyTimeout) {
			t.Fatal("no reply through the relay")
		}
	}
	return relay, lines, clients
}

func TestStallAffectsOneDirectionOfOneLink(t *testing.T) {
	relay, lines, clients := connectTwoClients(t)
	link := relay.Link("one")
	before := lines.Load()
	link.Stall(ToClient, true)
	clients[0].send()
	if clients[0].receives(shortDelay) {
		t.Error("a reply passed the stalled direction")
	}
	err := poll(t.Context(), replyTimeout, func() error {
		if lines.Load() != before+1 {
			return errors.New("the other direction is stalled too")
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
	clients[1].send()
	if !clients[1].receives(replyTimeout) {
		t.Error("the other link is stalled too")
	}
	link.Heal()
	if !clients[0].receives(replyTimeout) || link.AffectedBytes() != 2 {
		t.Errorf("no reply after healing, or %d bytes were stalled, want 2", link.AffectedBytes())
	}
	link.Stall(ToServer, true)
	before = lines.Load()
	clients[0].send()
	if clients[0].receives(shortDelay) || lines.Load() != before {
		t.Error("a request passed the stalled direction")
	}
}

func TestCutAffectsOneLink(t *testing.T) {
	relay, _, clients := connectTwoClients(t)
	if n := relay.Link("one").Cut(); n != 1 {
		t.Errorf("%d connections were cut, want 1", n)
	}
	if clients[0].receives(replyTimeout) {
		t.Error("received a reply on a cut connection")
	}
	clients[1].send()
	if !clients[1].receives(replyTimeout) {
		t.Error("the other link was cut too")
	}
}

func TestDelayAppliesInBothDirections(t *testing.T) {
	relay, _, clients := connectTwoClients(t)
	relay.Link("one").Delay(shortDelay)
	sent := time.Now()
	clients[0].send()
	if !clients[0].receives(replyTimeout) {
		t.Fatal("no reply")
	}
	if elapsed := time.Since(sent); elapsed < 2*shortDelay {
		t.Errorf("the round trip took %s, want at least %s", elapsed, 2*shortDelay)
	}
}
