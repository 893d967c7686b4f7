package hold

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"leasehold/internal/connection"
	"leasehold/internal/selection"
)

// Hold drives a stateMachine, connecting it to the transport and to the application. It has no goroutine or timer of its own.
type Hold struct {
	Names []string

	client  *Client
	settled chan struct{} // closed when the hold leaves Waiting
	entry   schedulerEntry

	createdAt        time.Duration
	isSelfWaitLogged atomic.Bool

	mu        sync.Mutex
	machine   stateMachine
	responder *connection.Address // the address that sent the last response
	calls     []*call             // calls in flight
	wakeAt    time.Duration       // the scheduler wakes the hold no later than this

	startTicket, longPollTicket ticket

	doneCond  sync.Cond     // signaled when the state machine is done, and at timeoutAt
	timeoutAt time.Duration // earliest deadline of the goroutines in WaitUntilDone

	doneWaiters int              // number of goroutines in WaitUntilDone
	delayedCall *connection.Call // call whose socket's writes are delayed until liftWriteDelay

	settledAt     time.Duration
	maxHoldEndsAt time.Duration // never until Claim, and without a maximum hold

	wasQueued     bool
	isSettled     bool
	isEndNotified bool
	isStopped     bool     // the owner must stop its work, although the locks may still be held
	isWorking     bool     // between BeginWork and EndWork
	isBackground  bool     // registered in Client.releases
	owner         Owner    // set by Claim
	loss          error    // set once the locks are considered lost; renewals then stop
	pendingLogs   []func() // run after mu is unlocked, so that a slow logger cannot delay renewals
}

// call is a request in flight. It receives its outcome from the transport.
type call struct {
	connection.Call
	hold    *Hold
	request *request
}

func (h *Hold) unlock() {
	logs := h.pendingLogs
	h.pendingLogs = nil
	h.mu.Unlock()
	for _, log := range logs {
		log()
	}
}

// unlockAndLogAsync is like unlock, but logs on a new goroutine. It is used on goroutines shared by all holds, which must not block on
// the logger.
func (h *Hold) unlockAndLogAsync() {
	if h.pendingLogs == nil {
		h.mu.Unlock()
	} else {
		go h.unlock()
	}
}

func (h *Hold) log(level slog.Level, message string, attributes ...any) {
	h.pendingLogs = append(h.pendingLogs, func() { h.client.log.Log(context.Background(), level, message, attributes...) })
}

// wake advances the hold when its scheduled time arrives or it is granted a semaphore slot.
func (h *Hold) wake() {
	h.mu.Lock()
	defer h.unlockAndLogAsync()
	now := h.client.now()
	h.checkPause(now)
	h.wakeAt = never
	h.step(now)
}

// OnResponse implements connection.Sender.
func (c *call) OnResponse(response *connection.Response, now time.Duration) {
	h := c.hold
	h.mu.Lock()
	defer h.unlockAndLogAsync()
	wasSettled := h.isSettled
	h.removeCall(c, now)
	if c.Path != connection.LossPath {
		h.responder = c.Address
		h.endLossPollUnlessBeside(c)
	}
	h.machine.onResponse(c.request.number, *response, now)
	h.step(now)
	wakesGoroutine := h.isSettled != wasSettled || h.machine.isDone && h.doneWaiters > 0
	if wakesGoroutine && h.delayedCall == nil && c.DelayWrites() {
		h.delayedCall = &c.Call
	}
}

// OnFailure implements connection.Sender.
func (c *call) OnFailure(err error) {
	h := c.hold
	h.mu.Lock()
	defer h.unlockAndLogAsync()
	now := h.client.now()
	h.removeCall(c, now)
	if errors.Is(err, connection.ErrInterrupted) {
		h.machine.onInterrupted(c.request, now)
	} else if h.machine.isInFlight(c.request) {
		h.log(slog.LevelDebug, "request failed", "node", c.Address.Host.Authority, "path", c.Path, "error", err)
		h.machine.onFailure(c.request.number, connection.FailureOfError(c.request.host, err), now)
	}
	h.step(now)
}

// The methods below require h.mu to be held.

