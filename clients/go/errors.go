package leasehold

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// Sentinel errors for use with errors.Is. Some have a corresponding error type that provides details through errors.As.
var (
	// ErrHeld means that the lock is unavailable, usually because it has another holder. See [HeldError].
	ErrHeld = errors.New("the lock is held")
	// ErrLost means that the lock is no longer held and may have a new holder. See [LostError].
	ErrLost = errors.New("the lock was lost")
	// ErrReleased is the cancellation cause of [Lock.Context] after [Lock.Release].
	ErrReleased = errors.New("the lock was released")
	// ErrUnavailable means that no node could grant, release or read the lock. Try again later. An acquire returns it after 10 s, or
	// after 3 s for a try-lock, and then holds nothing.
	ErrUnavailable = errors.New("the cluster is unavailable")
	// ErrDeadlock means that waiting for the lock would block forever. See [DeadlockError].
	ErrDeadlock = errors.New("waiting would deadlock")
	// ErrClosed means that [Locks.Close] was called.
	ErrClosed = errors.New("the client is closed")
)

var errEmptyName = errors.New("leasehold: a lock name must not be empty")

// HeldError describes a lock that could not be acquired, and its holders. It matches [ErrHeld].
type HeldError struct {
	// Name is the name of the unavailable lock.
	Name string
	// Holders lists the current holders. It is empty if [MaxWait] elapsed, and may be empty during a [LockDelay] or [MinHold], if the
	// lock is about to be granted to the first waiter, or if the limit that the cluster stores for it is too low.
	Holders []Holder
	// Waiters is the length of the queue or, if [MaxWait] elapsed, the number of waiters ahead of this request.
	Waiters int
	// DelayLeft is the remaining [LockDelay], during which the lock cannot be acquired.
	DelayLeft time.Duration
	// MinHoldLeft is the time until the lock's first [Reservation] ends, or 0 if it has none.
	MinHoldLeft time.Duration

	isTimeout bool
}

// Holder describes a current holder of a lock.
type Holder struct {
	Owner    string `json:"owner"`
	Metadata string `json:"metadata"`
	// Token is the fencing token.
	Token int64 `json:"token,string"`
}

func (e *HeldError) Error() string {
	text := "leasehold: " + e.Name + " is not available"
	if e.isTimeout {
		text = "leasehold: timed out waiting for " + e.Name
	}
	if len(e.Holders) > 0 {
		owners := make([]string, len(e.Holders))
		for i, holder := range e.Holders {
			owners[i] = holder.Owner
		}
		text = "leasehold: " + e.Name + " is held by " + strings.Join(owners, ", ")
	}
	if e.DelayLeft > 0 {
		text += fmt.Sprintf(": it cannot be acquired for another %s (lock delay)", e.DelayLeft)
	}
	if e.MinHoldLeft > 0 {
		text += fmt.Sprintf(": it is reserved for another %s (minimum hold)", e.MinHoldLeft)
	}
	if e.Waiters > 0 {
		text += fmt.Sprintf(" (%d queued)", e.Waiters)
	}
	return text
}

// Is reports whether target is [ErrHeld].
func (e *HeldError) Is(target error) bool { return target == ErrHeld }

// LostError describes why a lock was lost. It matches [ErrLost].
type LostError struct {
	// Names lists the lost locks. Locks that were acquired together are lost together.
	Names []string
	// Reason is one of "expired", "max_hold", "forced", "released", "cancelled", "lease_closed" or "unknown".
	Reason string
	// Note is the message left by the operator who force-released the lock.
	Note string

	detail string // likely cause of an expiry, such as a failed request
}

var lossDescriptions = map[string]string{
	"expired":      "it could not be renewed in time",
	"max_hold":     "its maximum hold has passed",
	"forced":       "it was force-released",
	"released":     "it was released elsewhere",
	"cancelled":    "its request was cancelled",
	"lease_closed": "its session was closed",
	"unknown":      "the cluster has no record of it",
}

func (e *LostError) Error() string {
	description := e.Reason
	if known := lossDescriptions[e.Reason]; known != "" {
		description = known
	}
	text := fmt.Sprintf("leasehold: lost %s: %s", strings.Join(e.Names, ", "), description)
	if e.Note != "" {
		text += fmt.Sprintf(" (%q)", e.Note)
	}
	if e.detail != "" {
		text += ": " + e.detail
	}
	return text
}

// Is reports whether target is [ErrLost].
func (e *LostError) Is(target error) bool { return target == ErrLost }

// DeadlockError describes a wait that would never end. It matches [ErrDeadlock].
//
// An acquire returns it if its context already holds the lock: use a [Reentrant] handle instead. With a derived context, such as a
// timeout, the acquire logs a warning and waits. Goroutines have no identity, so a deadlock between them is not detected.
type DeadlockError struct {
	Name string
	// Cycle lists the waits that form the deadlock. It is empty if the context passed to Acquire already holds the lock.
	Cycle []Wait
}

// Wait is one edge of a deadlock cycle: an owner and the lock that it is waiting for.
type Wait struct {
	Owner    string `json:"owner"`
	WaitsFor string `json:"waits_for"`
}

func (e *DeadlockError) Error() string {
	if len(e.Cycle) == 0 {
		return fmt.Sprintf("leasehold: the context already holds %s: locks are not reentrant by default: %s", e.Name, reentrantAdvice)
	}
	waits := make([]string, len(e.Cycle))
	for i, wait := range e.Cycle {
		waits[i] = wait.Owner + " waits for " + wait.WaitsFor
	}
	return fmt.Sprintf("leasehold: waiting for %s would deadlock: %s", e.Name, strings.Join(waits, ", "))
}

// Is reports whether target is [ErrDeadlock].
func (e *DeadlockError) Is(target error) bool { return target == ErrDeadlock }

// RejectedError means that the cluster rejected the request. Retrying will not help.
type RejectedError struct {
	Names []string
	// Reason is a machine-readable code, such as ACCESS_DENIED, or WAIT_CANCELLED if someone has removed the request from the queue. See
	// docs/reference/errors.md in the Leasehold repository.
	Reason  string
	Message string
}

func (e *RejectedError) Error() string {
	return fmt.Sprintf("leasehold: %s: %s (%s)", strings.Join(e.Names, ", "), e.Message, e.Reason)
}
