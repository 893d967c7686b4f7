package leasehold

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"leasehold/internal/hold"
)

// claim is the owner of a hold. It cancels the contexts of the hold's locks, and reports to Config.OnLock.
type claim struct {
	client *Locks
	hold   *hold.Hold
	grant  hold.Grant
	cancel context.CancelCauseFunc

	// Guarded by the hold's mutex, except that the first two do not change after OnGrant.
	startedAt, acquiredAt, stoppedAt time.Duration

	isReleasePostponed atomic.Bool // the program has released the lock, which is held only for AtLeast

	mu      sync.Mutex
	entries map[*Lock]context.CancelCauseFunc // the unreleased acquires of a Reentrant
}

func (c *claim) OnGrant(grant hold.Grant, now time.Duration) {
	c.grant, c.acquiredAt, c.stoppedAt = grant, now, never
	c.report(LockReport{Outcome: OutcomeAcquired})
}

// OnStop cancels the entries itself. context.AfterFunc would do so asynchronously, so an entry's context could report no error after a loss.
func (c *claim) OnStop(cause error, now time.Duration) {
	if cause == nil {
		cause = ErrReleased
	}
	c.stoppedAt = min(c.stoppedAt, max(now, c.acquiredAt)) // a response's timestamp is read before the mutex is locked
	c.cancel(cause)                                        // the first cause wins
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, cancel := range c.entries {
		cancel(cause)
	}
}

func (c *claim) OnEnd(loss error) {
	report := LockReport{Outcome: OutcomeReleased, HoldTime: c.stoppedAt - c.acquiredAt}
	if loss != nil {
		var lost *LostError
		errors.As(loss, &lost)
		report.Outcome, report.LossReason = OutcomeLost, lost.Reason
	}
	c.report(report)
}

func (c *claim) report(report LockReport) {
	if r := c.client.reporter; r != nil {
		report.Names, report.WaitTime = slices.Clone(c.hold.Names), c.acquiredAt-c.startedAt
		r.add(report)
	}
}
