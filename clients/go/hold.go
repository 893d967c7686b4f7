package leasehold

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	// A lock's context is canceled TTL/stopMarginDivisor (at most stopMarginMax) before the local deadline, which gives the work time to
	// stop before another client can acquire the lock.
	stopMarginDivisor, stopMarginMax = 6, 5 * time.Second
	// Maximum number of holds awaiting their first response, over a WebSocket and over plain HTTP. A larger burst would cause timeouts,
	// and the retries would add to the load.
	startingHoldsMax, plainStartingHoldsMax = 1024, 50
	// Maximum number of long polls over plain HTTP, where each occupies a connection. Held locks may use only half of them, because for a
	// held lock a long poll merely detects a loss sooner.
	longPollsMax = 100
)

// hold drives a stateMachine, connecting it to the transport and to the application. It has no goroutine or timer of its own.
type hold struct {
	client  *Locks
	names   []string
	settled chan struct{} // closed when the hold leaves stateWaiting
	entry   schedulerEntry

	mu            sync.Mutex
	machine       stateMachine
	firstNode     int           // index in transport.nodes of the state machine's node 0
	leader        *socket       // the leader that the hold last moved to
	lastResponder *node         // the node that sent the last response
	calls         []*call       // calls in flight
	wakeAt        time.Duration // the scheduler wakes the hold no later than this

	startTicket, longPollTicket ticket

	doneCond  sync.Cond     // signaled when the state machine is done, and at timeoutAt
	timeoutAt time.Duration // earliest deadline of the goroutines in waitUntilDone

	doneWaiters   int     // number of goroutines in waitUntilDone
	delayedSocket *socket // socket whose writes are delayed until liftWriteDelay

	isSettled    bool
	isReleased   bool                    // released by the application; with AtLeast, the locks may still be held
	isBackground bool                    // registered in Locks.releases
	cancel       context.CancelCauseFunc // cancels the lock's context
	loss         *LostError              // set once the locks are considered lost; renewals then stop
	timing       *holdTiming             // set while the end of the lock has yet to be reported to Config.OnLock
	pendingLogs  []func()                // run after mu is unlocked, so that a slow logger cannot delay renewals
}

func newHold(client *Locks, spec *acquireSpec) *hold {
	h := &hold{
		client: client, names: spec.names(), settled: make(chan struct{}), wakeAt: never, timeoutAt: never,
		firstNode: int(client.transport.firstNode.Load()), leader: client.transport.leader.Load(),
	}
	h.doneCond.L = &h.mu
	return h
}

// start sends the first request. It returns false if the client is closed.
func (h *hold) start(spec *acquireSpec, now, deadline time.Duration) bool {
	var random [16]byte
	if _, err := rand.Read(random[:]); err != nil {
		panic(err) // hold IDs must be unique, which requires randomness
	}
	var id [32]byte
	hex.Encode(id[:], random[:])
	params := encodeParams(spec, h.client.config.Namespace)

	h.mu.Lock()
	defer h.unlock()
	h.machine = newStateMachine(string(id[:]), params, spec.ttl, len(h.client.transport.nodes), spec.maxWait != 0, now, deadline)
	if !h.client.scheduler.add(h) {
		return false
	}
	h.step(now)
	return true
}

func (h *hold) unlock() {
	logs := h.pendingLogs
	h.pendingLogs = nil
	h.mu.Unlock()
	for _, log := range logs {
		log()
	}
}

// unlockAndLogAsync is like unlock, but logs on a new goroutine. It is used on goroutines shared by all holds, which must not block on
// the logger.
func (h *hold) unlockAndLogAsync() {
	if h.pendingLogs == nil {
		h.mu.Unlock()
	} else {
		go h.unlock()
	}
}

func (h *hold) log(level slog.Level, message string, attributes ...any) {
	h.pendingLogs = append(h.pendingLogs, func() { h.client.log.Log(context.Background(), level, message, attributes...) })
}

// wake advances the hold when its scheduled time arrives or it is granted a semaphore slot.
func (h *hold) wake() {
	h.mu.Lock()
	defer h.unlockAndLogAsync()
	h.wakeAt = never
	h.step(h.client.now())
}

