package leasehold

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"leasehold/internal/connection"
)

const reentrantAdvice = "to re-enter the lock, pass one leasehold.NewReentrant() handle to both acquires"

// Reentrant is an [Option] that makes locks reentrant. An acquire that passes the same handle to the same client re-enters a lock that
// the handle already holds, without a request to the cluster. Each acquire returns its own [Lock] with the same fencing token, and the
// last release frees the lock. Re-entering a lost lock returns the [*LostError].
//
// Only the options of the first acquire apply, and a re-entry with a longer [MinHold] or a shorter [MaxHold] fails. A re-entry can name
// any of the locks that were acquired together, each in the same mode, or as [Shared] if it is held exclusively. Any other request that
// includes a held lock fails with [ErrDeadlock].
//
// A handle identifies one holder: create one per task, and pass it to nested calls as an argument. Goroutines that share a handle do not
// exclude each other.
type Reentrant struct {
	mu     sync.Mutex
	grants []*reentrantGrant
}

// NewReentrant returns a handle that holds no locks.
func NewReentrant() *Reentrant { return &Reentrant{} }

func (r *Reentrant) apply(spec *acquireSpec) { spec.reentrant = r }

// reentrantGrant tracks the acquires that share one lock.
type reentrantGrant struct {
	handle  *Reentrant
	minHold time.Duration
	maxHold time.Duration
	lock    *Lock // never returned to the application
}

func (r *Reentrant) acquire(ctx context.Context, client *Locks, spec *acquireSpec) (*Lock, error) {
	if entry, err := r.reenter(ctx, client, spec); entry != nil || err != nil {
		return entry, err
	}
	lock, err := client.acquire(ctx, spec)
	if err != nil {
		return nil, err
	}
	g := &reentrantGrant{handle: r, minHold: spec.MinHold, maxHold: spec.maxHold, lock: lock}
	entry := g.enter(ctx, spec)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.grants = append(r.grants, g)
	return entry, nil
}

// reenter returns nil and no error if the handle holds none of the requested locks.
func (r *Reentrant) reenter(ctx context.Context, client *Locks, spec *acquireSpec) (*Lock, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, g := range r.grants {
		isHeld := func(requested connection.Lock) bool { return g.lock.indexOf(requested.Name) >= 0 }
		if g.lock.claim.client != client || !slices.ContainsFunc(spec.Locks, isHeld) {
			continue
		}
		if err := g.lock.Err(); errors.Is(err, ErrLost) {
			return nil, err
		} else if err != nil {
			return nil, ErrClosed // only Close stops a lock that still has entries
		}
		err := ctx.Err()
		if err == nil && !g.covers(spec) {
			err = fmt.Errorf("%w: a re-entry cannot add a lock or change a mode: request them in the first acquire", ErrDeadlock)
		}
		if err != nil {
			return nil, fmt.Errorf("leasehold: re-entering %s: %w", strings.Join(spec.names(), ", "), err)
		}
		if spec.MinHold > g.minHold {
			names := strings.Join(spec.names(), ", ")
			return nil, fmt.Errorf("leasehold: cannot re-enter %s with a longer minimum hold: request it in the outermost acquire", names)
		}
		if spec.maxHold < g.maxHold {
			names := strings.Join(spec.names(), ", ")
			return nil, fmt.Errorf("leasehold: cannot re-enter %s with a shorter maximum hold: request it in the outermost acquire", names)
		}
		entry := g.enter(ctx, spec)
		entry.isReentry = true
		return entry, nil
	}
	return nil, nil
}

func (g *reentrantGrant) covers(spec *acquireSpec) bool {
	for _, requested := range spec.Locks {
		i := g.lock.indexOf(requested.Name)
		if i < 0 || g.lock.locks[i] != requested && !(isExclusive(g.lock.locks[i]) && requested.Mode == Shared().name) {
			return false
		}
	}
	return true
}

// enter adds an entry for a request that g covers.
func (g *reentrantGrant) enter(ctx context.Context, spec *acquireSpec) *Lock {
	c, tokens := g.lock.claim, g.lock.Tokens()
	entry := &Lock{claim: c, parent: ctx, grant: g}
	for _, requested := range spec.Locks {
		entry.locks = append(entry.locks, g.lock.locks[g.lock.indexOf(requested.Name)])
		entry.tokens = append(entry.tokens, tokens[requested.Name])
	}
	inner, cancel := context.WithCancelCause(ctx)
	entry.ctx = lockContext{inner, entry}
	c.mu.Lock()
	if c.entries == nil {
		c.entries = map[*Lock]context.CancelCauseFunc{}
	}
	c.entries[entry] = cancel
	c.mu.Unlock()
	if err := g.lock.Err(); err != nil { // the hold ended before the entry was registered
		cancel(err)
	}
	return entry
}

// leave removes an entry. If it was the last one, the caller must release g.lock.
func (g *reentrantGrant) leave(entry *Lock) (wasLast bool) {
	cause := entry.Err()
	r, c := g.handle, g.lock.claim
	r.mu.Lock()
	defer r.mu.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries[entry](cause)
	delete(c.entries, entry)
	if len(c.entries) > 0 {
		return false
	}
	r.grants = slices.DeleteFunc(r.grants, func(other *reentrantGrant) bool { return other == g })
	return true
}
