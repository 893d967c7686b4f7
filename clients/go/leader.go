package leasehold

import (
	"slices"
	"time"
)

const searchBackoffMin, searchBackoffMax = time.Second, 30 * time.Second

// leaderSearch paces the probes for the leader. Messages from a follower trigger them, so an idle client does not search.
type leaderSearch struct {
	isActive bool
	nextAt   time.Time
	backoff  time.Duration
}

// The following need t.mu.

// observeLeader handles the field `leader` of a message.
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
	case s.lastSent == 0 && len(s.calls) == 0: // only a probe
		s.retire()
	}
}

// follow starts new holds on the socket of the leader, and closes the others once they are idle.
func (t *transport) switchToLeader(leader *socket) {
	n := leader.address.node
	index := slices.Index(n.addresses, leader.address)
	if index < 0 {
		return // removed from DNS during the handshake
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

// probe connects to the unused addresses of a node. The first message on each socket reports whether it leads.
func (t *transport) probe(n *node) {
	inUse := t.nodes[t.firstNode.Load()].firstAddress()
	for _, a := range n.addresses {
		if a == inUse || t.isClosed {
			continue
		}
		if s := a.socket; s != nil && s.phase == phaseOpen && len(s.calls) == 0 {
			s.retire() // without requests, it would report no change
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
