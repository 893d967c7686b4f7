package leasehold

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"sync/atomic"
	"time"
)

const (
	// Bounds on the interval between DNS lookups of a host name. The maximum applies only while the client is sending requests.
	lookupIntervalMin, lookupIntervalMax = 500 * time.Millisecond, time.Minute
	lookupTimeout                        = 15 * time.Second
	// Kept short, so that an unreachable address leaves time to try the others.
	dialTimeout         = responseTimeoutMax
	tlsHandshakeTimeout = 5 * time.Second
	// Minimum interval between replacing the connections to a failing address.
	reconnectIntervalMin = time.Second
)

// protocol identifies how requests are currently sent to a node.
type protocol int32

const (
	notConnected protocol = iota
	webSocket
	plainHTTP
)

// node is one configured endpoint. Its host name may resolve to several servers.
type node struct {
	index    int
	url      *url.URL
	protocol atomic.Int32 // protocol of addresses[0]; atomic so that holds can read it without transport.mu

	addresses   []*address              // requests are sent to addresses[0]
	readAddress atomic.Pointer[address] // the address that served the last read, or nil

	// Calls waiting for the first DNS lookup. Later lookups never block calls, because DNS may take longer than a lock's TTL.
	pendingCalls []*call
	isIPLiteral  bool
	isResolving  bool
	resolved     chan struct{} // closed when the latest lookup has finished
	resolvedAt   time.Time
	lookupErr    error
}

// address is one IP address of a node.
type address struct {
	node *node
	ip   string
	http roundTripper // connects to this IP address only

	socket        *socket // carries new calls, unless isPlain is set
	isPlain       bool    // use plain HTTP, because the last upgrade failed or is slow
	nextUpgradeAt time.Time

	shortRequestSlots chan struct{} // limits plain HTTP requests other than long polls
	responseCount     uint64        // number of healthy plain HTTP responses

	demotedAt, replacedAt time.Time
}

// roundTripper is an *http.Transport, or the in-memory cluster of a Fake.
type roundTripper interface {
	http.RoundTripper
	CloseIdleConnections()
}

func (n *node) usesProtocol(p protocol) bool { return protocol(n.protocol.Load()) == p }

// Unless noted otherwise, the methods below require transport.mu to be held.

// publishProtocol updates n.protocol. It must be called whenever the first address or its protocol changes.
func (n *node) publishProtocol() {
	p := notConnected
	if a := n.addresses[0]; a.isPlain {
		p = plainHTTP
	} else if a.socket != nil && a.socket.phase == phaseOpen {
		p = webSocket
	}
	n.protocol.Store(int32(p))
}

func (a *address) mayUpgrade() bool { return !a.isPlain || !time.Now().Before(a.nextUpgradeAt) }

func (t *transport) addNode(url *url.URL) {
	n := &node{index: len(t.nodes), url: url}
	t.nodes = append(t.nodes, n)
	t.addressCount.Add(1)
	if _, err := netip.ParseAddr(url.Hostname()); err == nil {
		n.isIPLiteral = true
		t.setAddresses(n, []string{url.Hostname()})
	}
}

func (t *transport) newAddress(n *node, ip string) *address {
	dial := func(ctx context.Context, network, hostPort string) (net.Conn, error) {
		_, port, err := net.SplitHostPort(hostPort)
		if err != nil {
			return nil, err
		}
		return t.dial(ctx, network, net.JoinHostPort(ip, port))
	}
	return &address{node: n, ip: ip, shortRequestSlots: make(chan struct{}, shortRequestsMax), http: &http.Transport{
		DialContext:         dial,
		TLSClientConfig:     t.tls,
		TLSHandshakeTimeout: tlsHandshakeTimeout,
		MaxIdleConnsPerHost: shortRequestsMax,
		IdleConnTimeout:     idleTimeout,
		DisableCompression:  true,
	}}
}

// setAddresses replaces the node's addresses with ips. Addresses that remain keep their order and their connections.
func (t *transport) setAddresses(n *node, ips []string) {
	var addresses []*address
	for _, a := range n.addresses {
		if slices.Contains(ips, a.ip) {
			addresses = append(addresses, a)
		} else {
			a.replaceConnections()
		}
	}
	for _, ip := range ips {
		if !slices.ContainsFunc(addresses, func(a *address) bool { return a.ip == ip }) {
			addresses = append(addresses, t.newAddress(n, ip))
		}
	}
	t.addressCount.Add(int32(len(addresses) - max(len(n.addresses), 1)))
	n.addresses = addresses
	n.publishProtocol()
}

// demote moves a failed address to the end of its node's list. s is the socket that failed, or nil for a plain HTTP request.
func (t *transport) demote(a *address, s *socket) {
	if s != nil && s.isRetired || a.socket != nil && a.socket != s && a.socket.phase == phaseOpen {
		return // the failure was not on the current connection
	}
	n := a.node
	if index := slices.Index(n.addresses, a); index >= 0 {
		n.addresses = append(slices.Delete(n.addresses, index, index+1), a)
		n.publishProtocol()
		if index == 0 {
			t.skipNode(n)
		}
	}
	t.leader.CompareAndSwap(a.socket, nil)
	a.demotedAt = time.Now()
	if a.demotedAt.Sub(a.replacedAt) >= reconnectIntervalMin {
		a.replacedAt = a.demotedAt
		a.replaceConnections()
	}
	t.refreshAddresses(n)
}

// skipNode makes new holds start at the next node if they currently start at n.
func (t *transport) skipNode(n *node) {
	t.firstNode.CompareAndSwap(int32(n.index), int32((n.index+1)%len(t.nodes)))
}

func (a *address) replaceConnections() {
	// Keep a slow upgrade: it carries no calls while the address uses plain HTTP, and it may still succeed.
	if s := a.socket; s != nil && !(a.isPlain && s.phase == phaseUpgrading) {
		s.retire()
	}
	go a.http.CloseIdleConnections()
}

// queueForLookup queues a call until its node's host name is resolved. If a lookup has just failed, the call fails instead.
func (t *transport) queueForLookup(c *call) {
	if t.refreshAddresses(c.node); c.node.isResolving {
		c.node.pendingCalls = append(c.node.pendingCalls, c)
	} else {
		t.skipNode(c.node)
		failAll([]*call{c}, c.node.lookupErr)
	}
}

// refreshAddresses resolves the node's host name in the background, unless a lookup is running or has just finished.
func (t *transport) refreshAddresses(n *node) {
	if !n.isIPLiteral && !n.isResolving && time.Since(n.resolvedAt) >= lookupIntervalMin {
		n.isResolving, n.resolved = true, make(chan struct{})
		go t.resolve(n)
	}
}

// resolve looks up the node's host name. It runs on its own goroutine and locks t.mu itself. If the lookup fails, the known addresses are
// kept, because their servers may still be up.
func (t *transport) resolve(n *node) {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	ips, err := t.lookup(ctx, n.url.Hostname())
	if err == nil && len(ips) == 0 {
		err = errors.New("the host name has no address")
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	n.isResolving, n.resolvedAt, n.lookupErr = false, time.Now(), err
	close(n.resolved)
	if err == nil {
		isFirst := len(n.addresses) == 0
		t.setAddresses(n, ips)
		if isFirst && t.search.isActive {
			t.probe(n)
		}
	}
	calls := n.pendingCalls
	n.pendingCalls = nil
	for _, c := range calls {
		t.reroute(c)
	}
}
