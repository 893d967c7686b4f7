package leasehold

import (
	"context"
	"testing"
	"time"
)

func TestCloseWaitsForTheProgramToRelease(t *testing.T) {
	fake, closed := newTestFake(t), make(chan error)
	locks, observer := fake.Client(Config{}), fake.Client(Config{})
	acquire(t, locks, "finished", AtLeast(time.Hour)).ReleaseInBackground()
	working := acquire(t, locks, "working")
	go func() { closed <- locks.Close() }()
	receive(t, "the end of the context", working.Context().Done())
	waitForLock(t, observer, "finished", LockInfo.IsFree)
	wantEqual(t, get(t, observer, "working").IsHeld(), true)
	must(t, working.Release())
	must(t, receive(t, "Close", closed))
}

// No method of the lock is called before Close, as with a worker that knows nothing of the lock.
func TestCloseLeavesUnreleasedLockHeldUntilItsRelease(t *testing.T) {
	t.Parallel()
	fake := newTestFake(t)
	locks, other := fake.Client(Config{}), fake.Client(Config{})
	lock := acquire(t, locks, "orders", TTL(time.Hour))
	wantMessage(t, locks.Close(), "left to expire")
	wantError(t, errorOf(other.TryAcquire(testContext(t), "orders")), ErrHeld)
	must(t, lock.Release())
	acquire(t, other, "orders", MaxWait(0))
}

func TestLockThatCloseLeavesExpires(t *testing.T) {
	t.Parallel()
	fake := newTestFake(t)
	locks := fake.Client(Config{})
	acquire(t, locks, "orders", TTL(3*time.Second))
	wantMessage(t, locks.Close(), "left to expire")
	waitForLock(t, fake.Client(Config{}), "orders", LockInfo.IsFree)
}

func TestCallbackThatOutlastsCloseDoesNotReleaseOuterAcquire(t *testing.T) {
	t.Parallel()
	fake, task := newTestFake(t), NewReentrant()
	locks, other := fake.Client(Config{}), fake.Client(Config{})
	outer := acquire(t, locks, "orders", TTL(time.Hour), task)
	must(t, locks.Do(testContext(t), "orders", func(context.Context) error {
		wantMessage(t, locks.Close(), "stays held until it returns")
		return nil
	}, task))
	wantError(t, errorOf(other.TryAcquire(testContext(t), "orders")), ErrHeld)
	must(t, outer.Release())
	acquire(t, other, "orders", MaxWait(0))
}
