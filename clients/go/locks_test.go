package leasehold

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"leasehold/internal/hold"
)

func TestContextEndsWithItsParentOrTheRelease(t *testing.T) {
	locks, shutdown := newTestFake(t).Client(Config{}), errors.New("shutdown")
	ctx, cancel := context.WithCancelCause(testContext(t))
	lock, err := locks.Acquire(ctx, "orders", AtLeast(time.Hour))
	must(t, err)
	cancel(shutdown)
	wantEqual(t, context.Cause(lock.Context()), shutdown)
	must(t, lock.Err())
	must(t, lock.Release())

	lock = acquire(t, locks, "orders", MaxWait(0))
	must(t, lock.Release())
	wantEqual(t, []error{context.Cause(lock.Context()), lock.Err()}, []error{ErrReleased, ErrReleased})
}

func TestContextEndsAStopMarginBeforeTheLease(t *testing.T) {
	var offset atomic.Int64
	clock := hold.SystemClock()
	locks := newWithClock(Config{}, func() time.Duration { return clock() + time.Duration(offset.Load()) })
	locks.transport.UseInMemory(newTestFake(t).cluster)
	defer locks.Close()
	lock := acquire(t, locks, "orders", TTL(time.Hour))
	child, cancel := context.WithCancel(lock.Context())
	defer cancel()
	offset.Store(int64(time.Hour - 5*time.Second))
	// No timer has fired, as after a suspend.
	wantError(t, lock.Context().Err(), context.Canceled)
	wantMessage(t, context.Cause(child), "suspended")
	wantEqual(t, lock.Remaining(), 0)
}

func TestBlockedLoggerDoesNotDelayLoss(t *testing.T) {
	reader, writer := io.Pipe() // blocks every write, because nothing reads it
	defer reader.Close()
	var offset atomic.Int64
	clock := hold.SystemClock()
	config := Config{Logger: slog.New(slog.NewTextHandler(writer, nil))}
	locks := newWithClock(config, func() time.Duration { return clock() + time.Duration(offset.Load()) })
	locks.transport.UseInMemory(newTestFake(t).cluster)
	defer locks.Close()
	lock := acquire(t, locks, "orders", TTL(time.Hour))
	offset.Store(int64(time.Hour))
	loss := make(chan error, 1)
	go func() { loss <- lock.Err() }()
	wantError(t, receive(t, "the loss", loss), ErrLost)
}

func TestErrorsHaveDetails(t *testing.T) {
	fake := newTestFake(t)
	locks := fake.Client(Config{Owner: "alice"})
	lock := acquire(t, locks, "orders", Metadata("job 7"))
	var held *HeldError
	errors.As(errorOf(locks.TryAcquire(testContext(t), "orders")), &held)
	wantEqual(t, held, &HeldError{Name: "orders", Holders: []Holder{{"alice", "job 7", lock.Token()}}})
	wantMessage(t, errorOf(locks.Acquire(testContext(t), "a", MinHold(60))), "MinHold 60ns is less than 1ms")
	wantMessage(t, errorOf(locks.Acquire(testContext(t), "a", Value("\xff"))), "not valid UTF-8")
	wantError(t, errorOf(locks.Watch(testContext(t), "")), errEmptyName)

	failure := errors.New("disk full")
	err := locks.Do(testContext(t), "stock", func(context.Context) error {
		fake.Lose("stock")
		return failure
	})
	wantError(t, err, ErrLost)
	wantError(t, err, failure)
}

func TestWaitForLockOfOuterContextIsDeadlock(t *testing.T) {
	outcomes := make(chan Outcome, 8)
	locks := newTestFake(t).Client(Config{OnLock: func(report LockReport) { outcomes <- report.Outcome }})
	inner, err := locks.Acquire(acquire(t, locks, "orders").Context(), "stock")
	must(t, err)
	wantError(t, errorOf(locks.Acquire(inner.Context(), "orders")), ErrDeadlock)
	for _, want := range []Outcome{OutcomeAcquired, OutcomeAcquired, OutcomeBusy} {
		wantEqual(t, receive(t, "a report", outcomes), want)
	}
}

func TestWatcherReportsWhyItEnded(t *testing.T) {
	for _, want := range []error{nil, context.Canceled, ErrClosed} {
		locks := newTestFake(t).Client(Config{})
		ctx, cancel := context.WithCancel(testContext(t))
		w, err := locks.Watch(ctx, "orders")
		must(t, err)
		map[error]func(){nil: w.Close, context.Canceled: cancel, ErrClosed: func() { locks.Close() }}[want]()
		wantEqual(t, receive(t, "the end", w.C), Event{})
		wantError(t, w.Err(), want)
		wantError(t, errorOf(locks.Get(ctx, "orders")), want)
		cancel()
	}
}

func TestCanceledAcquireReportsTheOutage(t *testing.T) {
	ctx, cancel := context.WithCancel(testContext(t))
	var count atomic.Int32
	locks := New(Config{Nodes: []string{serve(t, func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/hold") && count.Add(1) == 2 {
			cancel()
		}
		w.WriteHeader(http.StatusBadGateway)
	})}, TTL: time.Second})
	defer locks.Close()
	err := errorOf(locks.Acquire(ctx, "orders"))
	wantError(t, err, context.Canceled)
	wantError(t, err, ErrUnavailable)
}
