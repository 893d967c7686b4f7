package leasehold

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// campaignPause is the time between two campaigns while no node can be reached.
const campaignRetryDelay = time.Second

// Do acquires a lock, calls work, and releases the lock. If the lock was lost before work returned, the error matches [ErrLost] even
// if work returned nil, because somebody else may have done the same work.
func (l *Locks) Do(ctx context.Context, name string, work func(context.Context) error, options ...Option) error {
	lock, err := l.Acquire(ctx, name, options...)
	if err != nil {
		return err
	}
	err, loss := lock.runAndRelease(work)
	switch {
	case loss == nil:
		return err
	case err == nil || errors.Is(err, context.Canceled) || errors.Is(err, ErrLost):
		return loss
	}
	return fmt.Errorf("%w; the callback returned: %w", loss, err)
}

// run calls work and releases the lock. It returns the error of work, and apart from that whether the lock was lost.
func (l *Lock) runAndRelease(work func(context.Context) error) (err, loss error) {
	defer l.Release() // also if work panics
	err = work(l.Context())
	if loss = l.Release(); !errors.Is(loss, ErrLost) {
		loss = nil
	}
	return err, loss
}

// Elect campaigns until this program leads, calls lead, and resigns when lead returns. If the leadership was lost meanwhile, it
// campaigns again. Otherwise it returns the error of lead.
//
// The context of lead is that of the lock: it ends when the leadership is lost, as [Lock.Context] describes, and [FromContext] returns
// the lock with its fencing token. Campaigns continue while the cluster is unavailable. They end with ctx, or if the cluster rejects
// the request.
func (l *Locks) Elect(ctx context.Context, name string, lead func(context.Context) error, options ...Option) error {
	for {
		lock, err := l.Acquire(ctx, name, options...)
		if errors.Is(err, ErrUnavailable) && ctx.Err() == nil {
			l.log.Warn("cannot campaign", "election", name, "error", err)
			sleep(ctx, campaignRetryDelay)
			continue
		}
		if err != nil {
			return err
		}
		l.log.Info("leading", "election", name, "token", lock.Token())
		err, loss := lock.runAndRelease(lead)
		if loss == nil {
			return err
		}
		l.log.Info("no longer leading", "election", name, "error", loss)
	}
}

// pause ends early if the context does.
func sleep(ctx context.Context, duration time.Duration) {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
