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
	stopPart, stopMax = 6, 5 * time.Second
	// Holds that wait for their first response, with and without a WebSocket. In a larger burst, responses would be late, and the
	// repeated requests would add to the load.
	startingMax, plainStartingMax = 1024, 50
	// Each plain long poll occupies a connection. Held locks, which only detect a loss sooner with one, may use half of them.
	longPollsMax = 100
)

// hold connects a machine with the transport and with its user. It has no goroutine or timer of its own.
type hold struct {
	client  *Locks
	names   []string
	settled chan struct{} // closed once the hold no longer waits
	entry   scheduleEntry

	mu        sync.Mutex
	machine   machine
	first     int           // the node that the machine counts as 0
	leader    *socket       // the last leader that the hold has moved to
	responder *node         // sent the last response
	calls     []*call       // in flight
	wakeAt    time.Duration // the schedule wakes the hold no later than this

	starting, longPoll ticket

	ended     sync.Cond     // signalled when the machine is over, and at timeoutAt
	timeoutAt time.Duration // the earliest limit of the goroutines in waitOver

	sleepers int     // goroutines in waitOver
	wokenBy  *socket // waits for resume before it writes

	isSettled    bool
	isReleased   bool                    // by the user; with AtLeast, the machine may still hold the locks
	isBackground bool                    // listed in Locks.releases
	cancel       context.CancelCauseFunc // ends the context of the lock
	loss         *LostError              // set once the user has lost the locks; nothing renews them from then on
	logs         []func()                // written by unlock: a slow log must not delay renewals
}

func newHold(client *Locks, w *spec) *hold {
	h := &hold{
		client: client, names: w.names(), settled: make(chan struct{}), wakeAt: never, timeoutAt: never,
		first: int(client.transport.first.Load()), leader: client.transport.leader.Load(),
	}
	h.ended.L = &h.mu
	return h
}

// start sends the first request. It returns false if the client is closed.
func (h *hold) start(w *spec, now, deadline time.Duration) bool {
	var random [16]byte
	if _, err := rand.Read(random[:]); err != nil {
		panic(err) // a system without randomness can have no locks
	}
	var id [32]byte
	hex.Encode(id[:], random[:])
	params := encodeParams(w, h.client.config.Namespace)

	h.mu.Lock()
	defer h.unlock()
	h.machine = newMachine(string(id[:]), params, w.ttl, len(h.client.transport.nodes), w.maxWait != 0, now, deadline)
	if !h.client.holds.add(h) {
		return false
	}
	h.step(now)
	return true
}

func (h *hold) unlock() {
	logs := h.logs
	h.logs = nil
	h.mu.Unlock()
	for _, log := range logs {
		log()
	}
}

// unlockShared replaces unlock on the goroutines that serve all holds, which must not wait for the log.
func (h *hold) unlockShared() {
	if h.logs == nil {
		h.mu.Unlock()
	} else {
		go h.unlock()
	}
}

func (h *hold) log(level slog.Level, message string, attributes ...any) {
	h.logs = append(h.logs, func() { h.client.log.Log(context.Background(), level, message, attributes...) })
}

// wake does what is due.
func (h *hold) wake() {
	h.mu.Lock()
	defer h.unlockShared()
	h.wakeAt = never
	h.step(h.client.now())
}

// receive handles the response to a call.
func (h *hold) receive(c *call, status int, body *response, now time.Duration) {
	h.mu.Lock()
	defer h.unlockShared()
	wasSettled := h.isSettled
	h.endCall(c, now)
	h.responder = c.node
	h.machine.answered(c.number, status, *body, now)
	h.step(now)
	hasWoken := h.isSettled != wasSettled || h.machine.over && h.sleepers > 0
	if hasWoken && c.socket != nil && h.wokenBy == nil {
		h.wokenBy = c.socket
		h.wokenBy.delayWrites()
	}
}

// fail handles a call that will get no response.
func (h *hold) fail(c *call, err error) {
	h.mu.Lock()
	defer h.unlockShared()
	now := h.client.now()
	h.endCall(c, now)
	if errors.Is(err, errInterrupted) {
		h.machine.interrupted(c.request, now)
	} else if h.machine.counts(c.request) {
		h.log(slog.LevelDebug, "request failed", "node", c.node.url.Host, "path", c.path, "error", err)
		why, severity := explain(err)
		h.machine.failed(c.number, why, severity, now)
	}
	h.step(now)
}

// release gives up the locks, or the wait for them. It does not wait for the cluster.
func (h *hold) release() {
	h.mu.Lock()
	defer h.unlock()
	h.resume() // Acquire may have chosen the end of its context over settled
	now := h.client.now()
	h.markReleased(now)
	h.machine.release(now)
	h.step(now)
}