// onResponse passes a call's response to the state machine.
func (h *hold) onResponse(c *call, status int, body *response, now time.Duration) {
	h.mu.Lock()
	defer h.unlockAndLogAsync()
	wasSettled := h.isSettled
	h.removeCall(c, now)
	h.lastResponder = c.node
	h.machine.onResponse(c.number, status, *body, now)
	h.step(now)
	wakesGoroutine := h.isSettled != wasSettled || h.machine.isDone && h.doneWaiters > 0
	if wakesGoroutine && c.socket != nil && h.delayedSocket == nil {
		h.delayedSocket = c.socket
		h.delayedSocket.delayWrites()
	}
}

// onFailure handles a call that ended without a response.
func (h *hold) onFailure(c *call, err error) {
	h.mu.Lock()
	defer h.unlockAndLogAsync()
	now := h.client.now()
	h.removeCall(c, now)
	if errors.Is(err, errInterrupted) {
		h.machine.onInterrupted(c.request, now)
	} else if h.machine.isInFlight(c.request) {
		h.log(slog.LevelDebug, "request failed", "node", c.node.url.Host, "path", c.path, "error", err)
		message, severity := classifyError(err)
		h.machine.onFailure(c.number, message, severity, now)
	}
	h.step(now)
}

// release releases the locks or cancels the wait for them, without waiting for the cluster's response.
func (h *hold) release() {
	h.mu.Lock()
	defer h.unlock()
	h.liftWriteDelay() // Acquire may have seen ctx.Done() instead of settled
	now := h.client.now()
	h.markReleased(now)
	h.machine.release(now)
	h.step(now)
}

// releaseInBackground is like release, but also makes this client's later acquires of the same locks wait for the release to finish.
func (h *hold) releaseInBackground() {
	h.mu.Lock()
	if !h.machine.isDone {
		h.isBackground = true
		h.client.releases.add(h)
	}
	h.mu.Unlock()
	h.release()
}

// abandon ends the hold without sending any further requests.
func (h *hold) abandon() {
	h.mu.Lock()
	defer h.unlock()
	h.machine.finish()
	h.step(h.client.now())
}

// waitUntilDone blocks until the state machine is done. It returns false if the timeout elapses or ctx is done first.
func (h *hold) waitUntilDone(ctx context.Context, timeout time.Duration) bool {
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
	return h.waitUntilDoneLocked(ctx, now, saturatingAdd(now, timeout))
}

// err returns nil if the locks are currently held, and otherwise the reason. It checks the local clock and does not wait for the cluster.
func (h *hold) err() error {
	h.mu.Lock()
	defer h.unlock()
	if now := h.client.now(); h.loss == nil && h.checkLoss(now) {
		h.step(now)
	}
	switch {
	case h.loss != nil:
		return h.loss
	case h.isReleased || h.machine.state != stateHeld:
		return ErrReleased
	}
	return nil
}

// remaining returns the time until the lock's context is canceled, assuming no further renewal succeeds.
func (h *hold) remaining() time.Duration {
	h.mu.Lock()
	defer h.unlock()
	return max(h.stopAt()-h.client.now(), 0)
}

// The methods below require h.mu to be held.

func (h *hold) step(now time.Duration) {
	m := &h.machine
	if !h.checkLoss(now) || m.state != stateHeld {
		h.reportOverdueCall(now)
		h.moveToLeader()
		h.acquireSlots()
		for r := m.nextRequest(now); r != nil; r = m.nextRequest(now) {
			h.send(r)
		}
		h.checkLoss(now)
	}
	h.calls = slices.DeleteFunc(h.calls, func(c *call) bool {
		if m.isInFlight(c.request) {
			return false
		}
		h.client.transport.cancel(c)
		return true
	})
	h.releaseSlots()
	if m.state != stateWaiting && !h.isSettled {
		h.isSettled = true
		close(h.settled)
	}
	if m.isDone {
		h.finish()
		return
	}
	if now >= h.timeoutAt {
		h.timeoutAt = never
		h.doneCond.Broadcast()
	}
	h.reschedule(now)
}

