package leasehold

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Once this many background releases are pending, every acquire first waits for one of them, which provides backpressure.
const pendingReleasesMax = 4096

// pendingReleases tracks the background releases that are still in progress.
type pendingReleases struct {
	count atomic.Int32

	mu     sync.Mutex
	byName map[string][]*hold
}

func (p *pendingReleases) add(h *hold) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byName == nil {
		p.byName = map[string][]*hold{}
	}
	for _, name := range h.names {
		p.byName[name] = append(p.byName[name], h)
	}
	p.count.Add(1)
}

func (p *pendingReleases) remove(h *hold) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, name := range h.names {
		if rest := slices.DeleteFunc(p.byName[name], func(other *hold) bool { return other == h }); len(rest) > 0 {
			p.byName[name] = rest
		} else {
			delete(p.byName, name)
		}
	}
	p.count.Add(-1)
}

// waitForReleases waits for the pending releases to finish, for at most as long as the acquire would wait for a response.
func waitForReleases(ctx context.Context, spec *acquireSpec, pending []*hold) error {
	timeout := unreachableTimeout
	if spec.maxWait >= 0 {
		timeout = min(timeout, max(spec.maxWait, tryLockTimeout))
	}
	deadline := time.Now().Add(timeout)
	for _, h := range pending {
		if h.waitUntilDone(ctx, time.Until(deadline)) {
			continue
		}
		names := strings.Join(spec.names(), ", ")
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("leasehold: waiting for %s: %w", names, err)
		}
		return fmt.Errorf("leasehold: %s: %w: no node has confirmed the earlier release of %s", names, ErrUnavailable, strings.Join(h.names, ", "))
	}
	return nil
}

// blockersOf returns the pending releases that must finish before the acquire can start.
func (p *pendingReleases) blockersOf(spec *acquireSpec) (pending []*hold) {
	if p.count.Load() == 0 {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, lock := range spec.locks {
		pending = append(pending, p.byName[lock.Name]...)
	}
	if p.count.Load() >= pendingReleasesMax {
		for _, holds := range p.byName {
			return append(pending, holds[0])
		}
	}
	return pending
}
