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

// suspendable returns a client whose clock can skip time.
func suspendable(t *testing.T, nodes ...*fakeNode) (*Locks, *fakeClock) {
	t.Helper()
	locks, clock := connect(t, nodes...), &fakeClock{}
	locks.now = clock.now
	return locks, clock
}

// nodeOf returns the node that was asked by this request.
func (c *fakeCluster) nodeOf(request int) *fakeNode {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.asked[request].node
}

// waitLost waits for the end of a lock, and returns its cause.
func waitLost(t *testing.T, lock *Lock) *LostError {
	t.Helper()
	select {
	case <-lock.Context().Done():
	case <-time.After(testMax):
		t.Fatal("the context of the lock does not end")
	}
	var lost *LostError
	if cause := context.Cause(lock.Context()); !errors.Is(cause, ErrLost) || !errors.As(cause, &lost) {
		t.Fatalf("the cause is %v", cause)
	}
	if lock.Err() != error(lost) || lock.Remaining() != 0 {
		t.Fatalf("the lock says %v, %s left", lock.Err(), lock.Remaining())
	}
	return lost
}

func TestALockIsKeptWhileItsNodeFails(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*fakeNode){
		"killed":              (*fakeNode).kill,
		"hangs":               func(n *fakeNode) { n.set(hangs) },
		"without a leader":    func(n *fakeNode) { n.set(says(503, `{"reason": "NO_LEADER", "message": "no majority"}`)) },
		"behind a login page": func(n *fakeNode) { n.set(says(200, "<html>Please log in</html>")) },
	} {
		fail := fail
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := newFakeCluster(t)
			lock := acquire(t, connect(t, cluster.start(), cluster.start(), cluster.start()), "orders", TTL(6*time.Second))
			first := cluster.nodeOf(0)
			fail(first)
			cluster.until("another node renews the lock", func() bool {
				last := cluster.asked[len(cluster.asked)-1]
				return last.node != first && last.body["token"] != nil
			})
			if err := lock.Release(); errors.Is(err, ErrLost) {
				t.Fatal(err)
			}
		})
	}
}

func TestALockIsLostBeforeOthersCanHaveIt(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	node := cluster.start()
	locks, clock := suspendable(t, node)
	lock := acquire(t, locks, "orders")
	node.set(says(503, `{"reason": "NO_LEADER", "message": "no majority"}`))
	cluster.until("a renewal fails", func() bool { return len(cluster.asked) > 2 })

	remaining := lock.Remaining()
	clock.skip(remaining)
	cluster.clock.skip(remaining + stopMax/2) // for the work to stop
	if lost := waitLost(t, lock); lost.Reason != "expired" || !strings.Contains(lost.Error(), "no majority") {
		t.Fatalf("got %v", lost)
	}
	cluster.mu.Lock()
	defer cluster.mu.Unlock()
	if cluster.holder("orders") == nil {
		t.Fatal("somebody else could have acquired the lock")
	}
	node.mood = nil

	// A lost lock is not renewed, even if nobody releases it.
	requests := func() int {
		lock.hold.mu.Lock()
		defer lock.hold.mu.Unlock()
		return lock.hold.machine.requests
	}
	before := requests()
	clock.skip(stopMax / 2)
	lock.hold.wake()
	if after := requests(); after != before {
		t.Fatalf("%d requests after the loss", after-before)
	}
}

func TestAForcedReleaseEndsTheContextWithItsNote(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.start())
	ctx := testContext(t)
	lock, err := locks.Acquire(ctx, "orders")
	if err != nil {
		t.Fatal(err)
	}
	cluster.force("orders", "bob rolls back")
	if lost := waitLost(t, lock); lost.Reason != "forced" || lost.Note != "bob rolls back" {
		t.Fatalf("got %+v", lost)
	}
	if ctx.Err() != nil {
		t.Fatal("the context of the caller has ended")
	}
	if err := lock.Release(); !errors.Is(err, ErrLost) {
		t.Fatalf("the release returns %v", err)
	}
	// The next lock is another one, and as good as the first.
	again := acquire(t, locks, "orders")
	if again.Token() <= lock.Token() || again.Context().Err() != nil {
		t.Fatalf("token %d after %d: %v", again.Token(), lock.Token(), again.Err())
	}
	if err := again.Release(); err != nil {
		t.Fatal(err)
	}
}

func TestAfterASuspendTheContextHasEndedAtTheFirstLook(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	locks, clock := suspendable(t, cluster.start())
	lock := acquire(t, locks, "orders")
	child, cancel := context.WithCancel(lock.Context())
	defer cancel()
	clock.skip(time.Hour)
	if lock.Context().Err() == nil || child.Err() == nil {
		t.Fatal("the context goes on")
	}
	if lost := waitLost(t, lock); lost.Reason != "expired" || !strings.Contains(lost.Error(), "suspended") {
		t.Fatalf("got %v", lost)
	}
}

func TestAWaiterWhoseSessionHasExpiredQueuesAgain(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.start())
	first := acquire(t, locks, "orders")
	done := make(chan error)
	go func() {
		lock, err := locks.Acquire(testContext(t), "orders")
		if err == nil {
			err = lock.Release()
		}
		done <- err
	}()
	cluster.until("it waits", func() bool { return cluster.waiters() == 1 })
	cluster.mu.Lock()
	cluster.end(cluster.holds[1].id, "expired", "")
	cluster.mu.Unlock()
	cluster.until("it waits again", func() bool { return cluster.waiters() == 1 })
	first.Release()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

