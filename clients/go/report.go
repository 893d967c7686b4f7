package leasehold

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"
)

// LockReport describes the end of an acquire or of a held lock. It is passed to the OnLock hook of [Config].
type LockReport struct {
	// Names lists the locks that were requested together. It is never empty.
	Names   []string
	Outcome Outcome
	// WaitTime is the duration of the acquire.
	WaitTime time.Duration
	// HoldTime is the time from the end of the acquire to the release or loss. It is 0 for the other outcomes.
	HoldTime time.Duration
	// LossReason is the reason of the [LostError]. It is empty unless the outcome is [OutcomeLost].
	LossReason string
}

// Outcome is how an acquire or a held lock ended.
type Outcome string

// An acquire ends with one of the first four outcomes, and a held lock with one of the last two.
const (
	OutcomeAcquired  Outcome = "acquired"
	OutcomeBusy      Outcome = "busy"      // ErrHeld or ErrDeadlock
	OutcomeCancelled Outcome = "cancelled" // the context ended, or the client was closed
	OutcomeFailed    Outcome = "failed"    // any other error
	OutcomeReleased  Outcome = "released"
	OutcomeLost      Outcome = "lost"
)

const (
	pendingReportsMax  = 16384
	reportFlushTimeout = time.Second
)

// reporter calls the hook from a goroutine that runs only while reports are pending.
type reporter struct {
	hook func(LockReport)
	log  *slog.Logger

	mu           sync.Mutex
	pending      []LockReport
	droppedCount int
	drained      chan struct{} // closed when the goroutine exits; nil while there is none
}

// add queues a report. It never blocks, so it may be called with a hold's mutex held.
func (r *reporter) add(report LockReport) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.pending) >= pendingReportsMax {
		r.droppedCount++
		return
	}
	r.pending = append(r.pending, report)
	if r.drained == nil {
		r.drained = make(chan struct{})
		go r.drain()
	}
}

func (r *reporter) drain() {
	for {
		r.mu.Lock()
		reports, droppedCount := r.pending, r.droppedCount
		r.pending, r.droppedCount = nil, 0
		if len(reports) == 0 {
			close(r.drained)
			r.drained = nil
			r.mu.Unlock()
			return
		}
		r.mu.Unlock()
		if droppedCount > 0 {
			r.log.Warn("dropped lock reports because the OnLock hook is too slow", "count", droppedCount)
		}
		for _, report := range reports {
			r.callHook(report)
		}
	}
}

func (r *reporter) callHook(report LockReport) {
	defer func() {
		if value := recover(); value != nil {
			r.log.Error("the OnLock hook panicked", "panic", value)
		}
	}()
	r.hook(report)
}

// flush waits up to reportFlushTimeout for the pending reports. r may be nil.
func (r *reporter) flush() {
	if r == nil {
		return
	}
	r.mu.Lock()
	drained := r.drained
	r.mu.Unlock()
	if drained != nil {
		select {
		case <-drained:
		case <-time.After(reportFlushTimeout):
		}
	}
}

func (l *Locks) reportFailure(spec *acquireSpec, err error) {
	if l.reporter == nil {
		return
	}
	outcome := OutcomeFailed
	switch {
	case errors.Is(err, ErrHeld), errors.Is(err, ErrDeadlock):
		outcome = OutcomeBusy
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded), errors.Is(err, ErrClosed):
		outcome = OutcomeCancelled
	}
	l.reporter.add(LockReport{Names: spec.names(), Outcome: outcome, WaitTime: l.now() - spec.startedAt})
}
