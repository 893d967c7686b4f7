// Package fake implements the HTTP API of a Leasehold cluster in memory, for leasehold.Fake. Rule numbers refer to
// crates/state-machine/RULES.md.
package fake

import (
	"slices"
	"strconv"
	"sync"
	"time"
)

// A grant of more permits has no slots (M108).
const slotsMax = 256

// Cluster is the state of all locks. It is safe for concurrent use.
type Cluster struct {
	mu        sync.Mutex
	holds     map[string]*hold // by id; includes ended holds, so that a delayed request acquires nothing
	queue     []*hold          // by priority, then by arrival (M148), like the waiters of each lock
	locks     map[string]*lock
	events    []event // revision N is the state after the first N events
	lastToken int64
	changed   chan struct{} // closed and replaced on every event
}

// lock is the state of one name.
type lock struct {
	holders, reservations, waiters []*claim
	delayEndsAt                    time.Time
}

type hold struct {
	request
	grantedAt, renewedAt time.Time
	endReason            string // empty while queued or held
}

// claim is a hold's request for one lock, and later its grant or reservation.
type claim struct {
	Name    string `json:"name"`
	Mode    string `json:"mode"`
	Permits int    `json:"permits,omitempty"`
	Limit   int    `json:"limit,omitempty"`
	Token   int64  `json:"token,string,omitempty"`
	Slot    *int   `json:"slot,omitempty"`
	Slots   []int  `json:"slots,omitempty"`
	hold    *hold
}

type event struct {
	claim
	Type     string `json:"type"`
	Revision int    `json:"revision,string"`
	Owner    string `json:"owner"`
	Reason   string `json:"reason,omitempty"`
}

// New returns a cluster in which all locks are free.
func New() *Cluster {
	return &Cluster{holds: map[string]*hold{}, locks: map[string]*lock{}, changed: make(chan struct{})}
}

// ForceRelease ends the grants and reservations of a lock, and returns the ids of the holds that lost it.
func (c *Cluster) ForceRelease(name string) (lostIDs []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.grantWaiters()
	return c.evict(name)
}

// Occupy is like ForceRelease, but then grants the lock to owner, ahead of any waiters, until release is called.
func (c *Cluster) Occupy(name, owner string) (lostIDs []string, release func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.grantWaiters()
	lostIDs = c.evict(name)
	id := strconv.FormatInt(c.lastToken, 10)
	h := newHold(request{ID: id, Owner: owner, TTLMs: ttlMax.Milliseconds(), Locks: []*claim{{Name: name, Mode: "exclusive"}}})
	c.grant(h)
	return lostIDs, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.end(h, "released", "")
		c.grantWaiters()
	}
}

func newHold(r request) *hold {
	h := &hold{request: r, renewedAt: time.Now()}
	for _, claim := range h.Locks {
		claim.hold = h
	}
	return h
}

func (h *hold) isGranted() bool { return !h.grantedAt.IsZero() }

func (h *hold) minHoldEndsAt() time.Time { return h.grantedAt.Add(milliseconds(h.MinHoldMs)) }

// The methods below require Cluster.mu to be held.

func (c *Cluster) lock(name string) *lock {
	if c.locks[name] == nil {
		c.locks[name] = &lock{}
	}
	return c.locks[name]
}

// occupants returns the lock's holders and reservations.
func (l *lock) occupants() []*claim { return append(slices.Clone(l.holders), l.reservations...) }

func (l *lock) isInUse() bool {
	return len(l.holders)+len(l.reservations)+len(l.waiters) > 0 || time.Now().Before(l.delayEndsAt)
}

// waitersAhead returns the part of the queue before wanted, or before the position at which it would be queued (M9).
func (l *lock) waitersAhead(wanted *claim) []*claim {
	isNotAhead := func(other *claim) bool { return other == wanted || other.hold.Priority < wanted.hold.Priority }
	if i := slices.IndexFunc(l.waiters, isNotAhead); i >= 0 {
		return l.waiters[:i]
	}
	return l.waiters
}

// admits reports whether wanted is compatible with all occupants and all earlier waiters (M2, M3, M8).
func (l *lock) admits(wanted *claim) bool {
	permits := wanted.Permits
	for _, others := range [][]*claim{l.holders, l.reservations, l.waitersAhead(wanted)} {
		for _, other := range others {
			if permits += other.Permits; wanted.Mode == "exclusive" || other.Mode != wanted.Mode || permits > wanted.Limit {
				return false
			}
		}
	}
	return !time.Now().Before(l.delayEndsAt)
}

func (l *lock) lowestFreeSlots(count int) (slots []int) {
	occupants := l.occupants()
	for slot := 0; len(slots) < count; slot++ {
		if !slices.ContainsFunc(occupants, func(other *claim) bool { return slices.Contains(other.Slots, slot) }) {
			slots = append(slots, slot)
		}
	}
	return slots
}

