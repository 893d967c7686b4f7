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

// Close ends all waits and watchers, cancels the contexts of all locks, and closes the connections. It also waits for releases started
// by [Lock.ReleaseInBackground]. Waits end with [ErrClosed], and the contexts' cause is [ErrReleased].
//
// Close releases no lock itself, because any goroutine may still be working under it. It waits for the program to release each lock,
// for as long as work has to stop after a loss (see [Lock.Context]). A callback of [Locks.Do] or [Locks.Elect] that needs longer keeps
// its lock until it returns. Any other lock is left to expire, unless [Lock.Release] follows. In both cases, Close returns an error,
// and prints it to stderr. For a quick handover, release your locks and return from your callbacks before you call Close.
//
// If a release is not confirmed within 3 s, the error matches [ErrUnavailable] and the lock expires after its [TTL]. A program that has
// released all its locks with [Lock.Release] may exit without calling Close.
func (l *Locks) Close() error {
	defer l.reporter.flush()
	if l.configErr != nil {
		return nil
	}
	held, ending := l.stop()
	stoppedAt := time.Now()
	var remaining []*hold.Hold
	var errs []error
	for _, c := range held {
		c.hold.WaitUntilDone(context.Background(), c.hold.StopMargin()-time.Since(stoppedAt))
		names := strings.Join(c.hold.Names, ", ")
		var err error
		switch {
		case c.leaveToCallbacks():
			err = fmt.Errorf("leasehold: the work under %s has not stopped: the lock stays held until it returns", names)
		case c.hold.LetExpire():
			err = fmt.Errorf("leasehold: the work under %s may not have stopped: the lock is left to expire; call Release before Close", names)
		default:
			ending = append(ending, c.hold)
			continue
		}
		remaining, errs = append(remaining, c.hold), append(errs, err)
	}
	err := errors.Join(append(errs, l.disconnect(ending, remaining)...)...)
	if err != nil {
		printToStderr(err)
	}
	return err
}

// stop ends all waits, and cancels the contexts of all locks. It returns the locks that the program has not released, and the holds that
// only await a response to their release.
func (l *Locks) stop() (held []*claim, ending []*hold.Hold) {
	l.markClosed()
	for _, h := range l.holds.Close() {
		if c, _ := h.Stop().(*claim); c != nil && !c.isReleasePostponed.Load() {
			held = append(held, c)
		} else {
			h.Cancel()
			ending = append(ending, h)
		}
	}
	return held, ending
}

// disconnect waits for the releases of ending, and returns an error for each that is not confirmed. The connections stay open until the
// remaining locks have been released or have expired.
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
