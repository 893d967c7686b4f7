package leasehold

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
)

// connectWithFakeClock returns a client and a clock that the test can advance to simulate a suspend.
func connectWithFakeClock(t *testing.T, nodes ...*fakeNode) (*Locks, *fakeClock) {
	t.Helper()
	locks, clock := connect(t, nodes...), &fakeClock{}
	locks.now = clock.now
	return locks, clock
}

// nodeForRequest returns the node that received the request with the given index.
func (c *fakeCluster) nodeForRequest(index int) *fakeNode {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.requests[index].node
}

// waitForLoss waits until the lock's context is canceled, checks that the lock is lost, and returns the cause.
func waitForLoss(t *testing.T, lock *Lock) *LostError {
	t.Helper()
	select {
	case <-lock.Context().Done():
	case <-time.After(testTimeout):
		t.Fatal("the lock's context was not canceled")
	}
	var lost *LostError
	if cause := context.Cause(lock.Context()); !errors.Is(cause, ErrLost) || !errors.As(cause, &lost) {
		t.Fatalf("the cause is %v", cause)
	}
	if lock.Err() != error(lost) || lock.Remaining() != 0 {
		t.Fatalf("Err() = %v, %s left", lock.Err(), lock.Remaining())
	}
	return lost
}

func TestLockSurvivesNodeFailure(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*fakeNode){
		"killed":               (*fakeNode).kill,
		"hangs":                func(n *fakeNode) { n.intercept(hang) },
		"has no leader":        func(n *fakeNode) { n.intercept(respondWith(503, `{"reason": "NO_LEADER", "message": "no majority"}`)) },
		"returns a login page": func(n *fakeNode) { n.intercept(respondWith(200, "<html>Please log in</html>")) },
	} {
		fail := fail
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := newFakeCluster(t)
			lock := acquire(t, connect(t, cluster.startNode(), cluster.startNode(), cluster.startNode()), "orders", TTL(6*time.Second))
			first := cluster.nodeForRequest(0)
			fail(first)
			cluster.waitUntil("another node renews the lock", func() bool {
				last := cluster.requests[len(cluster.requests)-1]
				return last.node != first && last.body["token"] != nil
			})
			if err := lock.Release(); errors.Is(err, ErrLost) {
				t.Fatal(err)
			}
		})
	}
}

func TestLossIsReportedBeforeLeaseExpires(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	node := cluster.startNode()
	locks, clock := connectWithFakeClock(t, node)
	lock := acquire(t, locks, "orders")
	node.intercept(respondWith(503, `{"reason": "NO_LEADER", "message": "no majority"}`))
	cluster.waitUntil("a renewal fails", func() bool { return len(cluster.requests) > 2 })

	remaining := lock.Remaining()
	clock.advance(remaining)
	cluster.clock.advance(remaining + stopMarginMax/2) // still within the stop margin
	if lost := waitForLoss(t, lock); lost.Reason != "expired" || !strings.Contains(lost.Error(), "no majority") {
		t.Fatalf("got %v", lost)
	}
	cluster.mu.Lock()
	defer cluster.mu.Unlock()
	if cluster.holder("orders") == nil {
		t.Fatal("the lease expired before the loss was reported")
	}
	node.interceptor = nil

	// A lost lock must not be renewed, even if it is never released.
	requests := func() int {
		lock.hold.mu.Lock()
		defer lock.hold.mu.Unlock()
		return lock.hold.machine.requestCount
	}
	before := requests()
	clock.advance(stopMarginMax / 2)
	lock.hold.wake()
	if after := requests(); after != before {
		t.Fatalf("%d requests after the loss", after-before)
	}
}

