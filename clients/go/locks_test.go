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

// connect returns a client of these nodes.
func connect(t *testing.T, nodes ...*fakeNode) *Locks {
	t.Helper()
	config := Config{Owner: "tester"}
	for _, node := range nodes {
		config.Nodes = append(config.Nodes, node.address)
	}
	return nodes[0].cluster.connect(config)
}

// connect returns a client that is closed at the end of the test.
func (c *fakeCluster) connect(config Config) *Locks {
	locks := New(config)
	c.t.Cleanup(func() { locks.Close() })
	return locks
}

func TestMain(m *testing.M) {
	status := m.Run()
	if left := goroutines(); status == 0 && left != "" {
		fmt.Printf("clients that are closed have left goroutines behind:\n%s", left)
		status = 1
	}
	os.Exit(status)
}

// goroutines waits until none runs code of this package or of net/http. It returns those that stay.
func goroutines() string {
	return goroutinesIn("leasehold.", "net/http.")
}

func goroutinesIn(packages ...string) string {
	var left string
	for end := time.Now().Add(testMax); time.Now().Before(end); time.Sleep(time.Millisecond) {
		stacks := make([]byte, 1<<20)
		stacks = stacks[:runtime.Stack(stacks, true)]
		left = ""
		for _, stack := range strings.Split(string(stacks), "\n\n") {
			isThere := func(name string) bool { return strings.Contains(stack, name) }
			if !isThere("leasehold.TestMain") && slices.ContainsFunc(packages, isThere) {
				left += stack + "\n\n"
			}
		}
		if left == "" {
			break
		}
	}
	return left
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), testMax)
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
	locks := connect(t, cluster.start())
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

func TestTryAcquireSaysWhoHasTheLock(t *testing.T) {
	cluster := newFakeCluster(t)
	node := cluster.start()
	defer acquire(t, connect(t, node), "orders", Owner("alice")).Release()
	go connect(t, node).Acquire(testContext(t), "orders")
	cluster.until("somebody waits", func() bool { return cluster.waiters() == 1 })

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

func TestOptionsReachTheNode(t *testing.T) {
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.start())
	lock := acquire(t, locks, "stock", Shared(), And("printer", Permits(1, 5)), And("prices"),
		TTL(time.Minute), Owner("bob"), Metadata("run 7"), LockDelay(time.Second))
	defer lock.Release()
	if tokens := lock.Tokens(); len(tokens) != 3 || tokens["printer"] != lock.Token() {
		t.Fatalf("tokens: %v", tokens)
	}
	cluster.mu.Lock()
	defer cluster.mu.Unlock()
	body := cluster.asked[0].body
	delete(body, "id")
	got := jsonOf(body)
	want := `{"lock_delay_ms":1000,"locks":[{"mode":"shared","name":"stock"},{"limit":5,"mode":"permits","name":"printer","permits":1},` +
		`"prices"],"metadata":"run 7","owner":"bob","send":1,"ttl_ms":60000,"wait_ms":0}`
	if got != want {
		t.Fatalf("got  %s\nwant %s", got, want)
	}
}

func TestMaxWaitLimitsTheWaitAlone(t *testing.T) {
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.start())
	lock := acquire(t, locks, "orders", MaxWait(50*time.Millisecond))
	defer lock.Release()
	if _, err := locks.Acquire(testContext(t), "orders", MaxWait(50*time.Millisecond)); !errors.Is(err, ErrHeld) {
		t.Fatalf("got %v", err)
	}
	if lock.Context().Err() != nil {
		t.Fatal(context.Cause(lock.Context()))
	}
}