func (h *hold) finish() {
	h.reportEnd()
	h.client.scheduler.remove(h)
	if h.isBackground {
		h.isBackground = false
		h.client.releases.remove(h)
		if !h.machine.isReleaseConfirmed && h.loss == nil {
			h.log(slog.LevelWarn, "release not confirmed", "error", h.unconfirmedReleaseError())
		}
	}
	h.doneCond.Broadcast()
}

func (h *hold) markReleased(now time.Duration) {
	h.checkLoss(now)
	h.isReleased = true
	h.timing.stop(now)
	if h.cancel != nil {
		h.cancel(ErrReleased) // no effect after a loss: the first cause wins
	}
}

func (h *hold) waitUntilDoneLocked(ctx context.Context, now, deadline time.Duration) bool {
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
	}
	return h.machine.isDone
}

// liftWriteDelay ends the write delay that onResponse started. Every goroutine that a response may have woken must call it: after settled
// is closed, and after doneCond.Wait returns.
func (h *hold) liftWriteDelay() {
	if h.delayedSocket != nil {
		h.delayedSocket.allowWrites()
		h.delayedSocket = nil
	}
}

func (h *hold) removeCall(c *call, now time.Duration) {
	h.calls = slices.DeleteFunc(h.calls, func(other *call) bool { return other == c })
	h.checkLoss(now)
}

// checkLoss reports whether the locks are lost or within the stop margin of expiring. If so, it records the loss and cancels the lock's
// context.
func (h *hold) checkLoss(now time.Duration) bool {
	m := &h.machine
	m.checkDeadlines(now)
	if h.loss == nil && m.tokens != nil && (m.state == stateLost || m.state == stateHeld && now >= h.stopAt()) {
		h.loss = &LostError{Names: h.names, Reason: "expired"}
		if m.state == stateLost {
			h.loss.Reason, h.loss.Note = m.reason, m.response.Note
		}
		if h.loss.Reason == "expired" && m.worstFailure.message != "" {
			h.loss.detail = h.describeFailure()
		} else if h.loss.Reason == "expired" {
			h.loss.detail = "this process may have been paused, or its machine suspended"
		}
		if h.cancel != nil {
			h.cancel(h.loss)
		}
		h.timing.stop(now)
		h.reportEnd()
		h.log(slog.LevelWarn, "lost lock", "names", h.names, "reason", h.loss.Reason, "error", h.loss)
	}
	return h.loss != nil
}

func (h *hold) stopAt() time.Duration {
	return h.machine.localDeadline - min(h.machine.ttl/stopMarginDivisor, stopMarginMax)
}

// reschedule moves the hold's wake-up earlier if needed, but never later: most holds finish first, and a spurious wake-up is harmless.
func (h *hold) reschedule(now time.Duration) {
	wakeAt := h.machine.wakeAt()
	if h.machine.state == stateHeld {
		if h.loss == nil {
			wakeAt = min(wakeAt, h.stopAt())
		} else {
			wakeAt = h.machine.localDeadline
		}
	}
	if wakeAt = min(wakeAt, h.timeoutAt); wakeAt < h.wakeAt {
		h.wakeAt = wakeAt
		h.client.scheduler.wakeAt(h, wakeAt, now)
	}
}

// reportOverdueCall notifies the transport if the current request has timed out. It must run before the state machine retries, so that
// the retry avoids the unresponsive address.
func (h *hold) reportOverdueCall(now time.Duration) {
	for _, c := range h.calls {
		if c.request == h.machine.current && now >= c.overdueAt {
			h.client.transport.onOverdue(c)
		}
	}
}

// moveToLeader switches the hold to the leader between requests, so that the connection to a follower can be closed. It switches only
// once per leader: a hold that fails over from the leader does not move back.
func (h *hold) moveToLeader() {
	m := &h.machine
	if leader := h.client.transport.leader.Load(); leader != nil && leader != h.leader && m.isNodeResponsive && len(m.inFlight) == 0 {
		h.leader, h.firstNode = leader, (leader.address.node.index+m.nodeCount-m.node)%m.nodeCount
	}
}

