package leasehold

import (
	"context"
	"testing"
)

func TestMakeBusyEvictsHolderAndBlocksWaitersUntilFreed(t *testing.T) {
	ctx, fake := testContext(t), newTestFake(t)
	locks := fake.Client(Config{TokenFile: "ignored"})
	wantEqual(t, fake.Lose("orders"), false)
	lock, waiter := acquire(t, locks, "orders"), make(chan error, 1)
	go func() { waiter <- errorOf(locks.Acquire(ctx, "orders")) }()
	waitForLock(t, locks, "orders", func(info LockInfo) bool { return info.Waiters == 1 })
	free := fake.MakeBusy("orders")
	wantError(t, context.Cause(lock.Context()), ErrLost)
	wantMessage(t, errorOf(locks.TryAcquire(ctx, "orders")), "held by another-client (1 queued)")
	free()
	must(t, receive(t, "the waiter's grant", waiter))
	free()
	wantEqual(t, fake.Lose("orders"), true)
}
