// Per-client fault injection in a relay.

package cluster

import (
	"net"
	"time"
)

// Direction is the direction of traffic through a relay.
type Direction int

// The directions, relative to the client that opened the connection.
const (
	ToServer Direction = iota
	ToClient
)

func (d Direction) String() string { return [...]string{"to the server", "to the client"}[d] }

// Link holds one client's connections through a relay and the faults injected into them. Each relay also has
// a link for all clients; the faults of both apply.
type Link struct {
	Client string

	relay    *Relay
	refused  bool
	stalled  [2]bool
	delay    [2]time.Duration
	open     map[net.Conn]struct{}
	relayed  [2]int // bytes
	affected int    // bytes stalled or delayed
}

func (r *Relay) newLink(client string) *Link {
	return &Link{Client: client, relay: r, open: map[net.Conn]struct{}{}}
}

// Refuse sets whether the relay immediately closes the client's new connections.
func (l *Link) Refuse(refused bool) { l.relay.set(func() { l.refused = refused }) }

// Stall stalls or resumes traffic in one direction.
func (l *Link) Stall(direction Direction, stalled bool) {
	l.relay.set(func() { l.stalled[direction] = stalled })
}

// Delay adds latency in both directions.
func (l *Link) Delay(delay time.Duration) {
	l.relay.set(func() { l.delay = [2]time.Duration{delay, delay} })
}

// Heal clears all injected faults.
func (l *Link) Heal() {
	l.relay.set(func() { l.refused, l.stalled, l.delay = false, [2]bool{}, [2]time.Duration{} })
}

// Cut closes the client's open connections and returns their number.
func (l *Link) Cut() int {
	l.relay.mu.Lock()
	defer l.relay.mu.Unlock()
	for connection := range l.open {
		connection.Close()
	}
	return len(l.open)
}

// Open returns the number of open connections.
func (l *Link) Open() int {
	l.relay.mu.Lock()
	defer l.relay.mu.Unlock()
	return len(l.open)
}

// AffectedBytes returns the number of bytes stalled or delayed so far.
func (l *Link) AffectedBytes() int {
	l.relay.mu.Lock()
	defer l.relay.mu.Unlock()
	return l.affected
}

// RelayedBytes returns the number of bytes relayed in a direction so far.
func (l *Link) RelayedBytes(direction Direction) int {
	l.relay.mu.Lock()
	defer l.relay.mu.Unlock()
	return l.relayed[direction]
}

// delayFor counts n bytes and returns the latency to add to them.
func (l *Link) delayFor(direction Direction, n int) time.Duration {
	l.relay.mu.Lock()
	defer l.relay.mu.Unlock()
	l.relayed[direction] += n
	delay := l.delay[direction] + l.relay.all.delay[direction]
	if delay > 0 {
		l.affected += n
	}
	return delay
}

// waitWhileStalled blocks while the direction is stalled.
func (l *Link) waitWhileStalled(direction Direction, n int) {
	l.relay.mu.Lock()
	defer l.relay.mu.Unlock()
	if l.stalled[direction] || l.relay.all.stalled[direction] {
		l.affected += n
	}
	for l.stalled[direction] || l.relay.all.stalled[direction] {
		l.relay.changed.Wait()
	}
}

func (l *Link) String() string { return l.Client + " through " + l.relay.Addr() }
