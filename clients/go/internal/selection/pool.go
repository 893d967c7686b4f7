package selection

import (
	"slices"
	"time"
)

const longAgo = -Never / 2

// Pool orders the addresses of a cluster. Holds, reads and watches all use the first one. Events for an address that is not in the pool
// are ignored.
type Pool[A comparable] struct {
	entries       []*entry[A]
	isOnLeader    bool // the first address last reported that it is the leader
	nextSearchAt  time.Duration
	searchBackoff time.Duration
}

type entry[A comparable] struct {
	address                              A
	succeededAt, failedAt, reconnectedAt time.Duration
	notBefore                            time.Duration
}

// Current returns the address for the next request.
func (p *Pool[A]) Current() A { return p.entries[0].address }

// NotBefore returns the earliest time at which a new acquire or a read may be sent to the current address.
func (p *Pool[A]) NotBefore() time.Duration { return p.entries[0].notBefore }

// Len returns the number of addresses.
func (p *Pool[A]) Len() int { return len(p.entries) }

// Addresses returns all addresses in order of preference.
func (p *Pool[A]) Addresses() []A {
	addresses := make([]A, len(p.entries))
	for i, e := range p.entries {
		addresses[i] = e.address
	}
	return addresses
}

// Replace puts the added addresses in the place of the first removed one, or at the end. The pool must not become empty.
func (p *Pool[A]) Replace(removed, added []A) {
	isRemoved := func(e *entry[A]) bool { return slices.Contains(removed, e.address) }
	at := slices.IndexFunc(p.entries, isRemoved)
	if at < 0 {
		at = len(p.entries)
	}
	p.isOnLeader = p.isOnLeader && at > 0
	p.entries = slices.DeleteFunc(p.entries, isRemoved)
	for i, address := range added {
		p.entries = slices.Insert(p.entries, at+i, &entry[A]{address: address, succeededAt: longAgo, failedAt: longAgo, reconnectedAt: longAgo})
	}
}

// OnSuccess records that the response to a hold or a release was [Final].
func (p *Pool[A]) OnSuccess(address A, now time.Duration) {
	i, e := p.find(address)
	if e != nil {
		e.succeededAt = now
	}
	if i == 0 && p.isOnLeader {
		p.nextSearchAt, p.searchBackoff = longAgo, 0
	}
}

// OnFailure records the failure of a request that was sent at since. It returns whether the address's connections must be replaced:
// behind a load balancer, a new connection may reach another node.
func (p *Pool[A]) OnFailure(address A, since, now time.Duration) (reconnect bool) {
	i, e := p.find(address)
	if e == nil {
		return false
	}
	p.entries = append(slices.Delete(p.entries, i, i+1), e)
	p.isOnLeader = p.isOnLeader && i > 0
	if since < e.failedAt {
		return false
	}
	e.failedAt = now
	if reconnect = now-e.reconnectedAt >= ReconnectInterval; reconnect {
		e.reconnectedAt = now
	}
	return reconnect
}

// OnTimeout is like OnFailure for a response that has been due since the given time. It has no effect if another request has succeeded
// meanwhile.
func (p *Pool[A]) OnTimeout(address A, since, now time.Duration) (reconnect bool) {
	_, e := p.find(address)
	return e != nil && e.succeededAt <= since && p.OnFailure(address, since, now)
}

// OnRole records the role that a node reports. It returns whether to search for the leader, by connecting to all other addresses.
func (p *Pool[A]) OnRole(address A, isLeader bool, now time.Duration) (search bool) {
	switch i, e := p.find(address); {
	case e == nil:
	case isLeader && !p.isOnLeader && now-e.failedAt >= leaderCooldown:
		p.entries = slices.Insert(slices.Delete(p.entries, i, i+1), 0, e)
		p.isOnLeader = true
	case !isLeader && i == 0:
		p.isOnLeader = false
		if search = now >= p.nextSearchAt; search {
			p.searchBackoff = min(max(2*p.searchBackoff, searchBackoffMin), searchBackoffMax)
			p.nextSearchAt = now + p.searchBackoff
		}
	}
	return search
}

// Delay postpones the new acquires and reads that would be sent to an address.
func (p *Pool[A]) Delay(address A, delay, now time.Duration) {
	if _, e := p.find(address); e != nil {
		e.notBefore = max(e.notBefore, now+min(delay, slowDownMax))
	}
}

func (p *Pool[A]) find(address A) (int, *entry[A]) {
	for i, e := range p.entries {
		if e.address == address {
			return i, e
		}
	}
	return -1, nil
}
