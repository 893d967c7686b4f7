package leasehold

import (
	"container/list"
	"sync"
)

// gate is a semaphore for holds. It never blocks: a hold without a slot is queued, and woken when it gets one.
type semaphore struct {
	mu    sync.Mutex
	used  int
	queue list.List // of *ticket, the longest-waiting first
}

// ticket is the state of one hold at one gate.
type ticket struct {
	isActive bool // has a slot or is queued; guarded by hold.mu

	// Guarded by gate.mu.
	hold    *hold
	element *list.Element
}

// enter reports whether the hold has a slot, and queues it otherwise.
func (s *semaphore) acquire(h *hold, t *ticket, limit int) bool {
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

// tryEnter is like enter, but does not queue.
func (s *semaphore) tryAcquire(t *ticket, limit int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !t.isActive && s.used < limit {
		t.isActive = true
		s.used++
	}
	return t.isActive && t.element == nil
}

// leave frees the hold's slot or queue position, if it has one, and hands out slots up to the limit.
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
