package leasehold

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"leasehold/internal/connection"
	"leasehold/internal/hold"
)

// Lock is an acquired lock. It is held until it is released or lost. Its methods are safe for concurrent use.
type Lock struct {
	claim     *claim
	ctx       lockContext
	parent    context.Context // the context passed to Acquire
	locks     []connection.Lock
	tokens    []int64
	grant     *reentrantGrant // nil unless acquired with a Reentrant
	isReentry bool            // an earlier acquire of the same Reentrant obtained the grant
	holdUntil time.Duration   // earliest release time, set by AtLeast; otherwise 0

	releasedBy  atomic.Int32 // which release method was called first; 0 if neither
	releaseOnce sync.Once
	releaseErr  error
}

const (
	byRelease = iota + 1
	byReleaseInBackground
)

// Context returns the context for the work that the lock protects. It is canceled when the lock is lost or released, or when the context
// passed to Acquire is done. Use [context.Cause] to distinguish these cases: after a loss it returns a [*LostError]. The context's Err
// method also checks the clock, so it is accurate even right after a process pause. Err on a derived context may lag. A loss does not cancel
// the context passed to Acquire.
//
// If the cluster is unreachable, the context is canceled a sixth of the [TTL] (at most 5 s) before the lease expires. Work that
// stops within this margin never overlaps with the next holder's.
//
// Some steps must not be interrupted, such as rolling back a partial transfer. Run them with [context.WithoutCancel], and have the
// storage check [Lock.Token], because the lock may have a new holder by then.
func (l *Lock) Context() context.Context { return &l.ctx }

// Token returns the fencing token, a number that increases with every grant. Send it with each read and write, and have the storage
// reject any token lower than the highest it has seen. This is the only protection against a process that pauses between a check and a
// write.
func (l *Lock) Token() int64 { return l.tokens[0] }

// Tokens returns the fencing tokens of all locks acquired together, keyed by lock name.
func (l *Lock) Tokens() map[string]int64 {
	tokens := make(map[string]int64, len(l.tokens))
	for i, lock := range l.locks {
		if i < len(l.tokens) {
			tokens[lock.Name] = l.tokens[i]
		}
	}
	return tokens
}

// Slot returns the number of this permit, from 0 to the semaphore's limit minus 1. No other holder has the same number, and it does not
// change while the lock is held. ok is false unless the lock was acquired with [Permits] and a count of 1. If the cluster stores a
// limit for the lock, the number can exceed the limit in the request.
func (l *Lock) Slot() (slot int, ok bool) { return l.SlotOf(l.locks[0].Name) }

// SlotOf is like [Lock.Slot] for one of several locks acquired together.
func (l *Lock) SlotOf(name string) (slot int, ok bool) {
	if slots := l.claim.grant.Slots[name]; len(slots) == 1 {
		return slots[0], true
	}
	return 0, false
}

// Slots returns one [Lock.Slot] for each permit, in ascending order. It is empty unless the lock was acquired with up to 256 [Permits].
func (l *Lock) Slots() []int { return l.SlotsOf(l.locks[0].Name) }

// SlotsOf is like [Lock.Slots] for one of several locks acquired together.
func (l *Lock) SlotsOf(name string) []int { return slices.Clone(l.claim.grant.Slots[name]) }

// Err returns nil while the lock is held, and afterward a [*LostError] or [ErrReleased]. It only checks the local clock, so it is cheap
// enough to call before each write.
func (l *Lock) Err() error {
	isUsable, loss := l.claim.hold.Check()
	if loss == nil && (!isUsable || l.grant != nil && l.releasedBy.Load() != 0) {
		return ErrReleased
	}
	return loss
}

// loss returns a [*LostError] if the lock is known to be lost, and otherwise nil.
func (l *Lock) loss() error {
	if err := l.Err(); errors.Is(err, ErrLost) {
		return err
	}
	return nil
}

// Remaining returns the time until [Lock.Context] is canceled if no further renewal succeeds.
func (l *Lock) Remaining() time.Duration {
	if l.Err() != nil {
		return 0
	}
	return l.claim.hold.Remaining()
}