func (h *hold) acquireSlots() {
	m, client := &h.machine, h.client
	if m.isReleasing {
		return
	}
	if m.state == stateWaiting && !m.isQueued() {
		m.addressCount = int(client.transport.addressCount.Load())
	}
	if m.requestCount == 0 {
		m.mayStart = client.startSlots.acquire(h, &h.startTicket, h.startSlotLimit())
	}
	switch {
	case !h.node(m.node).usesProtocol(plainHTTP), m.state == stateWaiting && !m.mayQueue:
		client.longPollSlots.release(&h.longPollTicket, longPollsMax)
		m.mayLongPoll = true
	case m.state == stateWaiting:
		m.mayLongPoll = client.longPollSlots.acquire(h, &h.longPollTicket, longPollsMax)
	default:
		if !h.isSettled { // just granted: pass the slot to the next waiter
			client.longPollSlots.release(&h.longPollTicket, longPollsMax)
		}
		m.mayLongPoll = client.longPollSlots.tryAcquire(&h.longPollTicket, longPollsMax/2)
	}
}

func (h *hold) releaseSlots() {
	m := &h.machine
	if m.state == stateFailed && m.reason == "unreachable" {
		h.client.startSlots.release(&h.startTicket, math.MaxInt) // admit all queued holds, or each batch would take another 10 s to fail
	} else if m.state != stateWaiting || m.isQueued() {
		h.client.startSlots.release(&h.startTicket, h.startSlotLimit())
	}
	if m.state != stateWaiting && (m.current == nil || m.current.wait == 0) {
		h.client.longPollSlots.release(&h.longPollTicket, longPollsMax)
	}
}

func (h *hold) startSlotLimit() int {
	if h.node(h.machine.node).usesProtocol(webSocket) {
		return startingHoldsMax
	}
	return plainStartingHoldsMax
}

func (h *hold) send(r *request) {
	c := &call{request: r, hold: h, node: h.node(r.node), hasWaiter: h.machine.state != stateHeld && !h.isBackground}
	h.calls = append(h.calls, c)
	h.client.transport.send(c)
}

// acquireError returns the error that explains why the locks were not granted.
func (h *hold) acquireError() error {
	m, names := &h.machine, strings.Join(h.names, ", ")
	switch {
	case m.state == stateFailed && m.reason == "unreachable":
		return fmt.Errorf("leasehold: %s: %w: %s", names, ErrUnavailable, h.describeFailure())
	case m.state == stateFailed:
		return m.response.rejection(h.names...)
	case m.state == stateRefused && m.reason == "deadlock":
		return &DeadlockError{Name: names, Cycle: m.response.Cycle}
	case m.state == stateRefused && m.reason == "timeout":
		return &HeldError{Name: names, Waiters: m.response.Ahead, isTimeout: true}
	case m.state == stateRefused:
		return &HeldError{
			Name: valueOr(m.response.Name, names), Holders: m.response.Holders, Waiters: m.response.Waiters,
			DelayLeft: fromMilliseconds(m.response.DelayLeft), MinHoldLeft: fromMilliseconds(m.response.MinHoldLeft),
		}
	case m.state == stateLost:
		return &LostError{Names: h.names, Reason: m.reason, Note: m.response.Note}
	}
	return ErrClosed
}

// describeFailure describes the most informative recent request failure, for use in error messages.
func (h *hold) describeFailure() string {
	failure := h.machine.worstFailure
	if failure.message == "" {
		return "request timed out"
	}
	return h.node(failure.node).url.String() + ": " + failure.message
}

// node maps a node index of the state machine to the transport's node.
func (h *hold) node(number int) *node {
	nodes := h.client.transport.nodes
	return nodes[(h.firstNode+number)%len(nodes)]
}

// classifyError returns the message and severity for a transport error. For common mistakes, the message suggests a fix.
func classifyError(err error) (string, severity) {
	var certErr *tls.CertificateVerificationError
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return "connection refused: is the node running? (set LEASEHOLD_HTTP to the nodes' HTTP addresses)", noConnection
	case errors.As(err, &certErr):
		return err.Error() + " (set LEASEHOLD_TLS_CA to a file with the output of `leasehold secret ca`)", badResponse
	case errors.Is(err, errMalformed):
		return err.Error(), badResponse
	case strings.Contains(err.Error(), "malformed HTTP response"):
		return "this port does not serve HTTP (nodes serve HTTP on 7402 by default, and gRPC on 7400)", badResponse
	}
	return err.Error(), noConnection
}
