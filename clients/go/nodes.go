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
	// A host name is resolved at most this often, and at least every lookupInterval while the client is in use.
	lookupIntervalMin, lookupIntervalMax = 500 * time.Millisecond, time.Minute
	lookupTimeout                        = 15 * time.Second
	// A dead address must not use up the time that the others need.
	dialTimeout         = responseTimeoutMax
	tlsHandshakeTimeout = 5 * time.Second
	// The connections to a failing address are replaced at most this often.
	reconnectIntervalMin = time.Second
)

// protocol is how requests currently reach a node.
type protocol int32

const (
	notConnected protocol = iota
	webSocket
	plainHTTP
)

// node is one configured endpoint. Its host name may stand for several servers.
type node struct {
	index    int
	url      *url.URL
	protocol atomic.Int32 // of the first address, for holds to read without transport.mu

	addresses []*address // requests go to the first

	// Only the first lookup is waited for: a name server may take longer than a lock lasts without a renewal.
	pendingCalls []*call
	isIPLiteral  bool
	isResolving  bool
	resolvedAt   time.Time
	lookupErr    error
}

// address is one IP address of a node.
type address struct {
	node *node
	ip   string
	http *http.Transport // connects to this IP address only

	socket        *socket // takes new requests, unless isPlain is set
	isPlain       bool    // the last upgrade has failed or is slow
	nextUpgradeAt time.Time

	shortRequestSlots chan struct{} // a semaphore for plain requests other than long polls
	responseCount     uint64        // counts plain responses

	demotedAt, replacedAt time.Time
}

func (n *node) uses(p protocol) bool { return protocol(n.protocol.Load()) == p }

// The following need transport.mu.

// publish must follow each change of the first address, or of its protocol.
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

// setAddresses keeps the order and the connections of the addresses that remain.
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

// demote moves requests away from an address that has failed: on the socket s, or with a plain request if s is nil.
func (t *transport) demote(a *address, s *socket) {
	if s != nil && s.isRetired || a.socket != nil && a.socket != s && a.socket.phase == phaseOpen {
		return // the failure does not concern the connection in use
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

// avoid makes new holds start at another node.
func (t *transport) skipNode(n *node) {
	t.firstNode.CompareAndSwap(int32(n.index), int32((n.index+1)%len(t.nodes)))
}

func (a *address) replaceConnections() {
	// A slow upgrade takes no requests while the address is plain, and may still succeed.
	if s := a.socket; s != nil && !(a.isPlain && s.phase == phaseUpgrading) {
		s.retire()
	}
	go a.http.CloseIdleConnections()
}

// awaitLookup holds back a call to a node without addresses.
func (t *transport) queueForLookup(c *call) {
	if t.refreshAddresses(c.node); c.node.isResolving {
		c.node.pendingCalls = append(c.node.pendingCalls, c)
	} else {
		t.skipNode(c.node)
		failAll([]*call{c}, c.node.lookupErr)
	}
}

// refresh resolves the node's host name in the background, unless that was done recently.
func (t *transport) refreshAddresses(n *node) {
	if !n.isIPLiteral && !n.isResolving && time.Since(n.resolvedAt) >= lookupIntervalMin {
		n.isResolving = true
		go t.resolve(n)
	}
}

// resolve runs on its own goroutine. After a failure the known addresses stay, because their servers may still be there.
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
