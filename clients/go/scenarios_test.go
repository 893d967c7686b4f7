package leasehold

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestScenariosOnFake(t *testing.T) {
	fake := newTestFake(t)
	runScenarios(t, backend{fake.Client, func(_ *testing.T, name string) { fake.Lose(name) }})
}

func TestScenariosOnRealNode(t *testing.T) { runScenarios(t, startRealNode(t)) }

// runScenarios checks the behavior that a Fake must share with a real node. Each scenario uses its own name as the lock name.
func runScenarios(t *testing.T, b backend) {
	for name, scenario := range map[string]func(t *testing.T, b backend, locks *Locks, name string){
		"GetDescribesHolder":            getDescribesHolder,
		"ListReturnsAllPages":           listReturnsAllPages,
		"QueuedWriterBlocksNewReaders":  queuedWriterBlocksNewReaders,
		"PermitGetsLowestFreeSlot":      permitGetsLowestFreeSlot,
		"MinHoldReservesReleasedLock":   minHoldReservesReleasedLock,
		"WaiterIsGrantedAfterMinHold":   waiterIsGrantedAfterMinHold,
		"ForceReleaseStartsLockDelay":   forceReleaseStartsLockDelay,
		"InvalidRequestsAreRejected":    invalidRequestsAreRejected,
		"WatchDeliversEventsInOrder":    watchDeliversEventsInOrder,
		"WatchLeaderDeliversEachChange": watchLeaderDeliversEachChange,
		"LastReleaseFreesReentrantLock": lastReleaseFreesReentrantLock,
		"HookReportsEachOutcomeOnce":    hookReportsEachOutcomeOnce,
	} {
		name, scenario := name, scenario
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			scenario(t, b, b.connect(t, Config{Owner: "alice"}), name)
		})
	}
}

func getDescribesHolder(t *testing.T, _ backend, locks *Locks, name string) {
	wantEqual(t, get(t, locks, name), LockInfo{Name: name})
	lock := acquire(t, locks, name, Value("ü:80"), Metadata("job 7"))
	info := get(t, locks, name)
	holder := info.Holders[0]
	wantEqual(t, holder.Grant, Grant{Owner: "alice", Token: lock.Token(), Mode: "exclusive"})
	if holder.Value != "ü:80" || holder.Metadata != "job 7" || holder.Remaining <= 0 || info.HolderCount != 1 || info.IsFree() {
		t.Fatalf("got %+v", info)
	}
	wantMessage(t, errorOf(locks.TryAcquire(testContext(t), name)), "is held by alice")
	must(t, lock.Release())
	wantEqual(t, get(t, locks, name).IsFree(), true)
}

func listReturnsAllPages(t *testing.T, _ backend, locks *Locks, name string) {
	var got, want []string
	var options []Option
	for i := 0; i < 120; i++ {
		want = append(want, fmt.Sprintf("%s/%03d", name, i))
		options = append(options, And(want[i]))
	}
	acquire(t, locks, name+"-a", options[60:]...)
	acquire(t, locks, name+"-b", options[:60]...)
	must(t, acquire(t, locks, name+"/released").Release())
	infos, err := locks.List(testContext(t), name+"/")
	must(t, err)
	for _, info := range infos {
		got = append(got, info.Name)
	}
	wantEqual(t, got, want)
}

func queuedWriterBlocksNewReaders(t *testing.T, _ backend, locks *Locks, name string) {
	ctx := testContext(t)
	first, second := acquire(t, locks, name, Shared()), acquire(t, locks, name, Shared())
	leader, err := locks.Leader(ctx, name)
	must(t, err)
	wantEqual(t, leader, nil)
	writer := make(chan error, 1)
	go func() { writer <- errorOf(locks.Acquire(ctx, name)) }()
	waitForLock(t, locks, name, func(info LockInfo) bool { return info.Waiters == 1 })
	wantError(t, errorOf(locks.TryAcquire(ctx, name, Shared())), ErrHeld)
	must(t, first.Release())
	wantEqual(t, get(t, locks, name).Waiters, 1)
	must(t, second.Release())
	must(t, receive(t, "the writer's grant", writer))
}

