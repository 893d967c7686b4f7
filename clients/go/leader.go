package leasehold

import (
	"slices"
	"time"
)

const searchBackoffMin, searchBackoffMax = time.Second, 30 * time.Second

// leaderSearch rate-limits probing for the leader. Probes are triggered by messages from a follower, so an idle client sends none.
type leaderSearch struct {
	isActive bool
	nextAt   time.Time
	backoff  time.Duration
}

// The methods below require t.mu to be held.

// observeLeader handles the "leader" field of a message received on s.
func (t *transport) observeLeader(s *socket, isLeader bool) {
	a := s.address
	switch {
	case s.isRetired:
	case isLeader && t.leader.Load() == nil && time.Since(a.demotedAt) >= reconnectIntervalMin:
		t.switchToLeader(s)
	case a == t.nodes[t.firstNode.Load()].firstAddress():
		if !isLeader {
			t.leader.CompareAndSwap(s, nil)
			t.startLeaderSearch()
		}
	case s.lastSent == 0 && len(s.calls) == 0: // the socket was opened only as a probe
		s.retire()
	}
}

// switchToLeader directs new holds to the leader's socket, and closes the other sockets once they are idle.
func (t *transport) switchToLeader(leader *socket) {
	n := leader.address.node
	index := slices.Index(n.addresses, leader.address)
	if index < 0 {
		return // the address was removed from DNS during the handshake
	}
	n.addresses = slices.Insert(slices.Delete(n.addresses, index, index+1), 0, leader.address)
	n.publishProtocol()
	t.firstNode.Store(int32(n.index))
	t.leader.Store(leader)
	t.search.isActive, t.search.backoff = false, 0
	for s := range t.sockets {
		if s != leader {
			s.retire()
		}
	}
}

func (t *transport) startLeaderSearch() {
	now := time.Now()
	if now.Before(t.search.nextAt) {
		return
	}
	backoff := min(max(2*t.search.backoff, searchBackoffMin), searchBackoffMax)
	t.search = leaderSearch{isActive: true, nextAt: now.Add(backoff), backoff: backoff}
	for _, n := range t.nodes {
		t.probe(n)
	}
}

// probe connects to a node's unused addresses. The first message on each socket reports whether that server is the leader.
func (t *transport) probe(n *node) {
	inUse := t.nodes[t.firstNode.Load()].firstAddress()
	for _, a := range n.addresses {
		if a == inUse || t.isClosed {
			continue
		}
		if s := a.socket; s != nil && s.phase == phaseOpen && len(s.calls) == 0 {
			s.retire() // reconnect, because an idle socket does not report leadership changes
		}
		if a.socket == nil && a.mayUpgrade() {
			t.openSocket(a)
		}
	}
}

func (n *node) firstAddress() *address {
	if len(n.addresses) == 0 {
		return nil
	}
	return n.addresses[0]
}