// Release cancels [Lock.Context] and releases the lock, even if the context passed to Acquire is done. It returns a [*LostError] if the
// lock had already been lost. If no node confirms the release within 3 s, the error matches [ErrUnavailable] and the client keeps
// retrying in the background. At the latest, the lock expires after its [TTL].
//
// Later calls return the same result, so it is safe to defer Release and also call it explicitly. After [Lock.ReleaseInBackground],
// Release returns immediately, with an error only if the lock is known to have been lost.
func (l *Lock) Release() error {
	if !l.releasedBy.CompareAndSwap(0, byRelease) && l.releasedBy.Load() == byReleaseInBackground {
		return l.loss()
	}
	l.releaseOnce.Do(func() {
		switch {
		case l.grant == nil:
			if remaining := l.atLeastRemaining(); remaining > 0 {
				connection.Sleep(&l.ctx, remaining)
			}
			l.releaseErr = l.claim.hold.Release()
		case l.grant.leave(l):
			l.releaseErr = l.grant.lock.Release()
		default:
			l.releaseErr = l.loss()
		}
	})
	return l.releaseErr
}

// ReleaseInBackground cancels [Lock.Context] and releases the lock without waiting for the cluster. This client's next acquire of the
// same lock waits for the release to finish. Failures are only logged. Call [Locks.Close] before the program exits, or the lock may stay
// held until its [TTL] expires. With [AtLeast], the release is postponed until that time has elapsed.
func (l *Lock) ReleaseInBackground() {
	if !l.releasedBy.CompareAndSwap(0, byReleaseInBackground) {
		return
	}
	if l.grant != nil {
		if l.grant.leave(l) {
			l.grant.lock.ReleaseInBackground()
		}
		return
	}
	h, remaining := l.claim.hold, l.atLeastRemaining()
	if remaining <= 0 || l.ctx.Err() != nil {
		h.ReleaseInBackground()
		return
	}
	l.claim.isReleasePostponed.Store(true)
	h.Stop()
	go func() {
		h.WaitUntilDone(l.parent, remaining)
		h.ReleaseInBackground()
	}()
}

// atLeastRemaining returns how much of the [AtLeast] duration is left. It is zero or negative once the lock may be released.
func (l *Lock) atLeastRemaining() time.Duration {
	if l.holdUntil == 0 {
		return 0
	}
	return l.holdUntil - l.claim.client.now()
}

// FromContext returns the innermost lock whose [Lock.Context] ctx derives from, or nil if there is none.
func FromContext(ctx context.Context) *Lock {
	lock, _ := ctx.Value(lockKey{}).(*Lock)
	return lock
}

type lockKey struct{}

// lockContext is a context whose Err method also checks the clock, because timers fire late after a process pause.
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

// newLock returns the Lock for a settled hold, or an error if the locks were not granted or are already lost.
func (l *Locks) newLock(ctx context.Context, h *hold.Hold, spec *acquireSpec) (*Lock, error) {
	inner, cancel := context.WithCancelCause(ctx)
	c := &claim{client: l, hold: h, cancel: cancel, startedAt: spec.startedAt}
	if outcome := h.Claim(c, spec.maxHold); outcome != nil {
		cancel(nil)
		return nil, acquireError(h, outcome, spec.Priority)
	}
	lock := &Lock{claim: c, locks: spec.Locks, tokens: c.grant.Tokens, parent: ctx}
	lock.ctx = lockContext{inner, lock}
	if spec.atLeast > 0 {
		lock.holdUntil = hold.SaturatingAdd(c.acquiredAt, spec.atLeast)
	}
	return lock, nil
}

// checkReentrance returns a DeadlockError if ctx belongs to a lock that conflicts with the request. Such a wait could never succeed,
// because releasing that lock would cancel ctx, and with it the wait. If ctx may have been detached from the lock, it only logs a warning.
func checkReentrance(ctx context.Context, client *Locks, spec *acquireSpec) error {
	isAttached := true
	for lock := FromContext(ctx); lock != nil; ctx, lock = lock.parent, FromContext(lock.parent) {
		// A context that only adds values shares its parent's Done channel. Any other may have been detached by context.WithoutCancel.
		isAttached = isAttached && lock.ctx.Done() == ctx.Done()
		if lock.claim.client != client || lock.Err() != nil {
			continue
		}
		for _, requested := range spec.Locks {
			if i := lock.indexOf(requested.Name); i < 0 || !isExclusive(lock.locks[i]) && !isExclusive(requested) {
				continue
			}
			if isAttached {
				return &DeadlockError{Name: requested.Name}
			}
			client.log.Warn("waiting for a lock that the context already holds: "+reentrantAdvice, "name", requested.Name)
			return nil
		}
	}
	return nil
}

// indexOf returns the position of the named lock in l.locks, or -1.
func (l *Lock) indexOf(name string) int {
	return slices.IndexFunc(l.locks, func(lock connection.Lock) bool { return lock.Name == name })
}

func isExclusive(lock connection.Lock) bool { return lock.Mode == "" }
