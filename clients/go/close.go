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

// Close ends all waits and watchers, cancels the contexts of all locks, releases the locks, and closes the connections. It also waits for
// releases started by [Lock.ReleaseInBackground]. Waits end with [ErrClosed], and the contexts' cause is [ErrReleased].
//
// Work gets the same time to stop as after a loss (see [Lock.Context]): Close waits that long for the release of each lock whose context
// is in use. A callback of [Locks.Do] or [Locks.Elect] that needs longer keeps its lock until it returns. Any other such lock is left
// to expire, unless [Lock.Release] follows. In both cases, Close returns an error, and prints it to stderr. Inside a callback, Close
// therefore waits for itself: return first, and close afterward.
//
// If a release is not confirmed within 3 s, the error matches [ErrUnavailable] and the lock expires after its [TTL]. A program that has
// released all its locks with [Lock.Release] may exit without calling Close.
func (l *Locks) Close() error { return l.close(true) }

func (l *Locks) close(waitsForWork bool) (err error) {
	defer l.reporter.flush()
	if l.configErr != nil {
		return nil
	}
	l.markClosed()
	var released, running []*hold.Hold
	var unused, inUse []*claim
	var expiring []error
	// End the waits first, so that they are not granted the locks that this client releases.
	for _, h := range l.holds.Close() {
		switch c, _ := h.Stop().(*claim); {
		case c == nil:
			h.Cancel()
			released = append(released, h)
		case waitsForWork && c.isContextOut.Load():
			inUse = append(inUse, c)
		default:
			unused = append(unused, c)
		}
	}
	stoppedAt := time.Now()
	releaseUnlessRunning := func(c *claim) {
		if c.outlivesClient.Store(true); c.workCount.Load() > 0 {
			running = append(running, c.hold)
			err = fmt.Errorf("leasehold: the work under %s has not stopped: the lock stays held until it returns", strings.Join(c.hold.Names, ", "))
			expiring = append(expiring, err)
		} else {
			c.hold.Cancel()
			released = append(released, c.hold)
		}
	}
	for _, c := range unused {
		releaseUnlessRunning(c)
	}
	for _, c := range inUse {
		c.hold.WaitUntilDone(context.Background(), c.hold.StopMargin()-time.Since(stoppedAt))
		if c.workCount.Load() == 0 && c.isContextOut.Load() && c.hold.LetExpire() {
			err = fmt.Errorf("leasehold: the work under %s may not have stopped: the lock is left to expire; call Release before Close",
				strings.Join(c.hold.Names, ", "))
			running, expiring = append(running, c.hold), append(expiring, err)
		} else {
			releaseUnlessRunning(c)
		}
	}
	deadline := time.Now().Add(selection.ReleaseWait)
	for _, h := range released {
		if !h.WaitUntilDone(context.Background(), time.Until(deadline)) {
			err = holdErrors{}.Unconfirmed(h)
			expiring = append(expiring, err)
			h.Abandon()
		}
	}
	if waitsForWork {
		printToStderr(expiring)
	}
	if running == nil {
		l.transport.Close()
		return err
	}
	go func() {
		for _, h := range running {
			h.WaitUntilDone(context.Background(), never)
		}
		l.transport.Close()
	}()
	return err
}

// printToStderr does not use the logger, which is off by default, because a deferred Close hides its error. A blocked stderr delays it
// only briefly.
func printToStderr(errs []error) {
	if len(errs) == 0 {
		return
	}
	printed := make(chan struct{})
	go func() {
		defer close(printed)
		fmt.Fprintln(os.Stderr, errors.Join(errs...))
	}()
	select {
	case <-printed:
	case <-time.After(stderrTimeout):
	}
}