// releaseInBackground is like release, and makes the client's next acquires of the same locks wait for the result.
func (h *hold) releaseInBackground() {
	h.mu.Lock()
	if !h.machine.over {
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
func (h *hold) waitOver(ctx context.Context, limit time.Duration) bool {
	if ctx.Done() != nil {
		defer context.AfterFunc(ctx, func() {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.ended.Broadcast()
		})()
	}
	h.mu.Lock()
	defer h.unlock()
	now := h.client.now()
	return h.waitOverLocked(ctx, now, after(now, limit))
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
	case h.isReleased || h.machine.state != held:
		return ErrReleased
	}
	return nil
}

// left returns for how long the locks are held if nothing renews them.
func (h *hold) left() time.Duration {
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
	if !h.checkLoss(now) || m.state != held {
		h.reportLate(now)
		h.moveToLeader()
		h.enterGates()
		for r := m.next(now); r != nil; r = m.next(now) {
			h.send(r)
		}
		h.checkLoss(now)
	}
	h.calls = slices.DeleteFunc(h.calls, func(c *call) bool {
		if m.counts(c.request) {
			return false
		}
		h.client.transport.cancel(c)
		return true
	})
	h.leaveGates()
	if m.state != waiting && !h.isSettled {
		h.isSettled = true
		close(h.settled)
	}
	if m.over {
		h.finish()
		return
	}
	if now >= h.timeoutAt {
		h.timeoutAt = never
		h.ended.Broadcast()
	}
	h.reschedule(now)
}

func (h *hold) finish() {
	h.client.holds.remove(h)
	if h.isBackground {
		h.isBackground = false
		h.client.releases.remove(h)
		if !h.machine.isReleaseConfirmed && h.loss == nil {
			h.log(slog.LevelWarn, "release not confirmed", "error", h.unconfirmed())
		}
	}
	h.ended.Broadcast()
}

func (h *hold) markReleased(now time.Duration) {
	h.checkLoss(now)
	h.isReleased = true
	if h.cancel != nil {
		h.cancel(ErrReleased) // unless they are lost: only the first cause counts
	}
}

func (h *hold) waitOverLocked(ctx context.Context, now, limit time.Duration) bool {
	for !h.machine.over && now < limit {
		select {
		case <-ctx.Done(): // the Err method of a lock's context would take the mutex of a hold
			return false
		default:
		}
		h.timeoutAt = min(h.timeoutAt, limit)
		h.reschedule(now)
		h.sleepers++
		h.ended.Wait()
		h.sleepers--
		if h.resume(); !h.machine.over {
			now = h.client.now()
		}
	}
	return h.machine.over
}

// resume must be called by each goroutine that a response may have woken: after settled is closed, and after ended.Wait.
func (h *hold) resume() {
	if h.wokenBy != nil {
		h.wokenBy.allowWrites()
		h.wokenBy = nil
	}
}

func (h *hold) endCall(c *call, now time.Duration) {
	h.calls = slices.DeleteFunc(h.calls, func(other *call) bool { return other == c })
	h.checkLoss(now)
}

// checkLoss ends the context of locks that are lost, or about to be. It reports whether they are.
func (h *hold) checkLoss(now time.Duration) bool {
	m := &h.machine
	m.look(now)
	if h.loss == nil && m.tokens != nil && (m.state == lost || m.state == held && now >= h.stopAt()) {
		h.loss = &LostError{Names: h.names, Reason: "expired"}
		if m.state == lost {
			h.loss.Reason, h.loss.Note = m.reason, m.response.Note
		}
		if h.loss.Reason == "expired" && m.failure.why != "" {
			h.loss.trouble = h.trouble()
		} else if h.loss.Reason == "expired" {
			h.loss.trouble = "this process may have been paused, or its machine suspended"
		}
		if h.cancel != nil {
			h.cancel(h.loss)
		}
		h.log(slog.LevelWarn, "lost lock", "names", h.names, "reason", h.loss.Reason, "error", h.loss)
	}
	return h.loss != nil
}

func (h *hold) stopAt() time.Duration {
	return h.machine.until - min(h.machine.ttl/stopPart, stopMax)
}

// reschedule only ever moves the wake-up forward: most holds end before it, and an early one is harmless.
func (h *hold) reschedule(now time.Duration) {
	wakeAt := h.machine.wakeAt()
	if h.machine.state == held {
		if h.loss == nil {
			wakeAt = min(wakeAt, h.stopAt())
		} else {
			wakeAt = h.machine.until
		}
	}
	if wakeAt = min(wakeAt, h.timeoutAt); wakeAt < h.wakeAt {
		h.wakeAt = wakeAt
		h.client.holds.set(h, wakeAt, now)
	}
}

// reportLate must run before the machine repeats a late request, so that the repetition avoids the unresponsive address.
func (h *hold) reportLate(now time.Duration) {
	for _, c := range h.calls {
		if c.request == h.machine.awaited && now >= c.lateAt {
			h.client.transport.late(c)
		}
	}
}

// moveToLeader moves the hold between two requests, so that the connection to a follower can close. It does so once per leader:
// a hold that the leader fails to serve stays at the next node.
func (h *hold) moveToLeader() {
	m := &h.machine
	if leader := h.client.transport.leader.Load(); leader != nil && leader != h.leader && m.isNodeTried && len(m.open) == 0 {
		h.leader, h.first = leader, (leader.address.node.index+m.nodes-m.node)%m.nodes
	}
}

func (h *hold) enterGates() {
	m, client := &h.machine, h.client
	if m.releasing {
		return
	}
	if m.state == waiting && !m.isQueued() {
		m.addresses = int(client.transport.addressCount.Load())
	}
	if m.requests == 0 {
		m.mayBegin = client.starting.enter(h, &h.starting, h.startingLimit())
	}
	switch {
	case !h.node(m.node).uses(plainRequests), m.state == waiting && !m.waits:
		client.longPolls.leave(&h.longPoll, longPollsMax)
		m.mayLinger = true
	case m.state == waiting:
		m.mayLinger = client.longPolls.enter(h, &h.longPoll, longPollsMax)
	default:
		if !h.isSettled { // its slot goes to the next waiter
			client.longPolls.leave(&h.longPoll, longPollsMax)
		}
		m.mayLinger = client.longPolls.tryEnter(&h.longPoll, longPollsMax/2)
	}
}

func (h *hold) leaveGates() {
	m := &h.machine
	if m.state == failed && m.reason == "unreachable" {
		h.client.starting.leave(&h.starting, math.MaxInt) // otherwise each batch of holds would take 10 s to fail
	} else if m.state != waiting || m.isQueued() {
		h.client.starting.leave(&h.starting, h.startingLimit())
	}
	if m.state != waiting && (m.awaited == nil || m.awaited.wait == 0) {
		h.client.longPolls.leave(&h.longPoll, longPollsMax)
	}
}

func (h *hold) startingLimit() int {
	if h.node(h.machine.node).uses(webSocket) {
		return startingMax
	}
	return plainStartingMax
}

func (h *hold) send(r *request) {
	c := &call{request: r, hold: h, node: h.node(r.node), hasWaiter: h.machine.state != held && !h.isBackground}
	h.calls = append(h.calls, c)
	h.client.transport.send(c)
}

// refusal returns why the locks were not granted.
func (h *hold) refusal() error {
	m, names := &h.machine, strings.Join(h.names, ", ")
	switch {
	case m.state == failed && m.reason == "unreachable":
		return fmt.Errorf("leasehold: %s: %w: %s", names, ErrUnavailable, h.trouble())
	case m.state == failed:
		return &RejectedError{Names: h.names, Reason: m.reason, Message: m.response.Message}
	case m.state == refused && m.reason == "deadlock":
		return &DeadlockError{Name: names, Cycle: m.response.Cycle}
	case m.state == refused && m.reason == "timeout":
		return &HeldError{Name: names, Waiters: m.response.Ahead, hasWaited: true}
	case m.state == refused:
		delay := time.Duration(m.response.DelayLeft) * time.Millisecond
		return &HeldError{Name: orElse(m.response.Name, names), Holders: m.response.Holders, Waiters: m.response.Waiters, DelayLeft: delay}
	case m.state == lost:
		return &LostError{Names: h.names, Reason: m.reason, Note: m.response.Note}
	}
	return ErrClosed
}

// trouble returns what was last wrong with the nodes.
func (h *hold) trouble() string {
	failure := h.machine.failure
	if failure.why == "" {
		return "request timed out"
	}
	return h.node(failure.node).url.String() + ": " + failure.why
}

// node returns a node by the number that the machine gives it.
func (h *hold) node(number int) *node {
	nodes := h.client.transport.nodes
	return nodes[(h.first+number)%len(nodes)]
}

// explain adds the way out to an error of the network.
func explain(err error) (string, severity) {
	var certificate *tls.CertificateVerificationError
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return "connection refused: is the node running? (set LEASEHOLD_HTTP to the nodes' HTTP addresses)", noConnection
	case errors.As(err, &certificate):
		return err.Error() + " (set LEASEHOLD_TLS_CA to a file with the output of `leasehold secret ca`)", badAnswer
	case errors.Is(err, errMalformed):
		return err.Error(), badAnswer
	case strings.Contains(err.Error(), "malformed HTTP response"):
		return "this port does not serve HTTP (nodes serve HTTP on 7402 by default, and gRPC on 7400)", badAnswer
	}
	return err.Error(), noConnection
}
