package hold

import (
	"container/list"
	"sync"
)

// semaphore is a non-blocking FIFO semaphore for holds. A hold that gets no slot is queued, and is woken when it is granted one.
type semaphore struct {
	mu    sync.Mutex
	used  int
	queue list.List // of *ticket, oldest first
}

// ticket is one hold's state in one semaphore.
type ticket struct {
	isActive bool // has a slot or is queued; guarded by hold.mu

	// Guarded by semaphore.mu.
	hold    *Hold
	element *list.Element
}

// acquire takes a slot or queues the hold, and reports whether the hold has a slot. It is idempotent.
func (s *semaphore) acquire(h *Hold, t *ticket, limit int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !t.isActive {
		t.isActive = true
		if s.used < limit && s.queue.Len() == 0 {
			s.used++
		} else {
			t.hold, t.element = h, s.queue.PushBack(t)
		}
	}
	return t.element == nil
}

// tryAcquire is like acquire, but does not queue.
func (s *semaphore) tryAcquire(t *ticket, limit int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !t.isActive && s.used < limit {
		t.isActive = true
		s.used++
	}
	return t.isActive && t.element == nil
}

// release frees the hold's slot or queue position, if it has one, and then grants slots to queued holds up to limit.
func (s *semaphore) release(t *ticket, limit int) {
	if !t.isActive {
		return
	}
	t.isActive = false
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.element != nil {
		s.queue.Remove(t.element)
		t.element = nil
	} else {
		s.used--
	}
	for s.used < limit && s.queue.Len() > 0 {
		next := s.queue.Remove(s.queue.Front()).(*ticket)
		next.element = nil
		s.used++
		go next.hold.wake()
	}
}
