package leasehold

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"math/rand"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// Firewalls drop idle connections silently. This is shorter than their usual limits.
	idleTimeout = 15 * time.Second
	// A WebSocket message takes no more requests beyond this size. A larger request is sent as a plain one.
	batchBytesMax = 64 << 10
)

// errInterrupted makes a hold repeat its request at once, on the same node: the connection has ended, but the node may be healthy.
var errInterrupted = errors.New("the connection was interrupted")

// transport sends requests to nodes: on one WebSocket per address in use, or as plain requests where the upgrade fails.
//
// Holds call it with their mutex locked. It therefore never blocks, and calls hold.receive and hold.fail only on its own
// goroutines, with mu unlocked.
type transport struct {
	nodes  []*node
	tls    *tls.Config
	token  *accessToken
	lookup func(ctx context.Context, host string) ([]string, error)
	dial   func(ctx context.Context, network, address string) (net.Conn, error)

	// Written with mu locked.
	firstNode    atomic.Int32           // the node at which new holds start
	leader       atomic.Pointer[socket] // nil unless an open socket reports that its node leads
	addressCount atomic.Int32           // of all nodes

	mu           sync.Mutex // also guards all nodes, addresses, sockets and calls
	sockets      map[*socket]struct{}
	nextLookupAt time.Duration // of all host names, on the clock of request.sent
	search       leaderSearch
	isClosed     bool
}

// call is a request in flight.
type call struct {
	*request
	hold      *hold
	node      *node
	hasWaiter bool // a goroutine of the application waits for the response

	address             *address
	socket              *socket            // nil for a plain request
	n                   int64              // the number on the socket
	abort               context.CancelFunc // of a plain request
	responseCountAtSend uint64             // that counter of the socket or address when the call was sent
	failedDials         int
	isCancelled         bool
}

func newTransport(config Config) (*transport, error) {
	urls, err := config.endpoints()
	if err != nil {
		return nil, err
	}
	t := &transport{lookup: net.DefaultResolver.LookupHost, dial: (&net.Dialer{Timeout: dialTimeout}).DialContext, sockets: map[*socket]struct{}{}}
	if t.tls, err = config.tlsConfig(); err != nil {
		return nil, err
	}
	if t.token, err = newAccessToken(config); err != nil {
		return nil, err
	}
	for _, url := range urls {
		t.addNode(url)
	}
	t.firstNode.Store(int32(rand.Intn(len(t.nodes))))
	return t, nil
}

func (t *transport) send(c *call) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.sentAt >= t.nextLookupAt {
		t.nextLookupAt = c.sentAt + lookupIntervalMax
		for _, n := range t.nodes {
			t.refreshAddresses(n)
		}
	}
	if s := t.route(c); s != nil && c.hasWaiter && s.canWriteDirectly() {
		s.flush()
	} else if s != nil {
		s.notifyWriter()
	}
}

// cancel abandons a call whose response no longer counts.
func (t *transport) cancel(c *call) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c.isCancelled = true
	switch {
	case c.socket != nil:
		delete(c.socket.calls, c.n)
		c.socket.checkIdle()
	case c.abort != nil:
		c.abort()
	default:
		c.node.pendingCalls = slices.DeleteFunc(c.node.pendingCalls, func(other *call) bool { return other == c })
	}
}

// late demotes the address of a call that is overdue, unless other responses have arrived since the call was sent.
func (t *transport) onOverdue(c *call) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch a, s := c.address, c.socket; {
	case a == nil:
		t.skipNode(c.node)
	case s == nil && c.responseCountAtSend == a.responseCount, s != nil && c.responseCountAtSend == s.responseCount:
		if s != nil && s.phase == phaseUpgrading {
			s.fallBack()
		}
		t.demote(a, s)
	}
}

func (t *transport) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.isClosed = true
	for s := range t.sockets {
		s.close()
	}
	for _, n := range t.nodes {
		for _, a := range n.addresses {
			go a.http.CloseIdleConnections()
		}
	}
}

// newRequest returns a request with the headers that plain requests and upgrades share.
func (n *node) newRequest(ctx context.Context, method, path, token string, body io.Reader) (*http.Request, error) {
	r, err := http.NewRequestWithContext(ctx, method, n.url.String()+path, body)
	if err != nil {
		return nil, err
	}
	r.Header.Set("User-Agent", "leasehold-go")
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	return r, nil
}

// The following need t.mu.

// route passes a call to the first address of its node. If it returns a socket, the call is queued there, and has yet to be flushed.
func (t *transport) route(c *call) *socket {
	n := c.node
	c.address, c.socket, c.abort = nil, nil, nil
	if t.isClosed {
		failAll([]*call{c}, ErrClosed)
		return nil
	}
	if len(n.addresses) == 0 {
		t.queueForLookup(c)
		return nil
	}
	a := n.addresses[0]
	c.address = a
	if a.socket == nil && a.mayUpgrade() {
		t.openSocket(a)
	}
	if a.isPlain || c.sizeBound() > batchBytesMax {
		t.post(c)
		return nil
	}
	a.socket.enqueue(c)
	return a.socket
}

// reroute routes a call again that has not reached a node.
func (t *transport) reroute(c *call) {
	if c.wait > 0 { // the new address has not proven itself, and may limit long polls
		c.address, c.socket, c.abort = nil, nil, nil
		failAll([]*call{c}, errInterrupted)
	} else if s := t.route(c); s != nil {
		s.notifyWriter()
	}
}

// failOver tries the other addresses of the node if a call could not connect. Otherwise the call fails.
func (t *transport) failOver(c *call, err error) {
	var opErr *net.OpError
	c.failedDials++
	if errors.As(err, &opErr) && opErr.Op == "dial" && c.failedDials < len(c.node.addresses) && c.wait == 0 {
		t.reroute(c)
	} else {
		failAll([]*call{c}, err)
	}
}

func failAll(calls []*call, err error) {
	go func() {
		for _, c := range calls {
			c.hold.onFailure(c, err)
		}
	}()
}
