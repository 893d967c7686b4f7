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
	// The context of a lock ends before its lease does, by this part of the TTL: the work can stop before others get the lock.
	stopMarginDivisor, stopMarginMax = 6, 5 * time.Second
	// Holds that wait for their first response, with and without a WebSocket. In a larger burst, responses would be late, and the
	// repeated requests would add to the load.
	startingHoldsMax, plainStartingHoldsMax = 1024, 50
	// Each plain long poll occupies a connection. Held locks, which only detect a loss sooner with one, may use half of them.
	longPollsMax = 100
)

// hold connects a machine with the transport and with its user. It has no goroutine or timer of its own.
type hold struct {
	client  *Locks
	names   []string
	settled chan struct{} // closed once the hold no longer waits
	entry   schedulerEntry

	mu            sync.Mutex
	machine       stateMachine
	firstNode     int           // the node that the machine counts as 0
	leader        *socket       // the last leader that the hold has moved to
	lastResponder *node         // sent the last response
	calls         []*call       // in flight
	wakeAt        time.Duration // the schedule wakes the hold no later than this

	startTicket, longPollTicket ticket

	doneCond  sync.Cond     // signalled when the machine is over, and at timeoutAt
	timeoutAt time.Duration // the earliest limit of the goroutines in waitOver

	doneWaiters   int     // goroutines in waitOver
	delayedSocket *socket // waits for resume before it writes

	isSettled    bool
	isReleased   bool                    // by the user; with AtLeast, the machine may still hold the locks
	isBackground bool                    // listed in Locks.releases
	cancel       context.CancelCauseFunc // ends the context of the lock
	loss         *LostError              // set once the user has lost the locks; nothing renews them from then on
	pendingLogs  []func()                // written by unlock: a slow log must not delay renewals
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
		panic(err) // a system without randomness can have no locks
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

// unlockShared replaces unlock on the goroutines that serve all holds, which must not wait for the log.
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

// wake does what is due.
func (h *hold) wake() {
	h.mu.Lock()
	defer h.unlockAndLogAsync()
	h.wakeAt = never
	h.step(h.client.now())
}

// receive handles the response to a call.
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

// fail handles a call that will get no response.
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

// release gives up the locks, or the wait for them. It does not wait for the cluster.
func (h *hold) release() {
	h.mu.Lock()
	defer h.unlock()
	h.liftWriteDelay() // Acquire may have chosen the end of its context over settled
	now := h.client.now()
	h.markReleased(now)
	h.machine.release(now)
	h.step(now)
}

// releaseInBackground is like release, and makes the client's next acquires of the same locks wait for the result.
func (h *hold) releaseInBackground() {
	h.mu.Lock()
	if !h.machine.isDone {
		h.isBackground = true
		h.client.releases.add(h)
	}
	h.mu.Unlock()
	h.release()
}

// abandon stops all attempts to reach the cluster.
func (h *hold) abandon() {
	h.mu.Lock()
	defer h.unlock()
	h.machine.finish()
	h.step(h.client.now())
}

// waitOver waits until the cluster has nothing of the hold any more. It returns false if the limit passes or ctx ends first.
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

// err returns why the locks are not held at this moment. It asks the clock, not the network.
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

// left returns for how long the locks are held if nothing renews them.
func (h *hold) remaining() time.Duration {
	if h.err() != nil {
		return 0
	}
	h.mu.Lock()
	defer h.unlock()
	return max(h.stopAt()-h.client.now(), 0)
}

// The following need h.mu.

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
	if h.cancel != nil {
		h.cancel(ErrReleased) // unless they are lost: only the first cause counts
	}
}

