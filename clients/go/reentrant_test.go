package leasehold

import (
	"context"
	"log/slog"
	"testing"
	"time"
)

func TestReenteringLostLockReturnsLoss(t *testing.T) {
	fake, task := newTestFake(t), NewReentrant()
	locks := fake.Client(Config{})
	outer, inner := acquire(t, locks, "orders", task), acquire(t, locks, "orders", task)
	fake.Lose("orders")
	for _, lock := range []*Lock{inner, outer} {
		wantError(t, context.Cause(lock.Context()), ErrLost)
		wantError(t, errorOf(locks.Acquire(lock.Context(), "orders", task)), ErrLost)
		wantError(t, lock.Release(), ErrLost)
	}
	wantEqual(t, acquire(t, locks, "orders", task).Token() > outer.Token(), true)
}

func TestReentryMustBeCoveredByFirstAcquire(t *testing.T) {
	locks, task := newTestFake(t).Client(Config{}), NewReentrant()
	outer := acquire(t, locks, "orders", And("prices", Shared()), task)
	wantEqual(t, acquire(t, locks, "prices", Shared(), task).Token(), outer.Tokens()["prices"])
	wantEqual(t, acquire(t, locks, "orders", Shared(), task).Token(), outer.Token())
	wantError(t, errorOf(locks.Acquire(testContext(t), "prices", task)), ErrDeadlock)
	wantError(t, errorOf(locks.Acquire(testContext(t), "orders", And("stock"), task)), ErrDeadlock)
	acquire(t, locks, "stock", task)
	must(t, locks.Close())
	wantError(t, errorOf(locks.Acquire(testContext(t), "orders", task)), ErrClosed)
}

func TestReentryRejectsLongerMinHold(t *testing.T) {
	locks, task := newTestFake(t).Client(Config{}), NewReentrant()
	outer := acquire(t, locks, "orders", task, MinHold(time.Minute))
	wantMessage(t, errorOf(locks.Acquire(testContext(t), "orders", task, MinHold(time.Hour))), "orders with a longer minimum hold")
	must(t, acquire(t, locks, "orders", task, MinHold(time.Minute)).Release())
	must(t, outer.Release())
	wantEqual(t, len(get(t, locks, "orders").Holders), 0)
}

func TestWaitingForOwnLockSuggestsReentrantHandle(t *testing.T) {
	var log output
	locks := newTestFake(t).Client(Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	ctx := acquire(t, locks, "orders").Context()
	wantMessage(t, errorOf(locks.Acquire(ctx, "orders")), "NewReentrant")
	wantError(t, errorOf(locks.Acquire(testContext(t), "orders", MaxWait(time.Millisecond))), ErrHeld)
	wantEqual(t, log.String(), "")
	wantError(t, errorOf(locks.Acquire(context.WithoutCancel(ctx), "orders", MaxWait(time.Millisecond))), ErrHeld)
	log.waitFor(t, "WARN.*NewReentrant.*orders")
}
