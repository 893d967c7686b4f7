package hold

import (
	"net/url"
	"testing"
	"time"

	"leasehold/internal/connection"
	"leasehold/internal/selection"
)

func TestFreeSlotGoesToLongestWaitingHold(t *testing.T) {
	h := &Hold{client: NewClient(connection.New([]*url.URL{{Host: "127.0.0.1"}}, nil, nil, nil), SystemClock(), nil, nil), settled: make(chan struct{})}
	h.machine = newStateMachine("", nil, time.Second, 1, true, 0, never)
	h.machine.release(0) // so that waking the hold sends no request
	var slots semaphore
	var tickets [4]ticket
	for i := range tickets {
		if hasSlot := slots.acquire(h, &tickets[i], 1); hasSlot != (i == 0) {
			t.Fatalf("ticket %d has a slot: %v", i, hasSlot)
		}
	}
	slots.release(&tickets[1], 1)
	slots.release(&tickets[0], 1)
	if slots.acquire(h, &tickets[3], 1) || slots.tryAcquire(&tickets[0], 1) || !slots.acquire(h, &tickets[2], 1) {
		t.Fatal("the slot went to the wrong ticket")
	}
}

func TestTooManyPendingReleasesDelayEveryAcquire(t *testing.T) {
	var pending pendingReleases
	for count := 1; count <= selection.PendingReleasesMax; count++ {
		pending.add(&Hold{Names: []string{"orders"}})
		if waits := len(pending.blockersOf([]connection.Lock{{Name: "stock"}})) > 0; waits != (count == selection.PendingReleasesMax) {
			t.Fatalf("with %d pending releases, an acquire waits: %v", count, waits)
		}
	}
}
