// Package connection sends requests to the address that package selection chooses. It uses one WebSocket for all holds, and plain HTTP
// for reads, for watches, and where the upgrade fails.
package connection

import (
	"context"
	"crypto/tls"
	"errors"
	"math/rand"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"leasehold/internal/selection"
)

// ErrInterrupted means that the connection was dropped but the node may be healthy. It does not count as a failure.
var ErrInterrupted = errors.New("the connection was interrupted")

var errClosed = errors.New("the client is closed")

// Transport is the client's connections to one cluster.
//
// Holds call the transport with their own mutex held. It therefore never blocks, and it calls a Sender only from its own goroutines,
// without holding mu.
type Transport struct {
	tls   *tls.Config
	token *Token
	now   func() time.Duration

	lifetime     context.Context // canceled by Close
	cancel       context.CancelFunc
	readSlots    chan struct{}           // limits reads other than long polls
	readServedAt atomic.Int64            // when a node last served such a read
	readFailure  atomic.Pointer[Failure] // of any read since then
	route        atomic.Pointer[Route]   // written only while mu is held

	mu           sync.Mutex // also guards all hosts, addresses, sockets and calls
	hosts        []*Host
	pool         selection.Pool[*Address]
	sockets      map[*socket]struct{}
	nextLookupAt time.Duration
	isClosed     bool
}

// Sender receives the outcome of a call.
type Sender interface {
	OnResponse(response *Response, now time.Duration)
	OnFailure(err error)
}

// Call is a request in flight.
type Call struct {
	*Request
	Sender    Sender
	HasWaiter bool     // an application goroutine is blocked on the response
	Address   *Address // set by Send, and valid once the Sender has the outcome

	socket      *socket            // nil for a plain HTTP request
	callNumber  int64              // unique per socket
	abort       context.CancelFunc // cancels a plain HTTP request
	isCancelled bool
}

// New returns a transport that connects on first use. It starts at a random host, which spreads clients over the nodes.
func New(urls []*url.URL, tls *tls.Config, token *Token, now func() time.Duration) *Transport {
	t := &Transport{tls: tls, token: token, now: now, sockets: map[*socket]struct{}{}, readSlots: make(chan struct{}, shortRequestsMax)}
	t.lifetime, t.cancel = context.WithCancel(context.Background())
	for i, first := 0, rand.Intn(len(urls)); i < len(urls); i++ {
		t.addHost(urls[(first+i)%len(urls)])
	}
	return t
}

// UseInMemory makes an unused transport with one IP address send all requests to cluster.
func (t *Transport) UseInMemory(cluster roundTripper) {
	a := t.pool.Current()
	a.http, a.isPlain, a.nextUpgradeAt = cluster, true, time.Now().Add(selection.Never)
	t.publishRoute()
}

// Send sends a call to the current address, and returns that address's host.
func (t *Transport) Send(c *Call) *Host {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.refreshAllAddressesIfDue(c.SentAt)
	s := t.assign(c)
	host := c.Address.Host
	if s != nil && c.HasWaiter && s.canWriteDirectly() {
		s.flush()
	} else if s != nil {
		s.notifyWriter()
	}
	return host
}

// Cancel abandons a call whose response is no longer needed.
func (t *Transport) Cancel(c *Call) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c.isCancelled = true
	switch h := c.Address.Host; {
	case c.socket != nil:
		delete(c.socket.calls, c.callNumber)
		c.socket.checkIdle()
	case c.abort != nil:
		c.abort()
	default:
		h.pendingCalls = slices.DeleteFunc(h.pendingCalls, func(other *Call) bool { return other == c })
	}
}

// ShareConnection reports whether two calls were sent on the same WebSocket, or as plain requests to the same address.
func (t *Transport) ShareConnection(a, b *Call) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return a.Address == b.Address && a.socket == b.socket
}

// OnOverdue records that a call has timed out. Its response is still delivered.
func (t *Transport) OnOverdue(c *Call, now time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := c.socket
	isUpgrading := s != nil && s.phase == phaseUpgrading
	if isUpgrading {
		s.usePlainHTTP()
	}
	t.onTimeout(c.Address, c.SentAt+c.Wait, now)
	if isUpgrading {
		s.fallBack()
	}
}

// Close closes all connections. Later calls fail.
func (t *Transport) Close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.isClosed = true
	t.cancel()
	for s := range t.sockets {
		s.close()
	}
	for _, a := range t.pool.Addresses() {
		go a.http.CloseIdleConnections()
	}
}

// The methods below require t.mu to be held.

// assign assigns a call to the current address. If it returns a socket, the call is queued there, and the caller must flush the socket or
// notify its writer.
func (t *Transport) assign(c *Call) *socket {
	a := t.pool.Current()
	c.Address, c.socket, c.abort = a, nil, nil
	t.connect(a)
	switch {
	case t.isClosed:
		failAll([]*Call{c}, errClosed)
	case a.ip == "":
		t.queueForLookup(c)
	case a.isPlain || c.sizeBound() > selection.BatchBytesMax:
		t.post(c)
	default:
		a.socket.enqueue(c)
		return a.socket
	}
	return nil
}

// reroute assigns a call that has not been sent yet. A long poll goes back to its hold instead, because it may now be subject to the limit
// on long polls. So does a call whose host has changed.
func (t *Transport) reroute(c *Call) {
	if c.isLongPoll() || c.Address.Host != t.pool.Current().Host {
		c.socket = nil
		failAll([]*Call{c}, ErrInterrupted)
	} else if s := t.assign(c); s != nil {
		s.notifyWriter()
	}
}

func failAll(calls []*Call, err error) {
	go func() {
		for _, c := range calls {
			c.Sender.OnFailure(err)
		}
	}()
}
