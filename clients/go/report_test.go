package leasehold

import (
	"log/slog"
	"testing"
)

func TestBlockingOrPanickingHookDoesNotAffectLocks(t *testing.T) {
	var log output
	blocked, unblock := make(chan struct{}), make(chan struct{})
	locks := newTestFake(t).Client(Config{Logger: slog.New(slog.NewTextHandler(&log, nil)), OnLock: func(report LockReport) {
		if report.Outcome == OutcomeAcquired {
			close(blocked)
			<-unblock
			panic("broken hook")
		}
	}})
	lock := acquire(t, locks, "orders")
	receive(t, "the hook", blocked)
	must(t, lock.Release())
	for ctx, i := testContext(t), 0; i < pendingReportsMax; i++ {
		locks.Acquire(ctx, "")
	}
	close(unblock)
	log.waitFor(t, `(?s)broken hook.*dropped lock reports.*count=1\n`)
}
