package leasehold

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
)

// connect returns a client configured with the given nodes.
func connect(t *testing.T, nodes ...*fakeNode) *Locks {
	t.Helper()
	config := Config{Owner: "tester"}
	for _, node := range nodes {
		config.Nodes = append(config.Nodes, node.address)
	}
	return nodes[0].cluster.connect(config)
}

// connect returns a client that is closed when the test ends.
func (c *fakeCluster) connect(config Config) *Locks {
	locks := New(config)
	c.t.Cleanup(func() { locks.Close() })
	return locks
}

func TestMain(m *testing.M) {
	status := m.Run()
	if leaked := leakedGoroutines(); status == 0 && leaked != "" {
		fmt.Printf("closed clients leaked goroutines:\n%s", leaked)
		status = 1
	}
	os.Exit(status)
}

// leakedGoroutines waits for all goroutines in this package and net/http to exit. On timeout, it returns the remaining stacks.
func leakedGoroutines() string {
	return leakedGoroutinesIn("leasehold.", "net/http.")
}

func leakedGoroutinesIn(patterns ...string) string {
	var leaked string
	for deadline := time.Now().Add(testTimeout); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		stacks := make([]byte, 1<<20)
		stacks = stacks[:runtime.Stack(stacks, true)]
		leaked = ""
		for _, stack := range strings.Split(string(stacks), "\n\n") {
			inStack := func(name string) bool { return strings.Contains(stack, name) }
			if !inStack("leasehold.TestMain") && slices.ContainsFunc(patterns, inStack) {
				leaked += stack + "\n\n"
			}
		}
		if leaked == "" {
			break
		}
	}
	return leaked
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	t.Cleanup(cancel)
	return ctx
}

func acquire(t *testing.T, locks *Locks, name string, options ...Option) *Lock {
	t.Helper()
	lock, err := locks.Acquire(testContext(t), name, options...)
	if err != nil {
		t.Fatal(err)
	}
	return lock
}

func TestAcquireAndRelease(t *testing.T) {
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.startNode())
	for token := int64(1001); token < 1004; token++ {
		lock := acquire(t, locks, "orders")
		if lock.Token() != token || lock.Err() != nil || lock.Context().Err() != nil || lock.Remaining() < 20*time.Second {
			t.Fatalf("token %d, %v, %s left", lock.Token(), lock.Err(), lock.Remaining())
		}
		for range [2]int{} {
			if err := lock.Release(); err != nil {
				t.Fatal(err)
			}
		}
		if cause := context.Cause(lock.Context()); cause != ErrReleased || lock.Err() != ErrReleased {
			t.Fatalf("after the release: %v, %v", cause, lock.Err())
		}
	}
}

func TestTryAcquireReportsHolders(t *testing.T) {
	cluster := newFakeCluster(t)
	node := cluster.startNode()
	defer acquire(t, connect(t, node), "orders", Owner("alice")).Release()
	go connect(t, node).Acquire(testContext(t), "orders")
	cluster.waitUntil("a request is queued", func() bool { return cluster.waiterCount() == 1 })

	_, err := connect(t, node).TryAcquire(testContext(t), "orders")
	var held *HeldError
	if !errors.Is(err, ErrHeld) || !errors.As(err, &held) {
		t.Fatalf("got %v", err)
	}
	if held.Name != "orders" || held.Waiters != 1 || len(held.Holders) != 1 || held.Holders[0] != (Holder{Owner: "alice", Token: 1001}) {
		t.Fatalf("got %+v", held)
	}
	if err.Error() != "leasehold: orders is held by alice (1 queued)" {
		t.Fatal(err)
	}
}

func TestOptionsAreEncodedInRequest(t *testing.T) {
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.startNode())
	lock := acquire(t, locks, "stock", Shared(), And("printer", Permits(1, 5)), And("prices"),
		TTL(time.Minute), Owner("bob"), Metadata("run 7"), LockDelay(time.Second))
	defer lock.Release()
	if tokens := lock.Tokens(); len(tokens) != 3 || tokens["printer"] != lock.Token() {
		t.Fatalf("tokens: %v", tokens)
	}
	cluster.mu.Lock()
	defer cluster.mu.Unlock()
	body := cluster.requests[0].body
	delete(body, "id")
	got := toJSON(body)
	want := `{"lock_delay_ms":1000,"locks":[{"mode":"shared","name":"stock"},{"limit":5,"mode":"permits","name":"printer","permits":1},` +
		`"prices"],"metadata":"run 7","owner":"bob","send":1,"ttl_ms":60000,"wait_ms":0}`
	if got != want {
		t.Fatalf("got  %s\nwant %s", got, want)
	}
}

func TestMaxWaitDoesNotLimitLockContext(t *testing.T) {
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.startNode())
	lock := acquire(t, locks, "orders", MaxWait(50*time.Millisecond))
	defer lock.Release()
	if _, err := locks.Acquire(testContext(t), "orders", MaxWait(50*time.Millisecond)); !errors.Is(err, ErrHeld) {
		t.Fatalf("got %v", err)
	}
	if lock.Context().Err() != nil {
		t.Fatal(context.Cause(lock.Context()))
	}
}

