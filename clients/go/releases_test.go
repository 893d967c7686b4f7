package leasehold

import (
	"context"
	"errors"
	"testing"
	"time"
)

func TestNextAcquireWaitsForBackgroundRelease(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	node := cluster.startNode()
	locks := connect(t, node)
	lock := acquire(t, locks, "orders", And("stock"))
	node.intercept(failReleases)
	lock.ReleaseInBackground()
	if cause := context.Cause(lock.Context()); cause != ErrReleased || lock.Err() != ErrReleased || lock.Release() != nil {
		t.Fatalf("after the release: %v, %v", cause, lock.Err())
	}
	acquire(t, locks, "unrelated")

	done := make(chan error)
	go func() {
		_, err := locks.Acquire(testContext(t), "stock")
		done <- err
	}()
	cluster.waitUntil("the release is retried", func() bool { return cluster.countRequests(releasePath) > 2 })
	cluster.mu.Lock()
	if len(cluster.holds) != 2 {
		t.Error("the acquire was sent before the release finished")
	}
	cluster.mu.Unlock()
	node.intercept(nil)
	if err := receive(t, "lock", done); err != nil {
		t.Fatal(err)
	}
}

func TestTryAcquireFailsWhileBackgroundReleaseIsUnconfirmed(t *testing.T) {
	t.Parallel()
	node := newFakeCluster(t).startNode()
	locks := connect(t, node)
	node.intercept(failReleases)
	defer node.intercept(nil)
	acquire(t, locks, "orders").ReleaseInBackground()
	if _, err := locks.TryAcquire(testContext(t), "orders"); !errors.Is(err, ErrUnavailable) {
		t.Fatalf("got %v", err)
	}
}

func TestBackgroundReleaseHonorsAtLeastUntilClose(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.startNode())
	lock := acquire(t, locks, "report", AtLeast(time.Hour))
	lock.ReleaseInBackground()
	if _, err := locks.TryAcquire(testContext(t), "report"); !errors.Is(err, ErrHeld) || lock.Err() != ErrReleased {
		t.Fatalf("got %v and %v", err, lock.Err())
	}
	acquire(t, locks, "orders").ReleaseInBackground()
	err := locks.Close()
	cluster.mu.Lock()
	defer cluster.mu.Unlock()
	if err != nil || cluster.holder("report") != nil || cluster.holder("orders") != nil {
		t.Fatalf("a lock is held after Close: %v", err)
	}
}

func TestTooManyPendingReleasesDelayEveryAcquire(t *testing.T) {
	var pending pendingReleases
	unrelated := &acquireSpec{locks: []lockRequest{{Name: "stock"}}}
	for count := 1; count <= pendingReleasesMax; count++ {
		pending.add(&hold{names: []string{"orders"}})
		if waits := len(pending.blockersOf(unrelated)) > 0; waits != (count == pendingReleasesMax) {
			t.Fatalf("with %d pending releases, an acquire waits: %v", count, waits)
		}
	}
}