func (h *Hold) step(now time.Duration) {
	m := &h.machine
	if !h.checkLoss(now) && !m.isLapsing || m.state != Held {
		h.reportOverdueCall(now)
		h.followRoute()
		for r := m.nextRequest(now); r != nil; r = m.nextRequest(now) {
			h.send(r)
		}
		h.checkLoss(now)
	}
	h.calls = slices.DeleteFunc(h.calls, func(c *call) bool {
		if m.isInFlight(c.request) {
			return false
		}
		h.client.transport.Cancel(&c.Call)
		return true
	})
	h.releaseSlots()
	if m.state != Waiting && !h.isSettled {
		h.isSettled, h.settledAt = true, now
		close(h.settled)
	}
	if m.isDone {
		h.finish()
		return
	}
	if m.isQueued() && !h.wasQueued {
		h.wasQueued = true
		h.client.selfWaits.schedule()
	}
	if now >= h.timeoutAt {
		h.timeoutAt = never
		h.doneCond.Broadcast()
	}
	h.reschedule(now)
}

func (h *Hold) finish() {
	h.notifyEnd()
	h.client.scheduler.remove(h)
	if h.isBackground {
		h.isBackground = false
		h.client.releases.remove(h)
		if !h.machine.isReleaseConfirmed && h.loss == nil {
			h.log(slog.LevelWarn, "release not confirmed", "error", h.client.errors.Unconfirmed(h))
		}
	}
	h.doneCond.Broadcast()
}

func (h *Hold) stop(now time.Duration) {
	h.checkLoss(now)
	if h.isStopped = true; h.owner != nil {
		h.owner.OnStop(nil, now)
	}
}

func (h *Hold) notifyEnd() {
	if h.owner != nil && !h.isEndNotified {
		h.isEndNotified = true
		h.owner.OnEnd(h.loss)
	}
}

func (h *Hold) waitUntilDoneLocked(ctx context.Context, now, deadline time.Duration) bool {
	timeout, pauseCount := deadline-now, 0
	for !h.machine.isDone && now < deadline {
		select {
		case <-ctx.Done(): // avoid ctx.Err(), because lockContext.Err would lock a hold's mutex
			return false
		default:
		}
		h.timeoutAt = min(h.timeoutAt, deadline)
		h.reschedule(now)
		h.doneWaiters++
		h.doneCond.Wait()
		h.doneWaiters--
		if h.liftWriteDelay(); !h.machine.isDone {
			now = h.client.now()
		}
		if now-selection.Pause > deadline && pauseCount < selection.PausesMax { // the response may be waiting to be read
			deadline, pauseCount = now+min(timeout, selection.ReleaseWait), pauseCount+1
		}
	}
	return h.machine.isDone
}

// liftWriteDelay ends the write delay that OnResponse started. Every goroutine that a response may have woken must call it: after settled
// is closed, and after doneCond.Wait returns.
func (h *Hold) liftWriteDelay() {
	if h.delayedCall != nil {
		h.delayedCall.AllowWrites()
		h.delayedCall = nil
	}
}

func (h *Hold) removeCall(c *call, now time.Duration) {
	h.checkPause(now)
	h.calls = slices.DeleteFunc(h.calls, func(other *call) bool { return other == c })
	h.machine.notBefore = h.client.transport.Route().NotBefore // not read at every step, so that other holds cannot keep postponing this one
	h.checkLoss(now)
}

// endLossPollUnlessBeside ends a loss poll on another connection than the one that has just responded. Nothing checks that it is alive.
func (h *Hold) endLossPollUnlessBeside(completed *call) {
	for _, c := range h.calls {
		if c.request == h.machine.lossPoll && !h.client.transport.ShareConnection(&c.Call, &completed.Call) {
			h.machine.endLossPoll()
		}
	}
}

// checkPause notifies the state machine if the scheduler's wake-up is overdue. A step must follow.
func (h *Hold) checkPause(now time.Duration) {
	if now-selection.Pause > h.wakeAt {
		h.wakeAt = never
		h.machine.onPause(now)
	}
}

