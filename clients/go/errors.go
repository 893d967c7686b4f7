package leasehold

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// The errors to compare with errors.Is. Those with details have a type for errors.As, too.
var (
	// ErrHeld means that somebody else has the lock. See [HeldError].
	ErrHeld = errors.New("the lock is held")
	// ErrLost means that the lock is no longer held, so somebody else may have it. See [LostError].
	ErrLost = errors.New("the lock was lost")
	// ErrReleased is the cause of the end of [Lock.Context] after [Lock.Release].
	ErrReleased = errors.New("the lock was released")
	// ErrUnavailable means that no node could grant or release the lock. Try again later.
	ErrUnavailable = errors.New("the cluster is unavailable")
	// ErrDeadlock means that the wait for the lock would never end. See [DeadlockError].
	ErrDeadlock = errors.New("waiting would deadlock")
	// ErrClosed means that [Locks.Close] was called.
	ErrClosed = errors.New("the client is closed")
)

// HeldError says who has the lock. It matches [ErrHeld].
type HeldError struct {
	// Name of the lock that is not free.
	Name string
	// Holders may be empty: after [MaxWait], during a [LockDelay], or if the lock is about to go to the first in the queue.
	Holders []Holder
	// Waiters is the length of the queue. After [MaxWait] it is the number of those who were ahead.
	Waiters int
	// DelayLeft is the rest of a [LockDelay], during which nobody can acquire the lock.
	DelayLeft time.Duration

	isTimeout bool
}

// Holder has a lock.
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
	if e.Waiters > 0 {
		text += fmt.Sprintf(" (%d queued)", e.Waiters)
	}
	return text
}

// Is reports whether target is [ErrHeld].
func (e *HeldError) Is(target error) bool { return target == ErrHeld }

// LostError says why a lock was lost. It matches [ErrLost].
type LostError struct {
	// Names of the locks, all of which are lost.
	Names []string
	// Reason is expired, forced, released, cancelled, lease_closed or unknown.
	Reason string
	// Note is what an operator said who released the lock by force.
	Note string

	detail string // with the nodes
}

var lossDescriptions = map[string]string{
	"expired":      "it could not be renewed in time",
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

// DeadlockError matches [ErrDeadlock].
type DeadlockError struct {
	Name string
	// Cycle says who waits for what. It is empty if the context belongs to a holder of the same lock.
	Cycle []Wait
}

// Wait is one part of a deadlock.
type Wait struct {
	Owner    string `json:"owner"`
	WaitsFor string `json:"waits_for"`
}

func (e *DeadlockError) Error() string {
	if len(e.Cycle) == 0 {
		return fmt.Sprintf("leasehold: the context already holds %s: locks are not reentrant", e.Name)
	}
	waits := make([]string, len(e.Cycle))
	for i, wait := range e.Cycle {
		waits[i] = wait.Owner + " waits for " + wait.WaitsFor
	}
	return fmt.Sprintf("leasehold: waiting for %s would deadlock: %s", e.Name, strings.Join(waits, ", "))
}

// Is reports whether target is [ErrDeadlock].
func (e *DeadlockError) Is(target error) bool { return target == ErrDeadlock }

// RejectedError means that the cluster does not accept the request. Repeating it does not help.
type RejectedError struct {
	Names []string
	// Reason is for programs, such as ACCESS_DENIED or LIMIT_REACHED. docs/reference/errors.md of Leasehold explains them.
	Reason  string
	Message string
}

func (e *RejectedError) Error() string {
	return fmt.Sprintf("leasehold: %s: %s (%s)", strings.Join(e.Names, ", "), e.Message, e.Reason)
}