// firstBlocked returns the first of h's claims that cannot be granted now, or nil.
func (c *Cluster) firstBlocked(h *hold) *claim {
	for _, claim := range h.Locks {
		if !c.lock(claim.Name).admits(claim) {
			return claim
		}
	}
	return nil
}

func (c *Cluster) enqueue(h *hold) {
	c.queue = append(c.queue, h)
	slices.SortStableFunc(c.queue, func(a, b *hold) int { return b.Priority - a.Priority })
	for _, claim := range h.Locks {
		l := c.lock(claim.Name)
		l.waiters = slices.Insert(l.waiters, len(l.waitersAhead(claim)), claim)
		c.emit("queued", claim, "")
	}
}

func (c *Cluster) grantWaiters() {
	for _, h := range slices.Clone(c.queue) {
		if c.firstBlocked(h) == nil {
			c.grant(h)
		}
	}
}

func (c *Cluster) grant(h *hold) {
	c.queue, h.grantedAt = without(c.queue, h), time.Now()
	for _, claim := range h.Locks {
		l := c.lock(claim.Name)
		c.lastToken++
		claim.Token = c.lastToken
		if claim.Permits <= slotsMax {
			claim.Slots = l.lowestFreeSlots(claim.Permits)
		}
		if claim.Permits == 1 {
			claim.Slot = &claim.Slots[0]
		}
		l.waiters, l.holders = without(l.waiters, claim), append(l.holders, claim)
		c.emit("granted", claim, "")
	}
}

func (c *Cluster) evict(name string) (lostIDs []string) {
	l := c.lock(name)
	l.reservations = nil
	for _, holder := range slices.Clone(l.holders) {
		lostIDs = append(lostIDs, holder.hold.ID)
		c.end(holder.hold, "released", name)
	}
	return lostIDs
}

// expireWhenDue ends h's grants once they have not been renewed for their TTL.
func (c *Cluster) expireWhenDue(h *hold) {
	ttl := milliseconds(h.TTLMs)
	switch expiresAt := h.renewedAt.Add(ttl); {
	case h.endReason != "":
	case !h.isGranted():
		c.schedule(time.Now().Add(ttl), func() { c.expireWhenDue(h) })
	case time.Now().Before(expiresAt):
		c.schedule(expiresAt, func() { c.expireWhenDue(h) })
	default:
		c.end(h, "expired", "")
		c.grantWaiters()
	}
}

// end ends a hold's wait or grants, as "released" or "expired". forcedName is the lock that is force-released instead, or empty. The
// caller must then call grantWaiters.
func (c *Cluster) end(h *hold, reason, forcedName string) {
	if h.endReason != "" {
		return
	}
	c.queue, h.endReason = without(c.queue, h), reason
	for _, claim := range h.Locks {
		claim, l := claim, c.lock(claim.Name)
		l.waiters, l.holders = without(l.waiters, claim), without(l.holders, claim)
		switch {
		case !h.isGranted():
			c.emit("wait_ended", claim, "cancelled")
		case claim.Name == forcedName:
			h.endReason = "forced"
			c.emit("force_released", claim, "forced")
			c.startLockDelay(l, h)
		default:
			c.emit(reason, claim, reason)
			if reason == "expired" {
				c.startLockDelay(l, h)
			}
			if time.Now().Before(h.minHoldEndsAt()) {
				l.reservations = append(l.reservations, claim)
				c.schedule(h.minHoldEndsAt(), func() {
					l.reservations = without(l.reservations, claim)
					c.grantWaiters()
				})
			}
		}
	}
}

func (c *Cluster) startLockDelay(l *lock, h *hold) {
	if endsAt := time.Now().Add(milliseconds(h.LockDelayMs)); h.LockDelayMs > 0 && endsAt.After(l.delayEndsAt) {
		l.delayEndsAt = endsAt
		c.schedule(endsAt, c.grantWaiters)
	}
}

// schedule runs action at the given time, with c.mu held.
func (c *Cluster) schedule(at time.Time, action func()) {
	time.AfterFunc(time.Until(at), func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		action()
	})
}

func (c *Cluster) emit(eventType string, claim *claim, reason string) {
	c.events = append(c.events, event{claim: *claim, Type: eventType, Revision: len(c.events) + 1, Owner: claim.hold.Owner, Reason: reason})
	close(c.changed)
	c.changed = make(chan struct{})
}

func without[T comparable](items []T, item T) []T {
	return slices.DeleteFunc(items, func(other T) bool { return other == item })
}

func milliseconds(count int64) time.Duration { return time.Duration(count) * time.Millisecond }
