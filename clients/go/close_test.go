package leasehold

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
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

// withVirtualTime runs test with two clients of a fake, on the clock of a synctest bubble. It fails if a goroutine outlives test.
func withVirtualTime(t *testing.T, test func(t *testing.T, fake *Fake, locks, other *Locks)) {
	synctest.Test(t, func(t *testing.T) {
		fake, bootedAt := NewFake(), time.Now().Add(-time.Hour)
		locks := newWithClock(Config{}, func() time.Duration { return time.Since(bootedAt) })
		locks.transport.UseInMemory(fake.cluster)
		other := newWithClock(Config{}, locks.now)
		other.transport.UseInMemory(fake.cluster)
		defer other.Close()
		test(t, fake, locks, other)
	})
}

// closeUnderWork closes the client, and checks that the lock "orders" is still held after ten TTLs.
func closeUnderWork(t *testing.T, locks, other *Locks) {
	t.Helper()
	wantMessage(t, locks.Close(), "the work under orders may not have stopped")
	time.Sleep(10 * defaultTTL)
	wantEqual(t, get(t, other, "orders").IsHeld(), true)
}

// No method of the lock is called before its release, as with a worker that has no access to the lock.
func TestLockIsRenewedAfterCloseUntilItsRelease(t *testing.T) {
	withVirtualTime(t, func(t *testing.T, _ *Fake, locks, other *Locks) {
		lock := acquire(t, locks, "orders")
		closeUnderWork(t, locks, other)
		must(t, lock.Release())
		wantEqual(t, get(t, other, "orders").IsFree(), true)
	})
}

func TestCallbackKeepsItsLockAfterCloseUntilItReturns(t *testing.T) {
	type work = func(context.Context) error
	for _, call := range []func(*Locks, context.Context, string, work, ...Option) error{(*Locks).Do, (*Locks).Elect} {
		withVirtualTime(t, func(t *testing.T, _ *Fake, locks, other *Locks) {
			must(t, call(locks, t.Context(), "orders", func(context.Context) error {
				closeUnderWork(t, locks, other)
				return nil
			}))
			wantEqual(t, get(t, other, "orders").IsFree(), true)
		})
	}
}

func TestReentrantLockIsRenewedAfterCloseUntilItsLastRelease(t *testing.T) {
	withVirtualTime(t, func(t *testing.T, _ *Fake, locks, other *Locks) {
		task := NewReentrant()
		outer := acquire(t, locks, "orders", task)
		must(t, locks.Do(t.Context(), "orders", func(context.Context) error {
			closeUnderWork(t, locks, other)
			return nil
		}, task))
		time.Sleep(10 * defaultTTL)
		wantEqual(t, get(t, other, "orders").IsHeld(), true)
		must(t, outer.Release())
		wantEqual(t, get(t, other, "orders").IsFree(), true)
	})
}

func TestLossAfterCloseIsReported(t *testing.T) {
	withVirtualTime(t, func(t *testing.T, fake *Fake, locks, other *Locks) {
		lock := acquire(t, locks, "orders")
		closeUnderWork(t, locks, other)
		wantError(t, lock.Err(), ErrReleased)
		fake.Lose("orders")
		time.Sleep(defaultTTL / 2)
		wantError(t, lock.Err(), ErrLost)
		wantError(t, lock.Release(), ErrLost)
	})
}

func TestMaxHoldEndsRenewalsAfterClose(t *testing.T) {
	withVirtualTime(t, func(t *testing.T, _ *Fake, locks, other *Locks) {
		lock := acquire(t, locks, "orders", MaxHold(12*defaultTTL))
		closeUnderWork(t, locks, other)
		time.Sleep(3 * defaultTTL)
		wantEqual(t, get(t, other, "orders").IsFree(), true)
		wantMessage(t, lock.Err(), "maximum hold")
	})
}

func TestConnectionsAreClosedAfterTheLastRelease(t *testing.T) {
	t.Parallel()
	var openCount atomic.Int32
	server := httptest.NewUnstartedServer(fakeHandler(newTestFake(t)))
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		openCount.Add(map[http.ConnState]int32{http.StateNew: 1, http.StateClosed: -1}[state])
	}
	server.Start()
	defer server.Close()
	locks := New(Config{Nodes: []string{server.URL}})
	first, last := acquire(t, locks, "orders"), acquire(t, locks, "stock")
	wantMessage(t, locks.Close(), "may not have stopped")
	must(t, first.Release())
	must(t, last.Release())
	pollUntil(t, openCount.Load, func(count int32) bool { return count == 0 })
}