// checkLoss reports whether the locks are lost or within the stop margin of expiring. If so, it notifies the owner.
func (h *Hold) checkLoss(now time.Duration) bool {
	m := &h.machine
	isPastMaxHold := m.state == Held && now >= h.maxHoldEndsAt && h.maxHoldEndsAt == h.stopAt()
	m.isLapsing = m.isLapsing || isPastMaxHold
	m.checkDeadlines(now)
	if h.loss == nil && m.tokens != nil && (m.state == Lost || m.state == Held && now >= h.stopAt()) {
		outcome := h.outcome()
		if isPastMaxHold {
			outcome.Reason = "max_hold"
		} else if m.state != Lost {
			outcome.Reason = "expired"
		}
		if h.isWorking {
			m.exitStatus = exitLost // an expiry sends the release at once, before the work ends
		}
		if h.loss = h.client.errors.Lost(h, outcome); h.owner != nil {
			h.owner.OnStop(h.loss, now)
		}
		h.notifyEnd()
		// Not on this goroutine, which may be about to return the loss.
		go h.client.log.Warn("lost lock", "names", h.Names, "reason", outcome.Reason, "error", h.loss)
	}
	return h.loss != nil
}

func (h *Hold) stopAt() time.Duration {
	return min(h.machine.localDeadline-h.StopMargin(), h.maxHoldEndsAt)
}

// reschedule moves the hold's wake-up earlier if needed, but never later: most holds finish first, and a spurious wake-up is harmless.
func (h *Hold) reschedule(now time.Duration) {
	wakeAt := h.machine.wakeAt()
	if h.machine.state == Held {
		if h.loss == nil && !h.machine.isLapsing {
			wakeAt = min(wakeAt, h.stopAt())
		} else {
			wakeAt = h.machine.localDeadline
		}
	}
	if wakeAt = max(min(wakeAt, h.timeoutAt), now); wakeAt < h.wakeAt {
		h.wakeAt = wakeAt
		h.client.scheduler.wakeAt(h, wakeAt, now)
	}
}

// reportOverdueCall notifies the transport if the current request has timed out. It must run before the state machine retries, so that
// the retry avoids the unresponsive address.
func (h *Hold) reportOverdueCall(now time.Duration) {
	for _, c := range h.calls {
		if c.request == h.machine.current && now >= c.request.overdueAt {
			h.client.transport.OnOverdue(&c.Call, now)
		}
	}
}

// followRoute tells the state machine what its next request may do at the current address.
func (h *Hold) followRoute() {
	m, client, route := &h.machine, h.client, h.client.transport.Route()
	m.addressCount = route.AddressCount
	m.isNodeResponsive = m.isNodeResponsive && (m.current != nil || route.Address == h.responder)
	if m.isReleasing {
		return
	}
	if m.requestCount == 0 {
		m.mayStart = client.startSlots.acquire(h, &h.startTicket, h.startSlotLimit())
	}
	switch {
	// A hold takes a slot only once it is queued, so that the slots go to the front of the queue.
	case !route.IsPlain, m.state == Waiting && !m.isQueued():
		client.longPollSlots.release(&h.longPollTicket, selection.LongPollsMax)
		m.mayLongPoll = true
	case m.state == Waiting:
		m.mayLongPoll = client.longPollSlots.acquire(h, &h.longPollTicket, selection.LongPollsMax)
	default:
		if !h.isSettled { // just granted: pass the slot to the next waiter
			client.longPollSlots.release(&h.longPollTicket, selection.LongPollsMax)
		}
		// Held locks may use only half of the slots, because their loss polls merely detect a loss sooner.
		m.mayLongPoll = client.longPollSlots.tryAcquire(&h.longPollTicket, selection.LongPollsMax/2)
	}
}

func (h *Hold) releaseSlots() {
	m := &h.machine
	if m.state == Failed && m.reason == "unreachable" {
		h.client.startSlots.release(&h.startTicket, math.MaxInt) // admit all queued holds, or each batch would take another 10 s to fail
	} else if m.state != Waiting || m.isQueued() {
		h.client.startSlots.release(&h.startTicket, h.startSlotLimit())
	}
	if m.state != Waiting && m.lossPoll == nil {
		h.client.longPollSlots.release(&h.longPollTicket, selection.LongPollsMax)
	}
}

func (h *Hold) startSlotLimit() int {
	if h.client.transport.Route().IsWebSocket {
		return selection.StartingHoldsMax
	}
	return selection.PlainStartingHoldsMax
}

func (h *Hold) send(r *request) {
	c := &call{hold: h, request: r}
	c.Request, c.Sender, c.HasWaiter = &r.Request, c, h.machine.state != Held && !h.isBackground
	h.calls = append(h.calls, c)
	r.host = h.client.transport.Send(&c.Call).URL
}