func TestForceReleaseCancelsContextWithNote(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.startNode())
	ctx := testContext(t)
	lock, err := locks.Acquire(ctx, "orders")
	if err != nil {
		t.Fatal(err)
	}
	cluster.forceRelease("orders", "bob rolls back")
	if lost := waitForLoss(t, lock); lost.Reason != "forced" || lost.Note != "bob rolls back" {
		t.Fatalf("got %+v", lost)
	}
	if ctx.Err() != nil {
		t.Fatal("the parent context was canceled")
	}
	if err := lock.Release(); !errors.Is(err, ErrLost) {
		t.Fatalf("Release() = %v", err)
	}
	// Reacquiring yields a new grant, which the earlier loss does not affect.
	reacquired := acquire(t, locks, "orders")
	if reacquired.Token() <= lock.Token() || reacquired.Context().Err() != nil {
		t.Fatalf("token %d after %d: %v", reacquired.Token(), lock.Token(), reacquired.Err())
	}
	if err := reacquired.Release(); err != nil {
		t.Fatal(err)
	}
}

func TestContextErrReportsLossImmediatelyAfterSuspend(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	locks, clock := connectWithFakeClock(t, cluster.startNode())
	lock := acquire(t, locks, "orders")
	child, cancel := context.WithCancel(lock.Context())
	defer cancel()
	clock.advance(time.Hour)
	if lock.Context().Err() == nil || child.Err() == nil {
		t.Fatal("the context was not canceled")
	}
	if lost := waitForLoss(t, lock); lost.Reason != "expired" || !strings.Contains(lost.Error(), "suspended") {
		t.Fatalf("got %v", lost)
	}
}

func TestWaiterRequeuesAfterSessionExpiry(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.startNode())
	first := acquire(t, locks, "orders")
	done := make(chan error)
	go func() {
		lock, err := locks.Acquire(testContext(t), "orders")
		if err == nil {
			err = lock.Release()
		}
		done <- err
	}()
	cluster.waitUntil("the request is queued", func() bool { return cluster.waiterCount() == 1 })
	cluster.mu.Lock()
	cluster.endHold(cluster.holds[1].id, "expired", "")
	cluster.mu.Unlock()
	cluster.waitUntil("the request is queued again", func() bool { return cluster.waiterCount() == 1 })
	first.Release()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

func TestAcquireDoesNotReturnExpiredGrant(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	node := cluster.startNode()
	locks, clock := connectWithFakeClock(t, node)
	node.intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path == holdPath && clock.offset.Load() == 0 {
			clock.advance(time.Hour) // suspend between the request and its response
		}
		return false
	})
	lock := acquire(t, locks, "orders")
	if lock.Remaining() < 20*time.Second {
		t.Fatalf("%s left", lock.Remaining())
	}
	lock.Release()
}

func TestDoAndReleaseReturnErrLostAfterLoss(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.startNode())
	failure := errors.New("disk full")
	for _, result := range []error{nil, failure, context.Canceled} {
		err := locks.Do(testContext(t), "orders", func(ctx context.Context) error {
			cluster.forceRelease("orders", "")
			<-ctx.Done()
			return result
		})
		if !errors.Is(err, ErrLost) || result == failure && !errors.Is(err, failure) {
			t.Fatalf("after %v: %v", result, err)
		}
	}
	// Here the loss is first reported by the response to the release.
	lock := acquire(t, locks, "orders", TTL(24*time.Hour))
	cluster.forceRelease("orders", "")
	if err := lock.Release(); !errors.Is(err, ErrLost) {
		t.Fatalf("got %v", err)
	}
}

func TestUnconfirmedReleaseIsRetriedInBackground(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	node := cluster.startNode()
	lock := acquire(t, connect(t, node), "orders")
	node.intercept(failReleases)
	if err := lock.Release(); !errors.Is(err, ErrUnavailable) {
		t.Fatalf("got %v", err)
	}
	if lock.Context().Err() == nil {
		t.Fatal("the context was not canceled")
	}
	node.intercept(nil)
	cluster.waitUntil("the lock is free", func() bool { return cluster.holder("orders") == nil })
}

