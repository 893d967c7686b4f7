package hold

import (
	"context"
	"log/slog"
	"time"

	"leasehold/internal/connection"
	"leasehold/internal/selection"
)

// This file has the methods of Hold that the application's goroutines call.

const stopMarginDivisor, stopMarginMax = 6, 5 * time.Second

// Owner is the application's side of a granted hold. Its methods are called with the hold's mutex held.
type Owner interface {
	// OnGrant is called by Claim, before any other method.
	OnGrant(grant Grant, now time.Duration)
	// OnStop means that the work must stop: loss is nil after a release or Stop. It may be called repeatedly.
	OnStop(loss error, now time.Duration)
	// OnEnd is called once, after a loss or when the release has finished, whose response may still reveal a loss.
	OnEnd(loss error)
}

// Grant describes the locks of a hold.
type Grant struct {
	Tokens []int64
	Slots  map[string][]int
}

// Outcome explains why a hold has no locks.
type Outcome struct {
	State    State
	Reason   string
	Response connection.Response
	Failure  connection.Failure // has no message if the last request succeeded
}

// Settled is closed when the hold stops waiting. The caller must then call Claim or Cancel.
func (h *Hold) Settled() <-chan struct{} { return h.settled }

// TTL returns the requested TTL.
func (h *Hold) TTL() time.Duration { return h.machine.ttl }

// StopMargin returns how long before the local deadline the owner is stopped, so that its work can end before another client acquires the
// lock.
func (h *Hold) StopMargin() time.Duration { return min(h.TTL()/stopMarginDivisor, stopMarginMax) }

// Claim passes the locks of a settled hold to their owner. If there are none, or they are unusable, it returns the reason. The owner
// loses them after maxHold, which is selection.Never for no maximum.
func (h *Hold) Claim(owner Owner, maxHold time.Duration) *Outcome {
	h.mu.Lock()
	defer h.unlock()
	defer h.liftWriteDelay()
	m, now := &h.machine, h.client.now()
	isLost := h.checkLoss(now)
	if m.state == Held && !isLost && !h.isStopped {
		h.owner = owner
		if maxHold != never {
			h.maxHoldEndsAt = SaturatingAdd(h.settledAt, maxHold)
			h.reschedule(now)
		}
		owner.OnGrant(Grant{m.tokens, m.slots}, now)
		if h.client.log.Enabled(context.Background(), slog.LevelDebug) {
			h.log(slog.LevelDebug, "acquired lock", "names", h.Names, "token", m.tokens[0], "node", h.responder.Host.Authority)
		}
		return nil
	}
	outcome := h.outcome()
	switch {
	case m.state != Held:
	case isLost:
		outcome.State, outcome.Reason = Lost, "expired"
	case h.isStopped:
		outcome.State = Released
	}
	m.release(now)
	h.step(now)
	return &outcome
}

func (h *Hold) outcome() Outcome {
	return Outcome{h.machine.state, h.machine.reason, h.machine.response, h.machine.worstFailure}
}

// Stop stops the owner, and returns it if it still has the locks. They stay held until they are released.
func (h *Hold) Stop() Owner {
	h.mu.Lock()
	defer h.unlock()
	if h.stop(h.client.now()); h.machine.state != Held {
		return nil
	}
	return h.owner
}

// Cancel releases the locks or cancels the wait for them, without waiting for the cluster. It returns the most informative failure since
// the last successful request.
func (h *Hold) Cancel() connection.Failure {
	h.mu.Lock()
	defer h.unlock()
	h.liftWriteDelay() // the acquire may have been canceled instead of seeing Settled
	failure := h.machine.worstFailure
	h.release(h.client.now())
	return failure
}

// Release releases the locks and, unless their lease is lost, waits for the confirmation. It returns the loss, or an error if no node has
// confirmed the release in time. Retries then continue in the background.
func (h *Hold) Release() error {
	h.mu.Lock()
	defer h.unlock()
	now := h.client.now()
	h.release(now)
	if isLeaseLost := h.loss != nil && !h.machine.isLapsing; isLeaseLost {
		return h.loss
	}
	isDone := h.waitUntilDoneLocked(context.Background(), now, now+selection.ReleaseWait)
	if isDone && (h.machine.isReleaseConfirmed || h.loss != nil) {
		return h.loss
	}
	err := h.client.errors.Unconfirmed(h)
	h.log(slog.LevelWarn, "release not confirmed", "error", err)
	if h.loss != nil {
		return h.loss
	}
	return err
}

// ReleaseInBackground is like Cancel, but also makes this client's later acquires of the same locks wait for the release.
func (h *Hold) ReleaseInBackground() {
	h.mu.Lock()
	defer h.unlock()
	if !h.machine.isDone {
		h.isBackground = true
		h.client.releases.add(h)
	}
	h.release(h.client.now())
}

func (h *Hold) release(now time.Duration) {
	h.stop(now)
	h.machine.release(now)
	h.step(now)
}

// Abandon ends the hold without sending any further requests.
func (h *Hold) Abandon() {
	h.mu.Lock()
	defer h.unlock()
	h.machine.finish()
	h.step(h.client.now())
}

// WaitUntilDone blocks until the hold sends no more requests. It returns false if the timeout elapses or ctx is done first.
func (h *Hold) WaitUntilDone(ctx context.Context, timeout time.Duration) bool {
	if ctx.Done() != nil {
		defer context.AfterFunc(ctx, func() {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.doneCond.Broadcast()
		})()
	}
	h.mu.Lock()
	defer h.unlock()
	now := h.client.now()
	return h.waitUntilDoneLocked(ctx, now, SaturatingAdd(now, timeout))
}

// Check returns whether the owner may use the locks, and the loss if there is one. It checks only the local clock.
func (h *Hold) Check() (isUsable bool, loss error) {
	h.mu.Lock()
	defer h.unlock()
	if now := h.client.now(); h.loss == nil && h.checkLoss(now) {
		h.step(now)
	}
	return h.loss == nil && !h.isStopped && h.machine.state == Held, h.loss
}

// Remaining returns the time until the owner is stopped, assuming no further renewal succeeds.
func (h *Hold) Remaining() time.Duration {
	h.mu.Lock()
	defer h.unlock()
	return max(h.stopAt()-h.client.now(), 0)
}