func permitGetsLowestFreeSlot(t *testing.T, _ backend, locks *Locks, name string) {
	first, reserved := acquire(t, locks, name, Permits(1, 5)), acquire(t, locks, name, Permits(1, 5), MinHold(time.Hour))
	wantEqual(t, fmt.Sprint(first.Slot()), "0 true")
	must(t, first.Release())
	must(t, reserved.Release())
	wantEqual(t, *get(t, locks, name).Reservations[0].Slot, 1)
	wantEqual(t, fmt.Sprint(acquire(t, locks, name, Permits(1, 5)).Slot()), "0 true")
	wantEqual(t, *get(t, locks, name).Holders[0].Slot, 0)
	both := acquire(t, locks, name+"-other", And(name, Permits(1, 5)))
	wantEqual(t, fmt.Sprint(both.Slot()), "0 false")
	wantEqual(t, fmt.Sprint(both.SlotOf(name)), "2 true")
	wantEqual(t, fmt.Sprint(acquire(t, locks, name, Permits(2, 5)).Slot()), "0 false")
	wantError(t, errorOf(locks.TryAcquire(testContext(t), name, Permits(1, 5))), ErrHeld)
	wantMessage(t, errorOf(locks.TryAcquire(testContext(t), name, Permits(1, 6))), "LIMIT_CONFLICT")
}

func minHoldReservesReleasedLock(t *testing.T, b backend, locks *Locks, name string) {
	lock := acquire(t, locks, name, MinHold(time.Hour))
	wantEqual(t, get(t, locks, name).Holders[0].MinHold, time.Hour)
	must(t, lock.Release())
	infos, err := locks.List(testContext(t), name)
	must(t, err)
	if info := infos[0]; info.IsHeld() || info.IsFree() || info.Reservations[0].Token != lock.Token() || info.Reservations[0].Remaining <= 0 {
		t.Fatalf("got %+v", info)
	}
	wantMessage(t, errorOf(locks.TryAcquire(testContext(t), name)), "it is reserved for another")
	b.forceRelease(t, name)
	acquire(t, locks, name, MaxWait(0), MinHold(time.Hour))
	b.forceRelease(t, name)
	wantEqual(t, get(t, locks, name).IsFree(), true)
}

func waiterIsGrantedAfterMinHold(t *testing.T, _ backend, locks *Locks, name string) {
	const minimum = 300 * time.Millisecond
	startedAt := time.Now()
	must(t, acquire(t, locks, name, MinHold(minimum)).Release())
	acquire(t, locks, name)
	if elapsed := time.Since(startedAt); elapsed < minimum {
		t.Fatalf("granted after %s", elapsed)
	}
}

func forceReleaseStartsLockDelay(t *testing.T, b backend, locks *Locks, name string) {
	lock := acquire(t, locks, name, LockDelay(time.Minute))
	b.forceRelease(t, name)
	wantEqual(t, waitForLoss(t, lock).Reason, "forced")
	wantEqual(t, get(t, locks, name).IsFree(), false)
	wantMessage(t, errorOf(locks.TryAcquire(testContext(t), name)), "lock delay")
}

func invalidRequestsAreRejected(t *testing.T, _ backend, locks *Locks, name string) {
	wantMessage(t, errorOf(locks.Acquire(testContext(t), name, MinHold(60))), "MinHold 60ns is less than 1ms")
	long := strings.Repeat("x", 4097)
	for _, option := range []Option{MinHold(25 * time.Hour), Value(long), Metadata(long), Permits(3, 2), And(name)} {
		wantMessage(t, errorOf(locks.Acquire(testContext(t), name, option)), "INVALID_FIELD")
	}
	wantMessage(t, errorOf(locks.Acquire(testContext(t), name, Value("\xff"))), "not valid UTF-8")
	wantError(t, errorOf(locks.Watch(testContext(t), "")), errEmptyName)
}

func watchDeliversEventsInOrder(t *testing.T, b backend, locks *Locks, name string) {
	one, err := locks.Watch(testContext(t), name)
	must(t, err)
	all, err := locks.WatchPrefix(testContext(t), name)
	must(t, err)
	must(t, errorOf(locks.WatchPrefix(testContext(t), "")))
	acquire(t, locks, "other-"+name)
	child := acquire(t, locks, name+"/child")
	must(t, child.Release())
	lock := acquire(t, locks, name, Value("a"))
	b.forceRelease(t, name)
	wantEvent(t, all, EventGranted, child)
	wantEvent(t, all, EventReleased, child)
	for _, w := range []*Watcher[Event]{one, all} {
		wantEqual(t, wantEvent(t, w, EventGranted, lock).Owner, "alice")
		wantEqual(t, wantEvent(t, w, EventForceReleased, lock).Reason, "forced")
	}
}

