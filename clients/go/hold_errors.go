package leasehold

import (
	"fmt"
	"strings"

	"leasehold/internal/connection"
	"leasehold/internal/hold"
)

// holdErrors turns the outcomes of holds into the errors of this package.
type holdErrors struct{}

func (holdErrors) Lost(h *hold.Hold, outcome hold.Outcome) error {
	err := &LostError{Names: h.Names, Reason: outcome.Reason, Note: outcome.Response.Note}
	if err.Reason == "expired" && outcome.Failure.Message != "" {
		err.detail = outcome.Failure.String()
	} else if err.Reason == "expired" {
		err.detail = "this process may have been paused, or its machine suspended"
	}
	return err
}

func (holdErrors) Unconfirmed(h *hold.Hold) error {
	return fmt.Errorf("leasehold: releasing %s: %w: the lock will expire within %s", strings.Join(h.Names, ", "), ErrUnavailable, h.TTL())
}

// priorityHint is conditional, because a node rejects an unknown field with the same reason as an invalid one.
const priorityHint = `if "priority" is not a known field, upgrade the nodes: version 0.7.0 has no priorities`

// acquireError returns the error that explains why the locks were not granted.
func acquireError(h *hold.Hold, outcome *hold.Outcome, priority int) error {
	response, names := &outcome.Response, strings.Join(h.Names, ", ")
	switch state, reason := outcome.State, outcome.Reason; {
	case state == hold.Failed && reason == "unreachable":
		return fmt.Errorf("leasehold: %s: %w: %s", names, ErrUnavailable, outcome.Failure)
	case state == hold.Failed:
		err := rejection(response, h.Names...)
		if priority != 0 && err.Reason == "INVALID_FIELD" {
			err.Message += "; " + priorityHint
		}
		return err
	case state == hold.Refused && reason == "deadlock":
		err := &DeadlockError{Name: names}
		for _, wait := range response.Cycle {
			err.Cycle = append(err.Cycle, Wait{Owner: wait.Owner, WaitsFor: wait.WaitsFor})
		}
		return err
	case state == hold.Refused && reason == "timeout":
		return &HeldError{Name: names, Waiters: response.Ahead, isTimeout: true}
	case state == hold.Refused:
		err := &HeldError{
			Name: response.Name, Waiters: response.Waiters,
			DelayLeft: connection.Milliseconds(response.DelayLeft), MinHoldLeft: connection.Milliseconds(response.MinHoldLeft),
		}
		if err.Name == "" {
			err.Name = names
		}
		for _, holder := range response.Holders {
			err.Holders = append(err.Holders, Holder{Owner: holder.Owner, Metadata: holder.Metadata, Token: holder.Token})
		}
		return err
	case state == hold.Lost:
		return holdErrors{}.Lost(h, *outcome)
	}
	return ErrClosed
}

// rejection returns the error for a rejected request.
func rejection(response *connection.Response, names ...string) *RejectedError {
	return &RejectedError{Names: names, Reason: response.Reason, Message: response.Message}
}
