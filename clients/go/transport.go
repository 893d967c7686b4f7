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
	// Idle connections are closed after this time. It is below typical firewall timeouts, which drop connections silently.
	idleTimeout = 15 * time.Second
	// No more requests are added to a WebSocket message once it reaches this size. A single larger request is sent over plain HTTP.
	batchBytesMax = 64 << 10
)

// errInterrupted means that the connection was dropped but the node may be healthy. The hold retries immediately on the same node.
var errInterrupted = errors.New("the connection was interrupted")

// transport sends requests to nodes. It uses one WebSocket per active address, and falls back to plain HTTP if the upgrade fails.
//
// Holds call the transport with their own mutex held. It therefore never blocks, and it calls hold.onResponse and hold.onFailure only
// from its own goroutines, without holding mu.
type transport struct {
	nodes  []*node
	tls    *tls.Config
	token  *accessToken
	lookup func(ctx context.Context, host string) ([]string, error)
	dial   func(ctx context.Context, network, address string) (net.Conn, error)

	reads       context.Context // canceled by close, which ends all reads and watches
	cancelReads context.CancelFunc
	readSlots   chan struct{} // limits reads other than long polls
	readNode    atomic.Int32  // index of the node that reads try first

	// Written only while mu is held.
	firstNode    atomic.Int32           // index of the node that new holds try first
	leader       atomic.Pointer[socket] // the open socket whose node reports being the leader, or nil
	addressCount atomic.Int32           // total across all nodes

	mu           sync.Mutex // also guards all nodes, addresses, sockets and calls
	sockets      map[*socket]struct{}
	nextLookupAt time.Duration // when to re-resolve all host names; same clock as request.sentAt
	search       leaderSearch
	isClosed     bool
}

// call is the transport's state for a request in flight.
type call struct {
	*request
	hold      *hold
	node      *node
	hasWaiter bool // an application goroutine is blocked on the response

	address             *address
	socket              *socket            // nil for a plain HTTP request
	callNumber          int64              // unique per socket
	abort               context.CancelFunc // cancels a plain HTTP request
	responseCountAtSend uint64             // responseCount of the socket or address when the call was sent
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
	t.readNode.Store(t.firstNode.Load())
	t.reads, t.cancelReads = context.WithCancel(context.Background())
	t.readSlots = make(chan struct{}, shortRequestsMax)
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

// cancel abandons a call whose response is no longer needed.
func (t *transport) cancel(c *call) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c.isCancelled = true
	switch {
	case c.socket != nil:
		delete(c.socket.calls, c.callNumber)
		c.socket.checkIdle()
	case c.abort != nil:
		c.abort()
	default:
		c.node.pendingCalls = slices.DeleteFunc(c.node.pendingCalls, func(other *call) bool { return other == c })
	}
}

// onOverdue demotes the address of an overdue call, unless it has delivered other responses since the call was sent.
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
	t.cancelReads()
	for s := range t.sockets {
		s.close()
	}
	for _, n := range t.nodes {
		for _, a := range n.addresses {
			go a.http.CloseIdleConnections()
		}
	}
}

// newRequest returns an HTTP request with the headers common to plain requests and WebSocket upgrades.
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

// The methods below require t.mu to be held.

// route assigns a call to its node's first address. If it returns a socket, the call is queued there, and the caller must flush the
// socket or notify its writer.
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

// reroute routes a call again after it failed to reach a node.
func (t *transport) reroute(c *call) {
	if c.wait > 0 { // do not reroute a long poll: the new address may be unresponsive, or subject to the long-poll limit
		c.address, c.socket, c.abort = nil, nil, nil
		failAll([]*call{c}, errInterrupted)
	} else if s := t.route(c); s != nil {
		s.notifyWriter()
	}
}

// failOver reroutes a call to the node's next address after a dial error. In all other cases, it fails the call.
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
