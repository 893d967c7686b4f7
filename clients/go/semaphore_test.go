package leasehold

import (
	"testing"
	"time"
)

func TestFreeSlotGoesToLongestWaitingHold(t *testing.T) {
	h := newHold(New(Config{}), &acquireSpec{})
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
