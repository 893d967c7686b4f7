package hold

import (
	"container/heap"
	"slices"
	"sync"
	"time"
)

// Timers do not advance during suspend, so the scheduler reads the clock at least this often.
const clockCheckInterval = time.Second

// scheduler tracks a client's active holds and wakes them from a single timer. Resetting a runtime timer for each request would often
// wake another thread.
type scheduler struct {
	now func() time.Duration

	mu       sync.Mutex
	holds    holdHeap
	timer    *time.Timer
	firesAt  time.Duration // 0 while the timer is stopped
	isClosed bool
}

// schedulerEntry is a hold's state in the scheduler. It is guarded by scheduler.mu.
type schedulerEntry struct {
	wakeAt   time.Duration
	position int // heap index plus one; 0 if the hold is not registered
}

// add registers a hold. It returns false if the client is closed.
func (s *scheduler) add(h *Hold) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.isClosed {
		h.entry.wakeAt = never
		heap.Push(&s.holds, h)
	}
	return !s.isClosed
}

func (s *scheduler) remove(h *Hold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.entry.position > 0 {
		heap.Remove(&s.holds, h.entry.position-1)
	}
}

// wakeAt schedules a single wake-up for a registered hold, replacing any previous one.
func (s *scheduler) wakeAt(h *Hold, at, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h.entry.wakeAt = at
	heap.Fix(&s.holds, h.entry.position-1)
	if at < s.firesAt || s.firesAt < now { // firesAt < now if the timer is stopped, or after a suspend
		s.arm(s.now())
	}
}

// close makes later calls to add fail.
func (s *scheduler) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isClosed = true
}

func (s *scheduler) registeredHolds() []*Hold {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.holds)
}

func (s *scheduler) arm(now time.Duration) {
	// All clients of a process check the clock at the same instants, because waking a thread costs more than the check.
	s.firesAt = min(s.holds[0].entry.wakeAt, now.Truncate(clockCheckInterval)+clockCheckInterval)
	if s.timer == nil {
		s.timer = time.AfterFunc(s.firesAt-now, s.fire)
	} else {
		s.timer.Reset(s.firesAt - now)
	}
}

func (s *scheduler) fire() {
	var due []*Hold
	s.mu.Lock()
	s.firesAt = 0
	if len(s.holds) > 0 {
		now := s.now()
		for s.holds[0].entry.wakeAt <= now {
			due = append(due, s.holds[0])
			s.holds[0].entry.wakeAt = never
			heap.Fix(&s.holds, 0)
		}
		s.arm(now)
	}
	s.mu.Unlock()
	for _, h := range due {
		h.wake()
	}
}

type holdHeap []*Hold

func (q holdHeap) Len() int           { return len(q) }
func (q holdHeap) Less(i, j int) bool { return q[i].entry.wakeAt < q[j].entry.wakeAt }

func (q holdHeap) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].entry.position, q[j].entry.position = i+1, j+1
}

func (q *holdHeap) Push(value any) {
	h := value.(*Hold)
	*q = append(*q, h)
	h.entry.position = len(*q)
}

func (q *holdHeap) Pop() any {
	last := len(*q) - 1
	h := (*q)[last]
	(*q)[last], *q, h.entry.position = nil, (*q)[:last], 0
	return h
}
