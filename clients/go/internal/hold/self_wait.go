package hold

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"
)

// A wait is logged once it has lasted selfWaitDelay, and at most one in each selfWaitLogInterval.
const selfWaitDelay, selfWaitLogInterval = time.Second, 10 * time.Second

const selfWaitWarning = "waiting for a lock that this process already holds: if its holder is waiting for this call, neither can continue: " +
	"acquire the lock once, or pass one leasehold.NewReentrant() handle to both acquires"

// selfWaitCheck logs a wait for a lock that the same client has held since before the request, which may be nested in the holder's work.
// One pass covers all holds, so its cost does not grow with the square of the waiters.
type selfWaitCheck struct {
	client      *Client
	isScheduled atomic.Bool
	nextLogAt   atomic.Int64
}

// schedule is called when a hold is queued.
func (s *selfWaitCheck) schedule() {
	if s.isScheduled.CompareAndSwap(false, true) {
		time.AfterFunc(selfWaitDelay, s.run)
	}
}

func (s *selfWaitCheck) run() {
	s.isScheduled.Store(false)
	if !s.client.log.Enabled(context.Background(), slog.LevelWarn) {
		return
	}
	var waiters []*Hold
	heldSince := map[string]time.Duration{}
	for _, h := range s.client.scheduler.registeredHolds() {
		h.mu.Lock()
		if h.machine.isQueued() && !h.isSelfWaitLogged.Load() {
			waiters = append(waiters, h)
		}
		for _, name := range h.Names {
			if since, isKnown := heldSince[name]; h.machine.state == Held && (!isKnown || h.settledAt < since) {
				heldSince[name] = h.settledAt
			}
		}
		h.mu.Unlock()
	}
	if waiters != nil {
		s.schedule()
	}
	now := s.client.now()
	for _, h := range waiters {
		for _, name := range h.Names {
			since, isHeld := heldSince[name]
			if isHeld && since <= h.createdAt && now-h.createdAt >= selfWaitDelay && int64(now) >= s.nextLogAt.Load() {
				s.nextLogAt.Store(int64(now + selfWaitLogInterval))
				h.isSelfWaitLogged.Store(true)
				s.client.log.Warn(selfWaitWarning, "name", name)
			}
		}
	}
}
