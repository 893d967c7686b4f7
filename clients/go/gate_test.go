package leasehold

import (
	"testing"
	"time"
)

func TestFreeSlotGoesToLongestWaitingHold(t *testing.T) {
	h := newHold(New(Config{}), &spec{})
	h.machine = newMachine("", nil, time.Second, 1, true, 0, never)
	h.machine.release(0) // waking it then sends nothing
	var slots gate
	var tickets [4]ticket
	for i := range tickets {
		if hasSlot := slots.enter(h, &tickets[i], 1); hasSlot != (i == 0) {
			t.Fatalf("ticket %d has a slot: %v", i, hasSlot)
		}
	}
	slots.leave(&tickets[1], 1)
	slots.leave(&tickets[0], 1)
	if slots.enter(h, &tickets[3], 1) || slots.tryEnter(&tickets[0], 1) || !slots.enter(h, &tickets[2], 1) {
		t.Fatal("the slot has gone to another ticket")
	}
}
