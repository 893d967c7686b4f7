package leasehold

import (
	"context"
	"log/slog"
	"testing"
	"time"
)

func TestLossCancelsContextOfEveryEntry(t *testing.T) {
	fake, task := newTestFake(t), NewReentrant()
	locks := fake.Client(Config{})
	outer, inner := acquire(t, locks, "orders", task), acquire(t, locks, "orders", task)
	fake.Lose("orders")
	for _, lock := range []*Lock{inner, outer} {
		wantError(t, context.Cause(lock.Context()), ErrLost)
		wantError(t, errorOf(locks.Acquire(lock.Context(), "orders", task)), ErrLost)
		wantError(t, lock.Release(), ErrLost)
	}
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