func TestCanceledAcquireLeavesQueue(t *testing.T) {
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.startNode())
	first := acquire(t, locks, "orders")
	ctx, cancel := context.WithCancel(testContext(t))
	go func() {
		cluster.waitUntil("the request is queued", func() bool { return cluster.waiterCount() == 1 })
		cancel()
	}()
	if _, err := locks.Acquire(ctx, "orders"); !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v", err)
	}
	cluster.mu.Lock()
	if cluster.waiterCount() != 0 {
		t.Error("the request is still queued")
	}
	cluster.mu.Unlock()
	first.Release()
	cluster.mu.Lock()
	defer cluster.mu.Unlock()
	if cluster.holder("orders") != nil {
		t.Error("the lock is held")
	}
}

func TestReleaseSucceedsAfterContextIsCanceled(t *testing.T) {
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.startNode())
	ctx, cancel := context.WithCancelCause(testContext(t))
	lock, err := locks.Acquire(ctx, "orders")
	if err != nil {
		t.Fatal(err)
	}
	shutdown := errors.New("shutdown")
	cancel(shutdown)
	<-lock.Context().Done()
	if cause := context.Cause(lock.Context()); cause != shutdown || lock.Err() != nil {
		t.Fatalf("cause %v, lock %v", cause, lock.Err())
	}
	if err := lock.Release(); err != nil {
		t.Fatal(err)
	}
	cluster.mu.Lock()
	defer cluster.mu.Unlock()
	if cluster.holder("orders") != nil {
		t.Error("the lock is held")
	}
}

func TestAtLeastDelaysReleaseUntilContextIsCanceled(t *testing.T) {
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.startNode())
	ctx, cancel := context.WithCancel(testContext(t))
	lock, err := locks.Acquire(ctx, "report", AtLeast(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	released := make(chan error)
	go func() { released <- lock.Release() }()
	cluster.waitUntil("the lock is renewed", func() bool { return len(cluster.requests) > 1 })
	cluster.mu.Lock()
	if cluster.holder("report") == nil {
		t.Error("the lock is released too early")
	}
	cluster.mu.Unlock()
	cancel()
	if err := receive(t, "release", released); err != nil {
		t.Fatal(err)
	}
}

func TestAtLeastKeepsLockAfterFailedWorkAndReportsLoss(t *testing.T) {
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.startNode())
	ctx, failure, done := testContext(t), errors.New("out of paper"), make(chan error, 1)
	go func() {
		done <- locks.Do(ctx, "report", func(context.Context) error { return failure }, AtLeast(time.Hour))
	}()
	cluster.waitUntil("the lock is renewed", func() bool { return len(cluster.requests) > 1 })
	cluster.forceRelease("report", "")
	if err := receive(t, "Do", done); !errors.Is(err, ErrLost) || !errors.Is(err, failure) {
		t.Errorf("Do() = %v", err)
	}
}

func TestLocksAreNotReentrant(t *testing.T) {
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.startNode())
	outer := acquire(t, locks, "orders")
	inner, err := locks.Acquire(outer.Context(), "stock")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := locks.Acquire(inner.Context(), "orders"); !errors.Is(err, ErrDeadlock) {
		t.Fatalf("got %v", err)
	}
	// A detached context outlives the release, so it may wait for the same lock.
	detached, cancel := context.WithTimeout(context.WithoutCancel(outer.Context()), testTimeout)
	defer cancel()
	go func() {
		cluster.waitUntil("the request is queued", func() bool { return cluster.waiterCount() == 1 })
		outer.Release()
	}()
	reacquired, err := locks.Acquire(detached, "orders")
	if err != nil {
		t.Fatal(err)
	}
	reacquired.Release()
}

func TestCloseDoesNotLeakGoroutines(t *testing.T) {
	cluster := newFakeCluster(t)
	unresponsive, healthy := cluster.startNode(), cluster.startNode()
	locks := connect(t, unresponsive, healthy)
	unresponsive.intercept(hang)
	locks.transport.firstNode.Store(0) // start with the unresponsive node
	acquire(t, locks, "orders", TTL(time.Second)).Release()
	acquire(t, locks, "stock")
	locks.Close()
	if leaked := leakedGoroutinesIn("leasehold.(*hold)", "leasehold.(*transport)", "leasehold.(*socket)", "http.(*persistConn)", "http.(*Transport)"); leaked != "" {
		t.Errorf("leaked goroutines:\n%s", leaked)
	}
}

func TestCloseReleasesLocksAndRejectsAcquire(t *testing.T) {
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.startNode())
	lock := acquire(t, locks, "orders")
	if err := locks.Close(); err != nil {
		t.Fatal(err)
	}
	<-lock.Context().Done()
	cluster.mu.Lock()
	defer cluster.mu.Unlock()
	if cluster.holder("orders") != nil {
		t.Error("the lock is held")
	}
	if _, err := locks.Acquire(testContext(t), "orders"); !errors.Is(err, ErrClosed) {
		t.Errorf("got %v", err)
	}
}

func TestMaxWaitDoesNotApplyToFirstAttempt(t *testing.T) {
	cluster := newFakeCluster(t)
	dead := cluster.startNode()
	dead.kill()
	locks := connect(t, dead, cluster.startNode())
	locks.transport.firstNode.Store(0)
	defer acquire(t, locks, "orders", MaxWait(time.Nanosecond)).Release()
	if _, err := locks.Acquire(testContext(t), "orders", MaxWait(time.Nanosecond)); !errors.Is(err, ErrHeld) {
		t.Fatalf("got %v", err)
	}
}

func TestLargestMaxWaitDoesNotOverflow(t *testing.T) {
	if deadline := (&acquireSpec{maxWait: never}).deadline(time.Hour); deadline != never {
		t.Fatalf("the deadline is %s", deadline)
	}
}
