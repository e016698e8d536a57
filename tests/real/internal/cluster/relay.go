// A fault-injecting TCP relay.

package cluster

import (
	"net"
	"sync"
	"time"
)

// Relay is a fault-injecting TCP proxy in front of one server. It can switch targets, and cut, refuse, stall
// or delay the connections of all clients or of one Link. A stalled connection stays open, as after a lost
// route.
type Relay struct {
	listener net.Listener

	mu       sync.Mutex
	changed  *sync.Cond
	identify func(net.Conn) string // if nil, all connections share one link
	target   string
	all      *Link
	links    map[string]*Link
}

// relayChunk is the read size. A delayed direction buffers up to relayQueue × relayChunk = 4 MiB.
const (
	relayChunk = 32 << 10
	relayQueue = 128
)

// NewRelay listens on a free loopback port.
func NewRelay() (*Relay, error) { return listenRelay("127.0.0.1:0", nil) }

// NewRelayAt listens on an address, such as that of a closed relay.
func NewRelayAt(address string) (*Relay, error) { return listenRelay(address, nil) }

// listenRelay listens on address. identify returns the client name for a connection.
func listenRelay(address string, identify func(net.Conn) string) (*Relay, error) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	r := &Relay{listener: listener, identify: identify, links: map[string]*Link{}}
	r.changed = sync.NewCond(&r.mu)
	r.all = r.newLink("")
	go r.accept()
	return r, nil
}

// Addr is the relay's own address.
func (r *Relay) Addr() string { return r.listener.Addr().String() }

// SetTarget routes new connections to target. Open connections are unaffected.
func (r *Relay) SetTarget(target string) { r.set(func() { r.target = target }) }

// Identify sets the function that maps new connections to client names.
func (r *Relay) Identify(identify func(net.Conn) string) { r.set(func() { r.identify = identify }) }

// Refuse sets whether the relay immediately closes new connections.
func (r *Relay) Refuse(refused bool) { r.all.Refuse(refused) }

// Stall stalls or resumes traffic in both directions.
func (r *Relay) Stall(stalled bool) {
	r.all.Stall(ToServer, stalled)
	r.all.Stall(ToClient, stalled)
}

// Delay adds latency in both directions.
func (r *Relay) Delay(delay time.Duration) { r.all.Delay(delay) }

// Cut closes all open connections and returns their number.
func (r *Relay) Cut() int {
	cut := 0
	for _, link := range r.Links() {
		cut += link.Cut()
	}
	return cut
}

// Close closes the listener and all connections.
func (r *Relay) Close() {
	r.listener.Close()
	for _, link := range append(r.Links(), r.all) {
		link.Heal()
	}
	r.Cut()
}

// Link returns the named client's link. The client need not be connected.
func (r *Relay) Link(client string) *Link {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.link(client)
}

func (r *Relay) link(client string) *Link {
	if r.links[client] == nil {
		r.links[client] = r.newLink(client)
	}
	return r.links[client]
}

// Links returns the links of all clients seen so far.
func (r *Relay) Links() []*Link {
	r.mu.Lock()
	defer r.mu.Unlock()
	var links []*Link
	for _, link := range r.links {
		links = append(links, link)
	}
	return links
}

func (r *Relay) set(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
	r.changed.Broadcast()
}

func (r *Relay) accept() {
	for {
		client, err := r.listener.Accept()
		if err != nil {
			return
		}
		go r.serve(client)
	}
}

func (r *Relay) serve(client net.Conn) {
	defer client.Close()
	r.mu.Lock()
	identify := r.identify
	r.mu.Unlock()
	name := ""
	if identify != nil {
		name = identify(client)
	}
	r.mu.Lock()
	link, target := r.link(name), r.target
	refused := link.refused || r.all.refused
	r.mu.Unlock()
	if refused {
		return
	}
	server, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	defer server.Close()
	r.set(func() { link.open[client] = struct{}{} })
	defer r.set(func() { delete(link.open, client) })

	go link.copy(ToServer, server, client)
	link.copy(ToClient, client, server)
}

type chunk struct {
	due   time.Time
	bytes []byte
}

// copy relays bytes until one side closes and its buffered data is delivered. It then closes both
// connections, which also ends the other direction.
func (l *Link) copy(direction Direction, to, from net.Conn) {
	queue := make(chan chunk, relayQueue)
	written := make(chan struct{})
	defer func() {
		close(queue)
		<-written
	}()
	go func() {
		defer close(written)
		defer to.Close()
		defer from.Close()
		for c := range queue {
			time.Sleep(time.Until(c.due))
			l.waitWhileStalled(direction, len(c.bytes))
			if _, err := to.Write(c.bytes); err != nil {
				from.Close()
				for range queue { // the reader must not stay blocked on a full queue
				}
				return
			}
		}
	}()
	for {
		buffer := make([]byte, relayChunk)
		n, err := from.Read(buffer)
		if n > 0 {
			queue <- chunk{time.Now().Add(l.delayFor(direction, n)), buffer[:n]}
		}
		if err != nil {
			return
		}
	}
}
