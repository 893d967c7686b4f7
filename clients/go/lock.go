package leasehold

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Lock is held until it is released or lost. Its methods are safe for concurrent use.
type Lock struct {
	hold      *hold
	ctx       lockContext
	parent    context.Context // as passed to Acquire
	locks     []lockRequest
	tokens    []int64
	outer     *Lock         // the lock whose end also ends this context
	holdUntil time.Duration // with AtLeast, the lock is held until then

	releasedBy  atomic.Int32 // the first of the two methods to be called
	releaseOnce sync.Once
	releaseErr  error
}

const (
	byRelease = iota + 1
	byReleaseInBackground
)

// Context is for the work under the lock. It ends when the lock is lost or released, or with the context that was passed to Acquire.
// [context.Cause] tells these apart: after a loss it returns a [*LostError]. Its Err method also checks the clock, so it is right
// even after a pause of the program; that of a derived context may be late.
//
// If the cluster cannot be reached, the context ends some time before the lease: a sixth of the [TTL], at most 5 s. Work that
// stops within this time never runs beside that of the next holder.
//
// Some steps must not be interrupted, such as undoing half of a transfer. Run them with [context.WithoutCancel], and let the storage
// check the [Lock.Token], because somebody else may have the lock by then.
func (l *Lock) Context() context.Context { return &l.ctx }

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
func (l *Lock) Remaining() time.Duration { return l.hold.remaining() }

// Release ends [Lock.Context] and releases the lock, even if the context that was passed to Acquire has ended. It returns a
// [*LostError] if the lock was lost before. If no node confirms the release within 3 s, the error matches [ErrUnavailable], and the
// client keeps trying in the background. The lock ends with its [TTL] at the latest.
//
// Further calls return the same result, so Release can be both deferred and called earlier. After [Lock.ReleaseInBackground], it
// returns at once, with an error only if the lock is known to have been lost.
func (l *Lock) Release() error {
	if !l.releasedBy.CompareAndSwap(0, byRelease) && l.releasedBy.Load() == byReleaseInBackground {
		if err := l.Err(); errors.Is(err, ErrLost) {
			return err
		}
		return nil
	}
	l.releaseOnce.Do(func() {
		if remaining := l.minHoldRemaining(); remaining > 0 {
			sleep(&l.ctx, remaining)
		}
		l.releaseErr = l.hold.releaseAndWait()
	})
	return l.releaseErr
}

// ReleaseInBackground ends [Lock.Context] and releases the lock without waiting for the cluster. This client's next acquire of the
// same lock waits for the release. A failure is only logged. Call [Locks.Close] before the program exits, or the lock may stay held
// for its [TTL]. With [AtLeast], the lock stays held in the background for the rest of that time.
func (l *Lock) ReleaseInBackground() {
	if !l.releasedBy.CompareAndSwap(0, byReleaseInBackground) {
		return
	}
	remaining := l.minHoldRemaining()
	if remaining <= 0 || l.ctx.Err() != nil {
		l.hold.releaseInBackground()
		return
	}
	l.hold.mu.Lock()
	l.hold.markReleased(l.hold.client.now())
	l.hold.unlock()
	go func() {
		l.hold.waitUntilDone(l.parent, remaining)
		l.hold.releaseInBackground()
	}()
}

// keepFor returns the rest of the time that [AtLeast] has set.
func (l *Lock) minHoldRemaining() time.Duration {
	if l.holdUntil == 0 {
		return 0
	}
	return l.holdUntil - l.hold.client.now()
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
func (h *hold) newLock(ctx context.Context, spec *acquireSpec) (*Lock, error) {
	h.mu.Lock()
	defer h.unlock()
	defer h.liftWriteDelay()
	now := h.client.now()
	if h.checkLoss(now) {
		h.machine.release(now)
		h.step(now)
		return nil, h.loss
	}
	if h.machine.state != stateHeld {
		return nil, h.acquireError()
	}
	inner, cancel := context.WithCancelCause(ctx)
	h.cancel = cancel
	lock := &Lock{hold: h, locks: spec.locks, tokens: h.machine.tokens, parent: ctx, outer: outerLock(ctx)}
	lock.ctx = lockContext{inner, lock}
	if spec.atLeast > 0 {
		lock.holdUntil = saturatingAdd(now, spec.atLeast)
	}
	if h.client.log.Enabled(ctx, slog.LevelDebug) {
		h.log(slog.LevelDebug, "acquired lock", "names", h.names, "token", lock.Token(), "node", h.lastResponder.url.Host)
	}
	return lock, nil
}

// giveBack releases the locks. It waits for the cluster, unless they are lost.
func (h *hold) releaseAndWait() error {
	h.mu.Lock()
	now := h.client.now()
	h.markReleased(now)
	h.machine.release(now)
	h.step(now)
	isDone := h.loss != nil || h.waitUntilDoneLocked(context.Background(), now, now+releaseTimeout)
	loss := h.loss // the response to the release can report one, too
	h.unlock()
	if loss != nil {
		return loss
	}
	if !isDone {
		err := h.unconfirmedReleaseError()
		h.client.log.Warn("release not confirmed", "error", err)
		return err
	}
	return nil
}

// giveUp ends a wait because its context has ended.
func (h *hold) cancelAcquire(cause error) error {
	h.mu.Lock()
	names := strings.Join(h.names, ", ")
	err := fmt.Errorf("leasehold: waiting for %s: %w", names, cause)
	isReachable := h.machine.worstFailure.message == ""
	if !isReachable {
		err = fmt.Errorf("leasehold: waiting for %s: %w: %w: %s", names, cause, ErrUnavailable, h.describeFailure())
	}
	h.unlock()
	h.release()
	if isReachable { // a program that ends right after this has left the queue
		h.waitUntilDone(context.Background(), cancelTimeout)
	}
	return err
}

func (h *hold) unconfirmedReleaseError() error {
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
func checkReentrance(ctx context.Context, client *Locks, spec *acquireSpec) error {
	for lock := outerLock(ctx); lock != nil; lock = lock.outer {
		if lock.hold.client != client || lock.Err() != nil {
			continue
		}
		for _, owned := range lock.locks {
			for _, requested := range spec.locks {
				if owned.Name == requested.Name && (owned.isExclusive() || requested.isExclusive()) {
					return &DeadlockError{Name: requested.Name}
				}
			}
		}
	}
	return nil
}

func (r lockRequest) isExclusive() bool { return r.Mode == "" }
