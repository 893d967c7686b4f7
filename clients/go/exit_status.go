package leasehold

import (
	"context"
	"errors"

	"leasehold/internal/hold"
)

// exitStatusOf returns the exit status of a callback that has returned err. ctx is its lock's context.
func exitStatusOf(ctx context.Context, err error) string {
	switch {
	case err == nil:
		return hold.ExitSuccess
	case isStoppedOnRequest(ctx, err):
		return hold.ExitUnknown
	}
	return hold.ExitFailed
}

// isStoppedOnRequest reports whether the caller or Close has canceled ctx, and err merely passes that on. A deadline is no such request,
// and neither is the loss of an enclosing lock.
func isStoppedOnRequest(ctx context.Context, err error) bool {
	if ctx.Err() != context.Canceled {
		return false
	}
	cause := context.Cause(ctx)
	if errors.Is(cause, context.DeadlineExceeded) || errors.Is(cause, ErrLost) {
		return false
	}
	return errors.Is(err, context.Canceled) || errors.Is(err, cause) || errors.Is(err, ErrReleased) || errors.Is(err, ErrClosed)
}
