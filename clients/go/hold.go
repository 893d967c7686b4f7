package leasehold

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	// The timers of a machine stop during suspend. So whoever holds a lock looks at the clock this often.
	lookInterval = time.Second
	// The context of a lock ends before its lease does, by this part of the TTL: the work can stop before others get the lock.
	stopPart, stopMax = 6, 5 * time.Second
	// In place of the number of those ahead, for a hold whose first request may have been queued without an answer.
	probablyFirst = -1
)

// hold connects a machine with the nodes and with its user.
type hold struct {
	client *Locks
	names  []string
	queue  string // the same for all holds that want these locks
	first  int    // the node that the machine counts as 0

	settled chan struct{} // closed once the hold no longer waits
	over    chan struct{} // closed once nothing is left to do

	isOutside bool // guarded by waits.mu

	mu       sync.Mutex
	machine  *machine
	isQueued bool
	timer    *time.Timer
	sending  map[*request]context.CancelFunc
	cancel   context.CancelCauseFunc // ends the context of the lock
	loss     *LostError              // set once the user has lost the locks; nothing renews them from then on
	logs     []func()                // written by unlock: a slow log must not delay renewals
}

func newHold(client *Locks, w *spec, deadline time.Duration) *hold {
	id := make([]byte, 16)
	if _, err := rand.Read(id); err != nil {
		panic(err) // a system without randomness can have no locks
	}
	params := &holdParams{
		Locks: w.locks, TTL: w.ttl.Milliseconds(), Namespace: client.config.Namespace,
		Owner: w.owner, Metadata: w.metadata, LockDelay: w.lockDelay.Milliseconds(),
	}
	return &hold{
		client: client, names: w.names(), queue: strings.Join(w.names(), "\x00"), first: int(client.first.Load()),
		settled: make(chan struct{}), over: make(chan struct{}), sending: map[*request]context.CancelFunc{},
		machine: newMachine(hex.EncodeToString(id), params, len(client.transport.nodes), w.maxWait != 0, client.now(), deadline),
	}
}

func (h *hold) unlock() {
	logs := h.logs
	h.logs = nil
	h.mu.Unlock()
	for _, log := range logs {
		log()
	}
}

func (h *hold) log(level slog.Level, message string, attributes ...any) {
	h.logs = append(h.logs, func() { h.client.log.Log(context.Background(), level, message, attributes...) })
}

// wake does what is due.
func (h *hold) wake() {
	h.mu.Lock()
	defer h.unlock()
	h.step()
}

// release gives up the locks, or the wait for them. It does not wait for the cluster.
func (h *hold) release() {
	h.mu.Lock()
	defer h.unlock()
	now := h.client.now()
	h.checkLoss(now)
	if h.cancel != nil {
		h.cancel(ErrReleased) // unless they are lost: only the first cause counts
	}
	h.machine.release(now)
	h.step()
}

// abandon stops all attempts to reach the cluster.
func (h *hold) abandon() {
	h.mu.Lock()
	defer h.unlock()
	h.machine.finish()
	h.step()
}

