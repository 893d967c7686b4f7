package leasehold

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"leasehold/internal/connection"
)

const lockPath, locksPath, watchPath = "/v1/lock", "/v1/locks", "/v1/watch"

// pageSize is the largest that a node accepts.
const pageSize = 1000

// query is the body of a read request.
type query struct {
	Namespace string  `json:"namespace,omitempty"`
	Name      string  `json:"name,omitempty"`
	Prefix    *string `json:"prefix,omitempty"`
	PageSize  int     `json:"page_size,omitempty"`
	PageToken string  `json:"page_token,omitempty"`
	After     string  `json:"after,omitempty"`
	WaitMs    int64   `json:"wait_ms,omitempty"`
}

// subject names the queried locks in messages.
func (q query) subject() string {
	if q.Prefix != nil {
		return fmt.Sprintf("prefix %q", *q.Prefix)
	}
	return q.Name
}

// readResult is the body of a successful read.
type readResult interface {
	// isComplete reports whether the required fields are present. Otherwise, any server's `{}` would describe a free lock.
	isComplete() bool
}

// read sends a query until a node serves or rejects it, or until the cluster counts as unavailable.
func read[T readResult](ctx context.Context, l *Locks, path string, q query) (result T, err error) {
	if err := l.checkConfig(); err != nil {
		return result, err
	}
	if q.Name == "" && q.Prefix == nil {
		return result, errEmptyName
	}
	q.Namespace = l.config.Namespace
	decode := func(text []byte) bool {
		var decoded T
		if json.Unmarshal(text, &decoded) != nil || !decoded.isComplete() {
			return false
		}
		result = decoded
		return true
	}
	body, _ := json.Marshal(q) // cannot fail for strings and integers
	readCtx, cancel := l.untilClosed(ctx)
	defer cancel()
	err = l.transport.Read(readCtx, connection.Read{Path: path, Body: body, Wait: time.Duration(q.WaitMs) * time.Millisecond, Decode: decode})
	var failed *connection.ReadError
	switch {
	case err == nil:
		return result, nil
	case ctx.Err() != nil:
		err = ctx.Err()
	case readCtx.Err() != nil:
		err = ErrClosed
	case !errors.As(err, &failed):
	case failed.Rejection != nil:
		return result, rejection(failed.Rejection, q.subject())
	case !failed.IsUnsupported:
		err = fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	return result, fmt.Errorf("leasehold: reading %s: %w", q.subject(), err)
}

// untilClosed returns a context that also ends when the client is closed.
func (l *Locks) untilClosed(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(l.lifetime, cancel)
	if l.lifetime.Err() != nil {
		cancel() // AfterFunc is asynchronous
	}
	return ctx, func() {
		stop()
		cancel()
	}
}
