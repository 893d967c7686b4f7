package connection

import (
	"time"

	"leasehold/internal/selection"
)

// Route is a snapshot of where and how the next request is sent.
type Route struct {
	Address      *Address
	AddressCount int
	// NotBefore is the earliest time for a new acquire or a read.
	NotBefore time.Duration
	// At most one of these is set. Neither is while the client is connecting.
	IsWebSocket, IsPlain bool
}

// Route returns the current route. It does not lock, so holds can call it at every step.
func (t *Transport) Route() *Route { return t.route.Load() }

// The methods below pass events to the pool, and act on its decisions. They require t.mu to be held.

// publishRoute must be called whenever the pool or an address's protocol may have changed.
func (t *Transport) publishRoute() {
	a, old := t.pool.Current(), t.route.Load()
	isOpen := a.socket != nil && a.socket.phase == phaseOpen
	route := Route{Address: a, AddressCount: t.pool.Len(), NotBefore: t.pool.NotBefore(), IsWebSocket: isOpen && !a.isPlain, IsPlain: a.isPlain}
	if old == nil || *old != route {
		changed := route
		t.route.Store(&changed)
	}
}

// onError records a response other than the result of the call, and returns its verdict.
func (t *Transport) onError(a *Address, e selection.Error, kind selection.Request, sentAt, now time.Duration) selection.Verdict {
	verdict, delay := e.Classify(kind)
	if delay > 0 {
		t.pool.Delay(a, delay, now)
	}
	if verdict == selection.Failed {
		t.onFailure(a, sentAt, now)
	} else {
		t.publishRoute()
	}
	return verdict
}

func (t *Transport) onResponse(c *Call, response *Response, now time.Duration) {
	if c.Path == LossPath { // its response does not show whether the node can serve locks
		return
	}
	if response.isResult() || t.onError(c.Address, response.Error(), c.Kind, c.SentAt, now) == selection.Final {
		t.pool.OnSuccess(c.Address, now)
	}
}

func (t *Transport) onFailure(a *Address, since, now time.Duration) {
	t.afterFailure(a, t.pool.OnFailure(a, since, now))
}

func (t *Transport) onTimeout(a *Address, since, now time.Duration) {
	t.afterFailure(a, t.pool.OnTimeout(a, since, now))
}

func (t *Transport) afterFailure(a *Address, reconnect bool) {
	if reconnect {
		// A handshake is kept if there is another address: restarting it would add to the load that has made it slow.
		a.replaceConnections(t.pool.Len() > 1)
		t.refreshAddresses(a.Host)
	}
	t.publishRoute()
}

// onRole handles the "leader" field of a message. Only a client that releases locks gains from the leader, so others stay at a follower.
func (t *Transport) onRole(s *socket, isLeader, hasRelease bool, now time.Duration) {
	if s.isRetired {
		return
	}
	previous := t.pool.Current()
	search := (isLeader || hasRelease) && t.pool.OnRole(s.address, isLeader, now)
	current := t.pool.Current()
	if s.address != current && !s.wasUsed {
		s.retire()
	} else if current != previous {
		for other := range t.sockets {
			if other != s {
				other.retire()
			}
		}
		t.publishRoute()
	}
	if search {
		t.searchForLeader()
	}
}

// searchForLeader connects to all other addresses. The first message on each socket reports whether its node is the leader.
func (t *Transport) searchForLeader() {
	for _, a := range t.pool.Addresses()[1:] {
		if s := a.socket; s != nil && s.phase == phaseOpen {
			s.retire() // an idle socket does not report a change of leader
		}
		t.connect(a)
	}
}
