package hold

import (
	"slices"
	"sync"
	"sync/atomic"

	"leasehold/internal/connection"
	"leasehold/internal/selection"
)

// pendingReleases tracks the background releases that are still in progress.
type pendingReleases struct {
	count atomic.Int32

	mu     sync.Mutex
	byName map[string][]*Hold
}

func (p *pendingReleases) add(h *Hold) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byName == nil {
		p.byName = map[string][]*Hold{}
	}
	for _, name := range h.Names {
		p.byName[name] = append(p.byName[name], h)
	}
	p.count.Add(1)
}

func (p *pendingReleases) remove(h *Hold) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, name := range h.Names {
		if rest := slices.DeleteFunc(p.byName[name], func(other *Hold) bool { return other == h }); len(rest) > 0 {
			p.byName[name] = rest
		} else {
			delete(p.byName, name)
		}
	}
	p.count.Add(-1)
}

// blockersOf returns the pending releases that must finish before the acquire can start. If too many are pending, that
// includes an unrelated one, which provides backpressure.
func (p *pendingReleases) blockersOf(locks []connection.Lock) (pending []*Hold) {
	if p.count.Load() == 0 {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, lock := range locks {
		pending = append(pending, p.byName[lock.Name]...)
	}
	if p.count.Load() >= selection.PendingReleasesMax {
		for _, holds := range p.byName {
			return append(pending, holds[0])
		}
	}
	return pending
}