func TestAGrantThatHasExpiredIsNotHandedOver(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	node := cluster.start()
	locks, clock := suspendable(t, node)
	node.set(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path == holdPath && clock.skipped.Load() == 0 {
			clock.skip(time.Hour) // between the request and its answer
		}
		return false
	})
	lock := acquire(t, locks, "orders")
	if lock.Remaining() < 20*time.Second {
		t.Fatalf("%s left", lock.Remaining())
	}
	lock.Release()
}

func TestSuccessIsNotReportedWithoutTheLock(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.start())
	failure := errors.New("disk full")
	for _, result := range []error{nil, failure, context.Canceled} {
		err := locks.Do(testContext(t), "orders", func(ctx context.Context) error {
			cluster.force("orders", "")
			<-ctx.Done()
			return result
		})
		if !errors.Is(err, ErrLost) || result == failure && !errors.Is(err, failure) {
			t.Fatalf("after %v: %v", result, err)
		}
	}
	// A loss that only the release finds out.
	lock := acquire(t, locks, "orders", TTL(24*time.Hour))
	cluster.force("orders", "")
	if err := lock.Release(); !errors.Is(err, ErrLost) {
		t.Fatalf("got %v", err)
	}
}

func TestAReleaseGoesOnInTheBackground(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	node := cluster.start()
	lock := acquire(t, connect(t, node), "orders")
	node.set(keepsLocks)
	if err := lock.Release(); !errors.Is(err, ErrUnavailable) {
		t.Fatalf("got %v", err)
	}
	if lock.Context().Err() == nil {
		t.Fatal("the context goes on")
	}
	node.set(nil)
	cluster.until("the lock is free", func() bool { return cluster.holder("orders") == nil })
}

func TestNoNodeAnswers(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	dead := cluster.start()
	dead.kill()
	// connect returns a client, and calls then after its first failure.
	connect := func(then func(*fakeClock)) *Locks {
		failed, clock := newFailures("refused"), &fakeClock{}
		locks := cluster.connect(Config{Nodes: []string{dead.address}, Logger: slog.New(failed)})
		locks.now = clock.now
		go func() {
			<-failed.seen
			then(clock)
		}()
		return locks
	}

	ctx, cancel := context.WithCancel(testContext(t))
	_, err := connect(func(*fakeClock) { cancel() }).Acquire(ctx, "orders")
	if !errors.Is(err, context.Canceled) || !errors.Is(err, ErrUnavailable) {
		t.Fatalf("after a cancellation: %v", err)
	}
	_, err = connect(func(clock *fakeClock) { clock.skip(unreachableAfter) }).Acquire(testContext(t), "orders")
	if !errors.Is(err, ErrUnavailable) || !strings.Contains(err.Error(), dead.address+": connection refused: is the node running?") {
		t.Fatalf("got %v", err)
	}
}

// failures is a log that reports requests without an answer, if their error has this text.
type failures struct {
	text string
	seen chan struct{}
}

func newFailures(text string) failures { return failures{text, make(chan struct{}, 1)} }

func (f failures) Enabled(context.Context, slog.Level) bool { return true }
func (f failures) WithAttrs([]slog.Attr) slog.Handler       { return f }
func (f failures) WithGroup(string) slog.Handler            { return f }

func (f failures) Handle(_ context.Context, record slog.Record) error {
	record.Attrs(func(attribute slog.Attr) bool {
		if record.Message == "request failed" && attribute.Key == "error" && strings.Contains(attribute.Value.String(), f.text) {
			select {
			case f.seen <- struct{}{}:
			default:
			}
		}
		return true
	})
	return nil
}

func TestATryGivesUpSoonIfNoNodeAnswers(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	silent := cluster.start()
	silent.set(hangs)
	if _, err := connect(t, silent).TryAcquire(testContext(t), "orders"); !errors.Is(err, ErrUnavailable) {
		t.Fatalf("got %v", err)
	}
}

func TestPlainLongPollsAreBounded(t *testing.T) {
	t.Parallel()
	const waiters = 200
	cluster := newFakeCluster(t)
	node := cluster.start()
	node.setUpgrade(says(404, ""))
	locks := connect(t, node)
	first := acquire(t, locks, "orders")
	var all sync.WaitGroup
	failed := make(chan error, waiters)
	var inside sync.Mutex
	for i := 0; i < waiters; i++ {
		all.Add(1)
		go func() {
			defer all.Done()
			failed <- locks.Do(testContext(t), "orders", func(context.Context) error {
				if !inside.TryLock() {
					return fmt.Errorf("two hold the lock")
				}
				defer inside.Unlock()
				return nil
			})
		}()
	}
	cluster.until("all wait", func() bool { return cluster.waiters() == waiters })
	longPolling := map[any]bool{}
	cluster.mu.Lock()
	for _, request := range cluster.asked {
		if wait, _ := request.body["wait_ms"].(float64); wait > 0 && request.body["token"] == nil {
			longPolling[request.body["id"]] = true
		}
	}
	cluster.mu.Unlock()
	if len(longPolling) > longPollsMax {
		t.Errorf("%d waiters long-poll", len(longPolling))
	}
	first.Release()
	all.Wait()
	for i := 0; i < waiters; i++ {
		if err := <-failed; err != nil {
			t.Fatal(err)
		}
	}
}
