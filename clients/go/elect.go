package leasehold

import (
	"context"
	"errors"
	"fmt"
	"time"

	"leasehold/internal/connection"
	"leasehold/internal/hold"
)

// campaignRetryDelay is the delay between campaigns while the cluster is unavailable.
const campaignRetryDelay = time.Second

// Do acquires a lock, calls work, and releases the lock. If the lock was lost before work returned, the error matches [ErrLost] even if
// work returned nil, because another holder may have done the same work.
//
// The lock's history shows a success if work returns nil, and a failure if the lock was lost, or if work panics or returns an error. Work
// that returns its context's error after ctx was canceled or the client was closed has an unknown outcome. An expired deadline is a failure.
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

// runAndRelease calls work and then releases the lock. It returns work's error and, separately, the loss error if the lock was lost.
func (l *Lock) runAndRelease(work func(context.Context) error) (err, loss error) {
	defer l.Release() // in case work panics
	err = l.run(work)
	if loss = l.Release(); !errors.Is(loss, ErrLost) {
		loss = nil
	}
	return err, loss
}

// run calls work, unless the lock has ended since it was acquired.
func (l *Lock) run(work func(context.Context) error) (err error) {
	c, ctx := l.claim, l.Context()
	exitStatus := hold.ExitFailed // in case work panics or calls runtime.Goexit
	if !l.isReentry {
		c.hold.BeginWork()
		defer func() { c.hold.EndWork(exitStatus) }()
	}
	if err = l.Err(); err == ErrReleased {
		err = ErrClosed
	} else if err == nil {
		err = work(ctx)
	}
	exitStatus = exitStatusOf(ctx, err)
	return err
}

// Elect campaigns until this process becomes the leader, calls lead, and resigns when lead returns. If leadership was lost while lead was
// running, Elect campaigns again. Otherwise it returns lead's error. The lock's history shows each term as it does for [Locks.Do].
//
// The context passed to lead is the lock's context: it is canceled when leadership is lost (see [Lock.Context]), and [FromContext]
// returns the lock and thus its fencing token. Elect keeps campaigning while the cluster is unavailable. It stops when ctx is done or the
// cluster rejects the request, as it does once someone has cancelled the wait.
func (l *Locks) Elect(ctx context.Context, name string, lead func(context.Context) error, options ...Option) error {
	for {
		lock, err := l.Acquire(ctx, name, options...)
		if errors.Is(err, ErrUnavailable) && ctx.Err() == nil {
			l.log.Warn("cannot campaign", "election", name, "error", err)
			connection.Sleep(ctx, campaignRetryDelay)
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
