package leasehold

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"leasehold/internal/hold"
	"leasehold/internal/selection"
)

const stderrTimeout = 200 * time.Millisecond

// Close ends all waits and watchers, and cancels the contexts of all locks. It also waits for releases started by
// [Lock.ReleaseInBackground]. Waits end with [ErrClosed], and the contexts' cause is [ErrReleased].
//
// Close releases no lock itself, because any goroutine may still be working under it. It waits for the program to release each lock,
// for as long as work has to stop after a loss (see [Lock.Context]). If a lock remains, Close returns an error, and prints it to stderr.
// That lock is renewed until the program releases it or the process ends, and [Lock.Err] and [Lock.Release] still report its loss.
// [MaxHold] still applies. The connections are closed once the last lock is released or lost.
//
// If a release is not confirmed within 3 s, the error matches [ErrUnavailable] and the lock expires after its [TTL]. A program that has
// released all its locks with [Lock.Release] may exit without calling Close.
func (l *Locks) Close() error {
	defer l.reporter.flush()
	if l.configErr != nil {
		return nil
	}
	held, _ := l.stop()
	stoppedAt := time.Now()
	for _, h := range held {
		h.WaitUntilDone(context.Background(), h.StopMargin()-time.Since(stoppedAt))
	}
	remaining, ending := l.stop()
	errs := l.disconnect(ending, remaining)
	for _, h := range remaining {
		errs = append(errs, stillHeldError(h))
	}
	err := errors.Join(errs...)
	if err != nil {
		printToStderr(err)
	}
	return err
}

func stillHeldError(h *hold.Hold) error {
	const remedy = "release it before the program exits, or the next holder waits for it to expire"
	return fmt.Errorf("leasehold: the work under %s may not have stopped: the lock is still held; %s", strings.Join(h.Names, ", "), remedy)
}

// stop ends all waits, and cancels the contexts of all locks. It returns the locks that the program has not released, and the holds that
// only await a response to their release. It is idempotent.
func (l *Locks) stop() (held, ending []*hold.Hold) {
	l.markClosed()
	for _, h := range l.holds.Close() {
		if c, _ := h.Stop().(*claim); c != nil && !c.isReleasePostponed.Load() {
			held = append(held, h)
		} else {
			h.Cancel()
			ending = append(ending, h)
		}
	}
	return held, ending
}

// disconnect waits for the releases of ending, and returns an error for each that is not confirmed. The connections stay open until the
// remaining locks have been released or lost.
func (l *Locks) disconnect(ending, remaining []*hold.Hold) (errs []error) {
	deadline := time.Now().Add(selection.ReleaseWait)
	for _, h := range ending {
		if !h.WaitUntilDone(context.Background(), time.Until(deadline)) {
			errs = append(errs, holdErrors{}.Unconfirmed(h))
			h.Abandon()
		}
	}
	if remaining == nil {
		l.transport.Close()
		return errs
	}
	go func() {
		for _, h := range remaining {
			h.WaitUntilDone(context.Background(), never)
		}
		l.transport.Close()
	}()
	return errs
}

// printToStderr does not use the logger, which is off by default, because a deferred Close hides its error. A blocked stderr delays it
// only briefly.
func printToStderr(err error) {
	printed := make(chan struct{})
	go func() {
		defer close(printed)
		fmt.Fprintln(os.Stderr, err)
	}()
	select {
	case <-printed:
	case <-time.After(stderrTimeout):
	}
}