// err returns why the locks are not held at this moment. It asks the clock, not the network.
func (h *hold) err() error {
	h.mu.Lock()
	defer h.unlock()
	if h.loss == nil && h.checkLoss(h.client.now()) {
		h.step()
	}
	switch {
	case h.loss != nil:
		return h.loss
	case h.machine.state != held:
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

func (h *hold) step() {
	m, now := h.machine, h.client.now()
	h.checkLoss(now)
	if h.loss == nil || m.state != held {
		h.setBounds()
		for r := m.next(now); r != nil; r = m.next(now) {
			h.send(r)
		}
		h.checkLoss(now)
	}
	if m.state != waiting || h.isQueued {
		h.client.waits.hasAsked(h, m.state == failed)
	}
	for r, cancel := range h.sending {
		if !m.counts(r) {
			cancel()
		}
	}
	if m.state != waiting {
		h.leaveQueue()
		closeOnce(h.settled)
	}
	if m.over {
		closeOnce(h.over)
		h.client.forget(h)
	}
	h.setTimer(now)
}

// checkLoss ends the context of locks that are lost, or about to be. It reports whether they are.
func (h *hold) checkLoss(now time.Duration) bool {
	m := h.machine
	m.look(now)
	if h.loss == nil && m.tokens != nil && (m.state == lost || m.state == held && now >= h.stopAt()) {
		h.loss = &LostError{Names: h.names, Reason: "expired"}
		if m.state == lost {
			h.loss.Reason, h.loss.Note = m.reason, m.answer.Note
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

func (h *hold) setTimer(now time.Duration) {
	wakeAt := h.machine.wakeAt()
	if h.machine.state == held {
		if h.loss == nil {
			wakeAt = min(wakeAt, h.stopAt())
		} else {
			wakeAt = h.machine.until
		}
		wakeAt = min(wakeAt, now+lookInterval)
	}
	if h.timer != nil {
		h.timer.Stop()
	}
	if !h.machine.over {
		h.timer = time.AfterFunc(max(wakeAt-now, 0), h.wake)
	}
}

// setBounds keeps the number of connections low.
func (h *hold) setBounds() {
	m, waits := h.machine, h.client.waits
	switch {
	case m.state != waiting:
		m.mayLinger = waits.hasRoomForHeld()
	case h.isQueued:
		m.mayLinger = waits.hasRoom(h.queue, h)
	default:
		m.mayBegin = waits.admits(h)
	}
}

func (h *hold) enterQueue(r *request, now time.Duration) {
	if h.isQueued || h.machine.state != waiting || h.machine.answer.State != "waiting" {
		return
	}
	ahead := probablyFirst
	if r.number == 1 {
		ahead = h.machine.answer.Ahead
	}
	h.isQueued = true
	h.client.waits.enter(h.queue, place{h, ahead, now}, h.machine.began)
}

func (h *hold) leaveQueue() {
	if h.isQueued {
		h.isQueued = false
		h.client.waits.leave(h.queue, h)
	}
}

func (h *hold) send(r *request) {
	ctx, cancel := context.WithCancel(context.Background())
	h.sending[r] = cancel
	if r.wait > 0 {
		h.client.waits.linger(1)
	}
	go h.exchange(ctx, r)
}

func (h *hold) exchange(ctx context.Context, r *request) {
	node := (h.first + r.node) % len(h.client.transport.nodes)
	status, body, err := h.client.transport.post(ctx, node, r)
	if r.wait > 0 {
		h.client.waits.linger(-1)
	}
	h.mu.Lock()
	defer h.unlock()
	h.sending[r]()
	delete(h.sending, r)
	now := h.client.now()
	h.checkLoss(now)
	if err != nil {
		if h.machine.counts(r) {
			h.log(slog.LevelDebug, "request failed", "node", h.node(r.node).Host, "path", r.path, "error", err)
		}
		why, severity := explain(err)
		h.machine.failed(r.number, why, severity, now)
	} else {
		h.machine.answered(r.number, status, parseAnswer(body), now)
		if status == 200 {
			h.client.first.Store(int32(node))
		}
		h.enterQueue(r, now)
	}
	h.step()
}

// refusal returns why the locks were not granted.
func (h *hold) refusal() error {
	m, names := h.machine, strings.Join(h.names, ", ")
	switch {
	case m.state == failed && m.reason == "unreachable":
		return fmt.Errorf("leasehold: %s: %w: %s", names, ErrUnavailable, h.trouble())
	case m.state == failed:
		return &RejectedError{Names: h.names, Reason: m.reason, Message: m.answer.Message}
	case m.state == refused && m.reason == "deadlock":
		return &DeadlockError{Name: names, Cycle: m.answer.Cycle}
	case m.state == refused && m.reason == "timeout":
		return &HeldError{Name: names, Waiters: m.answer.Ahead, hasWaited: true}
	case m.state == refused:
		delay := time.Duration(m.answer.DelayLeft) * time.Millisecond
		return &HeldError{Name: orElse(m.answer.Name, names), Holders: m.answer.Holders, Waiters: m.answer.Waiters, DelayLeft: delay}
	case m.state == lost:
		return &LostError{Names: h.names, Reason: m.reason, Note: m.answer.Note}
	}
	return ErrClosed
}

// trouble returns what was last wrong with the nodes.
func (h *hold) trouble() string {
	failure := h.machine.failure
	if failure.why == "" {
		return "request timed out"
	}
	return h.node(failure.node).String() + ": " + failure.why
}

// node returns the address of a node by the number that the machine gives it.
func (h *hold) node(number int) *url.URL {
	nodes := h.client.transport.nodes
	return nodes[(h.first+number)%len(nodes)]
}

func closeOnce(done chan struct{}) {
	select {
	case <-done:
	default:
		close(done)
	}
}

// explain adds the way out to an error of the network.
func explain(err error) (string, severity) {
	var certificate *tls.CertificateVerificationError
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return "connection refused: is the node running? (set LEASEHOLD_HTTP to the nodes' HTTP addresses)", noConnection
	case errors.As(err, &certificate):
		return err.Error() + " (set LEASEHOLD_TLS_CA to a file with the output of `leasehold secret ca`)", badAnswer
	case strings.Contains(err.Error(), "malformed HTTP response"):
		return "this port does not serve HTTP (nodes serve HTTP on 7402 by default, and gRPC on 7400)", badAnswer
	}
	return err.Error(), noConnection
}
