package leasehold

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"
)

// Lock is held until it is released or lost. Its methods are safe for concurrent use.
type Lock struct {
	hold   *hold
	ctx    *lockContext
	locks  []lockRequest
	tokens []int64
	outer  *Lock     // the lock whose end also ends this context
	keep   time.Time // Release waits until then

	releasing  sync.Once
	releaseErr error
}

// Context is for the work under the lock. It ends when the lock is lost or released, or with the context that was passed to Acquire.
// [context.Cause] tells these apart: after a loss it returns a [*LostError]. Its Err method also checks the clock, so it is right
// even after a pause of the program; that of a derived context may be late.
//
// If the cluster cannot be reached, the context ends some time before the lease: a sixth of the [TTL], at most 5 s. Work that
// stops within this time never runs beside that of the next holder.
//
// Some steps must not be interrupted, such as undoing half of a transfer. Run them with [context.WithoutCancel], and let the storage
// check the [Lock.Token], because somebody else may have the lock by then.
func (l *Lock) Context() context.Context { return l.ctx }

// Token returns the fencing token: a number that grows with every grant. Send it with each write, and let the storage reject a token
// that is lower than the greatest it has seen. Only this stops a program that was paused between a check and a write.
func (l *Lock) Token() int64 { return l.tokens[0] }

// Tokens returns the fencing tokens of several locks, by name.
func (l *Lock) Tokens() map[string]int64 {
	tokens := make(map[string]int64, len(l.tokens))
	for i, lock := range l.locks {
		if i < len(l.tokens) {
			tokens[lock.Name] = l.tokens[i]
		}
	}
	return tokens
}

// Err returns nil while the lock is held, and after that a [*LostError] or [ErrReleased]. It checks the clock, not the network, so it
// is cheap enough to be called before each write.
func (l *Lock) Err() error { return l.hold.err() }

// Remaining returns how long [Lock.Context] lasts if no node can be reached from now on.
func (l *Lock) Remaining() time.Duration { return l.hold.left() }

// Release ends [Lock.Context] and releases the lock, even if the context that was passed to Acquire has ended. It returns a
// [*LostError] if the lock was lost before. If no node confirms the release within 3 s, the error matches [ErrUnavailable], and the
// client keeps trying in the background. The lock ends with its [TTL] at the latest.
//
// Further calls return the same result, so Release can be both deferred and called earlier.
func (l *Lock) Release() error {
	l.releasing.Do(func() {
		if left := time.Until(l.keep); left > 0 {
			pause(l.ctx, left)
		}
		l.releaseErr = l.hold.giveBack()
	})
	return l.releaseErr
}

// FromContext returns the lock to whose [Lock.Context] ctx belongs, or nil.
func FromContext(ctx context.Context) *Lock {
	lock, _ := ctx.Value(lockKey{}).(*Lock)
	return lock
}

type lockKey struct{}

// lockContext looks at the clock when it is asked for its error: timers are late after a pause of the process.
type lockContext struct {
	context.Context
	lock *Lock
}

func (c *lockContext) Err() error {
	if c.Context.Err() == nil {
		_ = c.lock.Err()
	}
	return c.Context.Err()
}

func (c *lockContext) Value(key any) any {
	if key == (lockKey{}) {
		return c.lock
	}
	return c.Context.Value(key)
}

// handOver gives the locks of a settled hold to their user.
func (h *hold) handOver(ctx context.Context, w *spec) (*Lock, error) {
	h.mu.Lock()
	defer h.unlock()
	if now := h.client.now(); h.checkLoss(now) {
		h.machine.release(now)
		h.step()
		return nil, h.loss
	}
	if h.machine.state != held {
		return nil, h.refusal()
	}
	inner, cancel := context.WithCancelCause(ctx)
	h.cancel = cancel
	lock := &Lock{hold: h, locks: w.locks, tokens: h.machine.tokens, outer: outerLock(ctx), keep: time.Now().Add(w.atLeast)}
	lock.ctx = &lockContext{inner, lock}
	h.log(slog.LevelDebug, "acquired lock", "names", h.names, "token", lock.Token(), "node", h.node(h.machine.node).Host)
	return lock, nil
}

// giveBack releases the locks. It waits for the cluster, unless they are lost.
func (h *hold) giveBack() error {
	h.release()
	if err := h.err(); !errors.Is(err, ErrReleased) {
		return err
	}
	if !h.waitOver(releaseMax) {
		err := h.unconfirmed()
		h.client.log.Warn("release not confirmed", "error", err)
		return err
	}
	if err := h.err(); !errors.Is(err, ErrReleased) {
		return err // the cluster had ended them before
	}
	return nil
}

// giveUp ends a wait because its context has ended.
func (h *hold) giveUp(cause error) error {
	h.mu.Lock()
	names := strings.Join(h.names, ", ")
	err := fmt.Errorf("leasehold: waiting for %s: %w", names, cause)
	isReachable := h.machine.failure.why == ""
	if !isReachable {
		err = fmt.Errorf("leasehold: waiting for %s: %w: %w: %s", names, cause, ErrUnavailable, h.trouble())
	}
	h.unlock()
	h.release()
	if isReachable { // a program that ends right after this has left the queue
		h.waitOver(cancelMax)
	}
	return err
}

// waitOver waits until the cluster has nothing of the hold any more. It returns false if that takes too long.
func (h *hold) waitOver(limit time.Duration) bool {
	timeout := time.NewTimer(limit)
	defer timeout.Stop()
	select {
	case <-h.over:
		return true
	case <-timeout.C:
		return false
	}
}

func (h *hold) unconfirmed() error {
	h.mu.Lock()
	defer h.unlock()
	names := strings.Join(h.names, ", ")
	return fmt.Errorf("leasehold: releasing %s: %w: the lock will expire within %s", names, ErrUnavailable, h.machine.ttl)
}

// outerLock returns the lock whose release certainly cancels ctx. Contexts with values share the channel of their parent; others may
// have been detached by context.WithoutCancel.
func outerLock(ctx context.Context) *Lock {
	if lock := FromContext(ctx); lock != nil && lock.ctx.Done() == ctx.Done() {
		return lock
	}
	return nil
}

// checkReentrance finds a wait that cannot succeed, because the release of the lock would cancel it.
func checkReentrance(ctx context.Context, client *Locks, w *spec) error {
	for lock := outerLock(ctx); lock != nil; lock = lock.outer {
		if lock.hold.client != client || lock.Err() != nil {
			continue
		}
		for _, has := range lock.locks {
			for _, wants := range w.locks {
				if has.Name == wants.Name && (has.isExclusive() || wants.isExclusive()) {
					return &DeadlockError{Name: wants.Name}
				}
			}
		}
	}
	return nil
}

func (r lockRequest) isExclusive() bool { return r.Mode == "" }