func TestAcquireReturnsErrUnavailableWhenNodeIsDown(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	dead := cluster.startNode()
	dead.kill()
	// connect returns a client, and calls afterFailure once its first request has failed.
	connect := func(afterFailure func(*fakeClock)) *Locks {
		failures, clock := newFailureLog("refused"), &fakeClock{}
		locks := cluster.connect(Config{Nodes: []string{dead.address}, Logger: slog.New(failures)})
		locks.now = clock.now
		go func() {
			<-failures.seen
			afterFailure(clock)
		}()
		return locks
	}

	ctx, cancel := context.WithCancel(testContext(t))
	_, err := connect(func(*fakeClock) { cancel() }).Acquire(ctx, "orders")
	if !errors.Is(err, context.Canceled) || !errors.Is(err, ErrUnavailable) {
		t.Fatalf("after a cancellation: %v", err)
	}
	_, err = connect(func(clock *fakeClock) { clock.advance(unreachableTimeout) }).Acquire(testContext(t), "orders")
	if !errors.Is(err, ErrUnavailable) || !strings.Contains(err.Error(), dead.address+": connection refused: is the node running?") {
		t.Fatalf("got %v", err)
	}
}

// failureLog is a slog.Handler that signals seen when a request fails with an error that contains substring.
type failureLog struct {
	substring string
	seen      chan struct{}
}

func newFailureLog(substring string) failureLog { return failureLog{substring, make(chan struct{}, 1)} }

func (f failureLog) Enabled(context.Context, slog.Level) bool { return true }
func (f failureLog) WithAttrs([]slog.Attr) slog.Handler       { return f }
func (f failureLog) WithGroup(string) slog.Handler            { return f }

func (f failureLog) Handle(_ context.Context, record slog.Record) error {
	record.Attrs(func(attribute slog.Attr) bool {
		if record.Message == "request failed" && attribute.Key == "error" && strings.Contains(attribute.Value.String(), f.substring) {
			select {
			case f.seen <- struct{}{}:
			default:
			}
		}
		return true
	})
	return nil
}

func TestTryAcquireReturnsErrUnavailableWhenNodeHangs(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	unresponsive := cluster.startNode()
	unresponsive.intercept(hang)
	if _, err := connect(t, unresponsive).TryAcquire(testContext(t), "orders"); !errors.Is(err, ErrUnavailable) {
		t.Fatalf("got %v", err)
	}
}

func TestPlainLongPollsAreBounded(t *testing.T) {
	t.Parallel()
	const waiters = 200
	cluster := newFakeCluster(t)
	node := cluster.startNode()
	node.interceptUpgrade(respondWith(404, ""))
	locks := connect(t, node)
	first := acquire(t, locks, "orders")
	var wg sync.WaitGroup
	results := make(chan error, waiters)
	var criticalSection sync.Mutex
	for i := 0; i < waiters; i++ {
		wg.Add(1)
		go func() {
			defer wg.Done()
			results <- locks.Do(testContext(t), "orders", func(context.Context) error {
				if !criticalSection.TryLock() {
					return fmt.Errorf("two holders at the same time")
				}
				defer criticalSection.Unlock()
				return nil
			})
		}()
	}
	cluster.waitUntil("all requests are queued", func() bool { return cluster.waiterCount() == waiters })
	longPolling := map[any]bool{}
	cluster.mu.Lock()
	for _, request := range cluster.requests {
		if wait, _ := request.body["wait_ms"].(float64); wait > 0 && request.body["token"] == nil {
			longPolling[request.body["id"]] = true
		}
	}
	cluster.mu.Unlock()
	if len(longPolling) > longPollsMax {
		t.Errorf("%d waiters long-poll", len(longPolling))
	}
	first.Release()
	wg.Wait()
	for i := 0; i < waiters; i++ {
		if err := <-results; err != nil {
			t.Fatal(err)
		}
	}
}