func wantEvent(t *testing.T, w *Watcher[Event], eventType EventType, lock *Lock) Event {
	t.Helper()
	event := receive(t, "an event", w.C)
	if event.Type != eventType || event.Name != lock.locks[0].Name || event.Token != lock.Token() {
		t.Fatalf("got %+v (error: %v), want %s of %v", event, w.Err(), eventType, lock.Tokens())
	}
	return event
}

func watchLeaderDeliversEachChange(t *testing.T, _ backend, locks *Locks, name string) {
	ctx := testContext(t)
	leaders, err := locks.WatchLeader(ctx, name)
	must(t, err)
	wantEqual(t, receive(t, "no leader", leaders.C), nil)
	must(t, acquire(t, locks, name, Shared()).Release())
	first := acquire(t, locks, name, Value("first"))
	wantEqual(t, receive(t, "the first leader", leaders.C).Value, "first")
	campaign, resign := context.WithCancel(ctx)
	defer resign()
	go locks.Elect(campaign, name, func(ctx context.Context) error { <-ctx.Done(); return nil }, Value("second"))
	waitForLock(t, locks, name, func(info LockInfo) bool { return info.Waiters == 1 })
	must(t, first.Release())
	wantEqual(t, receive(t, "the second leader", leaders.C).Value, "second")
	leader, err := locks.Leader(ctx, name)
	must(t, err)
	wantEqual(t, leader.Value, "second")
	resign()
	wantEqual(t, receive(t, "no leader", leaders.C), nil)
	must(t, leaders.Err())
}

func lastReleaseFreesReentrantLock(t *testing.T, b backend, locks *Locks, name string) {
	ctx, task := testContext(t), NewReentrant()
	outer, inner := acquire(t, locks, name, task), acquire(t, locks, name, task)
	wantEqual(t, inner.Token(), outer.Token())
	wantError(t, errorOf(locks.TryAcquire(outer.Context(), name, NewReentrant())), ErrHeld)
	wantError(t, errorOf(b.connect(t, Config{}).TryAcquire(ctx, name, task)), ErrHeld)
	must(t, outer.Release())
	must(t, outer.Release())
	wantError(t, outer.Err(), ErrReleased)
	wantError(t, context.Cause(outer.Context()), ErrReleased)
	must(t, inner.Context().Err())
	wantEqual(t, get(t, locks, name).IsHeld(), true)
	must(t, inner.Release())
	wantEqual(t, get(t, locks, name).IsFree(), true)
}

func hookReportsEachOutcomeOnce(t *testing.T, b backend, _ *Locks, name string) {
	const wait = 30 * time.Millisecond
	reports, task := make(chan LockReport, 16), NewReentrant()
	locks := b.connect(t, Config{OnLock: func(report LockReport) { reports <- report }})
	next := func(outcome Outcome) LockReport {
		t.Helper()
		report := receive(t, "a report", reports)
		wantEqual(t, report.Outcome, outcome)
		wantEqual(t, report.Names, []string{name})
		return report
	}
	ctx, cancel := context.WithCancel(testContext(t))
	lock := acquire(t, locks, name, task)
	next(OutcomeAcquired)
	must(t, acquire(t, locks, name, task).Release())
	locks.Acquire(ctx, name, MaxWait(wait))
	wantEqual(t, next(OutcomeBusy).WaitTime >= wait, true)
	locks.Acquire(ctx, name, TTL(0))
	next(OutcomeFailed)
	cancel()
	locks.Acquire(ctx, name)
	next(OutcomeCancelled)
	lock.ReleaseInBackground()
	wantEqual(t, next(OutcomeReleased).HoldTime >= wait, true)

	lock = acquire(t, locks, name)
	next(OutcomeAcquired)
	b.forceRelease(t, name)
	wantError(t, lock.Release(), ErrLost)
	wantEqual(t, next(OutcomeLost).LossReason, "forced")
	must(t, locks.Close())
	wantEqual(t, len(reports), 0)
}
