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

func TestFakeGrantsByPriorityThenArrival(t *testing.T) {
	ctx, fake := testContext(t), newTestFake(t)
	locks, free := fake.Client(Config{}), fake.MakeBusy("deploy")
	granted, done := make(chan int, 4), make(chan error, 4)
	for i, priority := range []int{-1, 0, 7, 7} {
		go func() {
			done <- locks.Do(ctx, "deploy", func(context.Context) error { granted <- i; return nil }, Priority(priority))
		}()
		waitForLock(t, locks, "deploy", func(info LockInfo) bool { return info.Waiters == i+1 })
	}
	free()
	for _, want := range []int{2, 3, 1, 0} {
		wantEqual(t, receive(t, "a grant", granted), want)
		must(t, receive(t, "a release", done))
	}
}

func TestFakeNamesTheSlotsOfEachLock(t *testing.T) {
	locks := newTestFake(t).Client(Config{})
	lock := acquire(t, locks, "gpus", Permits(2, 4), And("disks", Permits(1, 4)), And("model"))
	wantEqual(t, [][]int{lock.Slots(), lock.SlotsOf("disks"), lock.SlotsOf("model")}, [][]int{{0, 1}, {0}, nil})
	_, hasOneGPU := lock.Slot()
	_, hasOneDisk := lock.SlotOf("disks")
	wantEqual(t, []bool{hasOneGPU, hasOneDisk}, []bool{false, true})
	lock.Slots()[0] = 9
	wantEqual(t, lock.Slots(), []int{0, 1})
}