func (h *hold) waitUntilDoneLocked(ctx context.Context, now, deadline time.Duration) bool {
	for !h.machine.isDone && now < deadline {
		select {
		case <-ctx.Done(): // the Err method of a lock's context would take the mutex of a hold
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

// resume must be called by each goroutine that a response may have woken: after settled is closed, and after ended.Wait.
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

// checkLoss ends the context of locks that are lost, or about to be. It reports whether they are.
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
		h.log(slog.LevelWarn, "lost lock", "names", h.names, "reason", h.loss.Reason, "error", h.loss)
	}
	return h.loss != nil
}

func (h *hold) stopAt() time.Duration {
	return h.machine.localDeadline - min(h.machine.ttl/stopMarginDivisor, stopMarginMax)
}

// reschedule only ever moves the wake-up forward: most holds end before it, and an early one is harmless.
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

// reportLate must run before the machine repeats a late request, so that the repetition avoids the unresponsive address.
func (h *hold) reportOverdueCall(now time.Duration) {
	for _, c := range h.calls {
		if c.request == h.machine.current && now >= c.overdueAt {
			h.client.transport.onOverdue(c)
		}
	}
}

// moveToLeader moves the hold between two requests, so that the connection to a follower can close. It does so once per leader:
// a hold that the leader fails to serve stays at the next node.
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
		m.mayStart = client.startSlots.acquire(h, &h.startTicket, h.startingLimit())
	}
	switch {
	case !h.node(m.node).uses(plainHTTP), m.state == stateWaiting && !m.mayQueue:
		client.longPollSlots.release(&h.longPollTicket, longPollsMax)
		m.mayLongPoll = true
	case m.state == stateWaiting:
		m.mayLongPoll = client.longPollSlots.acquire(h, &h.longPollTicket, longPollsMax)
	default:
		if !h.isSettled { // its slot goes to the next waiter
			client.longPollSlots.release(&h.longPollTicket, longPollsMax)
		}
		m.mayLongPoll = client.longPollSlots.tryAcquire(&h.longPollTicket, longPollsMax/2)
	}
}

func (h *hold) releaseSlots() {
	m := &h.machine
	if m.state == stateFailed && m.reason == "unreachable" {
		h.client.startSlots.release(&h.startTicket, math.MaxInt) // otherwise each batch of holds would take 10 s to fail
	} else if m.state != stateWaiting || m.isQueued() {
		h.client.startSlots.release(&h.startTicket, h.startingLimit())
	}
	if m.state != stateWaiting && (m.current == nil || m.current.wait == 0) {
		h.client.longPollSlots.release(&h.longPollTicket, longPollsMax)
	}
}

func (h *hold) startingLimit() int {
	if h.node(h.machine.node).uses(webSocket) {
		return startingHoldsMax
	}
	return plainStartingHoldsMax
}

func (h *hold) send(r *request) {
	c := &call{request: r, hold: h, node: h.node(r.node), hasWaiter: h.machine.state != stateHeld && !h.isBackground}
	h.calls = append(h.calls, c)
	h.client.transport.send(c)
}

// refusal returns why the locks were not granted.
func (h *hold) acquireError() error {
	m, names := &h.machine, strings.Join(h.names, ", ")
	switch {
	case m.state == stateFailed && m.reason == "unreachable":
		return fmt.Errorf("leasehold: %s: %w: %s", names, ErrUnavailable, h.describeFailure())
	case m.state == stateFailed:
		return &RejectedError{Names: h.names, Reason: m.reason, Message: m.response.Message}
	case m.state == stateRefused && m.reason == "deadlock":
		return &DeadlockError{Name: names, Cycle: m.response.Cycle}
	case m.state == stateRefused && m.reason == "timeout":
		return &HeldError{Name: names, Waiters: m.response.Ahead, isTimeout: true}
	case m.state == stateRefused:
		delay := time.Duration(m.response.DelayLeft) * time.Millisecond
		return &HeldError{Name: valueOr(m.response.Name, names), Holders: m.response.Holders, Waiters: m.response.Waiters, DelayLeft: delay}
	case m.state == stateLost:
		return &LostError{Names: h.names, Reason: m.reason, Note: m.response.Note}
	}
	return ErrClosed
}

// trouble returns what was last wrong with the nodes.
func (h *hold) describeFailure() string {
	failure := h.machine.worstFailure
	if failure.message == "" {
		return "request timed out"
	}
	return h.node(failure.node).url.String() + ": " + failure.message
}

// node returns a node by the number that the machine gives it.
func (h *hold) node(number int) *node {
	nodes := h.client.transport.nodes
	return nodes[(h.firstNode+number)%len(nodes)]
}

// explain adds the way out to an error of the network.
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
