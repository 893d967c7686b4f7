package leasehold

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"
)

// startCampaign runs Elect in the background until the test ends. Each time the client is elected, the callback sends its context on
// leaders and then returns the next value sent on stop.
func startCampaign(t *testing.T, locks *Locks) (leaders <-chan context.Context, stop chan<- error, result <-chan error) {
	leading, stopping, done := make(chan context.Context), make(chan error), make(chan error, 1)
	ctx, cancel := context.WithCancel(context.Background())
	t.Cleanup(func() {
		cancel()
		close(stopping)
	})
	go func() {
		done <- locks.Elect(ctx, "scheduler", func(ctx context.Context) error {
			leading <- ctx
			return <-stopping
		})
	}()
	return leading, stopping, done
}

func receive[T any](t *testing.T, description string, from <-chan T) T {
	t.Helper()
	select {
	case got := <-from:
		return got
	case <-time.After(testTimeout):
		t.Fatalf("timed out waiting for %s", description)
		panic("unreachable")
	}
}

func TestElectReturnsCallbackErrorAndResigns(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	leaders, stop, result := startCampaign(t, connect(t, cluster.startNode()))
	ctx := receive(t, "leader", leaders)
	if FromContext(ctx).Token() != 1001 {
		t.Fatal("the leader has no token")
	}
	// ErrUnavailable from the callback concerns a different lock, so Elect must return it instead of retrying.
	leadErr := fmt.Errorf("another lock: %w", ErrUnavailable)
	stop <- leadErr
	if err := receive(t, "result", result); err != leadErr {
		t.Fatalf("got %v", err)
	}
	cluster.mu.Lock()
	defer cluster.mu.Unlock()
	if cluster.holder("scheduler") != nil {
		t.Error("the leader did not resign")
	}
}

func TestElectCampaignsAgainAfterLoss(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	leaders, stop, _ := startCampaign(t, connect(t, cluster.startNode()))
	for token := int64(1001); token < 1003; token++ {
		ctx := receive(t, "leader", leaders)
		if got := FromContext(ctx).Token(); got != token {
			t.Fatalf("token %d", got)
		}
		cluster.forceRelease("scheduler", "")
		<-ctx.Done()
		stop <- nil
	}
	receive(t, "leader", leaders)
	stop <- nil
}

func TestPartitionedLeaderStopsBeforeSuccessorStarts(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	// Each candidate connects to a different node.
	nodes := [2]*fakeNode{cluster.startNode(), cluster.startNode()}
	first, clock := connectWithFakeClock(t, nodes[0])
	leaders, stop, _ := startCampaign(t, first)
	old := receive(t, "leader", leaders)
	others, stopOther, _ := startCampaign(t, connect(t, nodes[1]))
	cluster.waitUntil("the second candidate is queued", func() bool { return cluster.waiterCount() == 1 })

	nodes[0].intercept(hang)
	remaining := FromContext(old).Remaining()
	clock.advance(remaining)
	cluster.clock.advance(remaining + stopMarginMax/2)
	receive(t, "end of the leader's context", old.Done())
	cluster.mu.Lock()
	if cluster.waiterCount() != 1 {
		t.Error("the second candidate was elected within the stop margin")
	}
	cluster.mu.Unlock()

	stop <- nil // the old leader stops in time, but its release does not reach the cluster
	cluster.clock.advance(stopMarginMax / 2)
	receive(t, "next leader", others)
	stopOther <- nil
	nodes[0].intercept(nil)
	receive(t, "reelection of the first candidate", leaders)
	stop <- nil
}

func TestElectKeepsCampaigningThroughOutage(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	node := cluster.startNode()
	node.intercept(respondWith(503, `{"reason": "NO_LEADER", "message": "no majority"}`))
	locks, clock := connectWithFakeClock(t, node)
	leaders, stop, _ := startCampaign(t, locks)
	cluster.waitUntil("the client has retried", func() bool { return len(cluster.requests) > 1 })
	clock.advance(unreachableTimeout)
	cluster.waitUntil("the first campaign is abandoned", func() bool { return cluster.countRequests(releasePath) > 0 })
	node.intercept(nil)
	receive(t, "leader", leaders)
	stop <- nil
}

func TestElectReturnsWhenContextIsCanceled(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	node := cluster.startNode()
	leader := acquire(t, connect(t, node), "scheduler")
	defer leader.Release()
	ctx, cancel := context.WithCancel(testContext(t))
	go func() {
		cluster.waitUntil("the candidate is queued", func() bool { return cluster.waiterCount() == 1 })
		cancel()
	}()
	var led atomic.Bool
	err := connect(t, node).Elect(ctx, "scheduler", func(context.Context) error {
		led.Store(true)
		return nil
	})
	if !errors.Is(err, context.Canceled) || led.Load() {
		t.Fatalf("got %v, led: %v", err, led.Load())
	}
}

func TestElectResignsWhenCallbackPanics(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.startNode())
	func() {
		defer func() { _ = recover() }()
		locks.Elect(testContext(t), "scheduler", func(context.Context) error { panic("a bug") })
	}()
	cluster.mu.Lock()
	defer cluster.mu.Unlock()
	if len(cluster.holds) != 1 || cluster.holder("scheduler") != nil {
		t.Error("the leader did not resign")
	}
}