func TestACancelledWaitLeavesNothingBehind(t *testing.T) {
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.start())
	first := acquire(t, locks, "orders")
	ctx, cancel := context.WithCancel(testContext(t))
	go func() {
		cluster.until("it waits", func() bool { return cluster.waiters() == 1 })
		cancel()
	}()
	if _, err := locks.Acquire(ctx, "orders"); !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v", err)
	}
	cluster.mu.Lock()
	if cluster.waiters() != 0 {
		t.Error("it is still queued")
	}
	cluster.mu.Unlock()
	first.Release()
	cluster.mu.Lock()
	defer cluster.mu.Unlock()
	if cluster.holder("orders") != nil {
		t.Error("the lock is held")
	}
}

func TestReleaseWorksAfterTheEndOfTheContext(t *testing.T) {
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.start())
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

func TestAtLeastKeepsTheLockUnlessTheContextEnds(t *testing.T) {
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.start())
	ctx, cancel := context.WithCancel(testContext(t))
	lock, err := locks.Acquire(ctx, "report", AtLeast(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	released := make(chan error)
	go func() { released <- lock.Release() }()
	cluster.until("it is renewed", func() bool { return len(cluster.asked) > 1 })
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

func TestAtLeastKeepsTheLockAfterFailedWorkAndReportsALoss(t *testing.T) {
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.start())
	ctx, failure, done := testContext(t), errors.New("out of paper"), make(chan error, 1)
	go func() {
		done <- locks.Do(ctx, "report", func(context.Context) error { return failure }, AtLeast(time.Hour))
	}()
	cluster.until("it is renewed", func() bool { return len(cluster.asked) > 1 })
	cluster.force("report", "")
	if err := receive(t, "Do", done); !errors.Is(err, ErrLost) || !errors.Is(err, failure) {
		t.Errorf("Do returns %v", err)
	}
}

func TestLocksAreNotReentrant(t *testing.T) {
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.start())
	outer := acquire(t, locks, "orders")
	inner, err := locks.Acquire(outer.Context(), "stock")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := locks.Acquire(inner.Context(), "orders"); !errors.Is(err, ErrDeadlock) {
		t.Fatalf("got %v", err)
	}
	// Work that goes on after the release may wait for the lock.
	rest, cancel := context.WithTimeout(context.WithoutCancel(outer.Context()), testMax)
	defer cancel()
	go func() {
		cluster.until("it waits", func() bool { return cluster.waiters() == 1 })
		outer.Release()
	}()
	again, err := locks.Acquire(rest, "orders")
	if err != nil {
		t.Fatal(err)
	}
	again.Release()
}

func TestCloseLeavesNoGoroutineBehind(t *testing.T) {
	cluster := newFakeCluster(t)
	silent, well := cluster.start(), cluster.start()
	locks := connect(t, silent, well)
	silent.set(hangs)
	locks.transport.first.Store(0) // begin at the silent node
	acquire(t, locks, "orders", TTL(time.Second)).Release()
	acquire(t, locks, "stock")
	locks.Close()
	if left := goroutinesIn("leasehold.(*hold)", "leasehold.(*transport)", "leasehold.(*socket)", "http.(*persistConn)", "http.(*Transport)"); left != "" {
		t.Errorf("goroutines are left:\n%s", left)
	}
}

func TestCloseReleasesAndRefuses(t *testing.T) {
	cluster := newFakeCluster(t)
	locks := connect(t, cluster.start())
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

func TestWaitLimitDoesNotApplyToFirstAttempt(t *testing.T) {
	cluster := newFakeCluster(t)
	dead := cluster.start()
	dead.kill()
	locks := connect(t, dead, cluster.start())
	locks.transport.first.Store(0)
	defer acquire(t, locks, "orders", MaxWait(time.Nanosecond)).Release()
	if _, err := locks.Acquire(testContext(t), "orders", MaxWait(time.Nanosecond)); !errors.Is(err, ErrHeld) {
		t.Fatalf("got %v", err)
	}
}

func TestLongestWaitDoesNotOverflow(t *testing.T) {
	if deadline := (&spec{maxWait: never}).deadline(time.Hour); deadline != never {
		t.Fatalf("the deadline is %s", deadline)
	}
}
