package leasehold

import (
	"container/list"
	"sync"
)

// gate is a semaphore for holds. It never blocks: a hold without a slot is queued, and woken when it gets one.
type gate struct {
	mu    sync.Mutex
	used  int
	queue list.List // of *ticket, the longest-waiting first
}

// ticket is the state of one hold at one gate.
type ticket struct {
	isActive bool // has a slot or is queued; guarded by hold.mu

	// Guarded by gate.mu.
	hold   *hold
	queued *list.Element
}

// enter reports whether the hold has a slot, and queues it otherwise.
func (g *gate) enter(h *hold, t *ticket, limit int) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !t.isActive {
		t.isActive = true
		if g.used < limit && g.queue.Len() == 0 {
			g.used++
		} else {
			t.hold, t.queued = h, g.queue.PushBack(t)
		}
	}
	return t.queued == nil
}

// tryEnter is like enter, but does not queue.
func (g *gate) tryEnter(t *ticket, limit int) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !t.isActive && g.used < limit {
		t.isActive = true
		g.used++
	}
	return t.isActive && t.queued == nil
}

// leave frees the hold's slot or queue position, if it has one, and hands out slots up to the limit.
func (g *gate) leave(t *ticket, limit int) {
	if !t.isActive {
		return
	}
	t.isActive = false
	g.mu.Lock()
	defer g.mu.Unlock()
	if t.queued != nil {
		g.queue.Remove(t.queued)
		t.queued = nil
	} else {
		g.used--
	}
	for g.used < limit && g.queue.Len() > 0 {
		next := g.queue.Remove(g.queue.Front()).(*ticket)
		next.queued = nil
		g.used++
		go next.hold.wake()
	}
}
