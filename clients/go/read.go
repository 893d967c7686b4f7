package leasehold

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"
)

const (
	lockPath  = "/v1/lock"
	locksPath = "/v1/locks"
	watchPath = "/v1/watch"

	readBytesMax      = 64 << 20
	readRetryDelayMax = time.Second
	// If some nodes lack a watch's events and the others are failing, the watch retries for this long before it reports a gap.
	gapDelay = 3 * time.Second
)

var errRevisionGone = errors.New("no node has the events after this revision")

// query is the body of a read request.
type query struct {
	Namespace string  `json:"namespace,omitempty"`
	Name      string  `json:"name,omitempty"`
	Prefix    *string `json:"prefix,omitempty"`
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

// read sends a query to one address after another until it succeeds or is rejected, or until unreachableTimeout has elapsed. It shares no
// limits with holds and never demotes an address, so it cannot delay a renewal.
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
	readCtx, cancel := l.transport.untilClosed(ctx)
	defer cancel()
	startedAt := time.Now()
	for delay := retryDelayMin; ; delay = min(2*delay, readRetryDelayMax) {
		round := readRound{transport: l.transport, path: path, query: q, decode: decode}
		isDone, err := round.run(readCtx)
		switch elapsed := time.Since(startedAt); {
		case isDone:
			return result, err
		case ctx.Err() != nil:
			err = ctx.Err()
		case readCtx.Err() != nil:
			err = ErrClosed
		case round.notFoundCount == round.failureCount:
			err = fmt.Errorf("%s: upgrade the nodes, or check the addresses", round.worstFailure.message)
		case round.goneCount+round.notFoundCount == round.failureCount, round.goneCount > 0 && elapsed >= gapDelay:
			err = errRevisionGone
		case elapsed >= unreachableTimeout:
			err = fmt.Errorf("%w: %s", ErrUnavailable, round.worstFailure.message)
		}
		if err != nil {
			return result, fmt.Errorf("leasehold: reading %s: %w", q.subject(), err)
		}
		sleep(readCtx, delay)
	}
}

// readRound is one pass of a read over all addresses.
type readRound struct {
	transport *transport
	path      string
	query     query
	decode    func(body []byte) (isValid bool)

	failureCount, goneCount, notFoundCount int
	worstFailure                           failure
}

// run returns true if a node has served or rejected the query.
func (r *readRound) run(ctx context.Context) (isDone bool, err error) {
	t := r.transport
	if r.query.WaitMs == 0 {
		select {
		case t.readSlots <- struct{}{}:
			defer func() { <-t.readSlots }()
		case <-ctx.Done():
		}
	}
	for _, n := range rotated(t.nodes, int(t.readNode.Load())) {
		if ctx.Err() != nil {
			break
		}
		addresses, err := t.readAddresses(ctx, n)
		if err != nil {
			r.recordFailure(n, err.Error(), noConnection)
		}
		for _, a := range addresses {
			if isDone, err := r.send(ctx, a); isDone {
				t.readNode.Store(int32(n.index))
				n.readAddress.Store(a)
				return true, err
			}
		}
	}
	return false, nil
}

func (r *readRound) send(ctx context.Context, a *address) (isDone bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(r.query.WaitMs)*time.Millisecond+responseTimeoutMax)
	defer cancel()
	body, _ := json.Marshal(r.query) // cannot fail for strings and integers
	status, text, err := r.transport.postWithToken(ctx, a, r.path, body, readBytesMax)
	if err != nil {
		message, severity := classifyError(err)
		if ctx.Err() != nil {
			message, severity = "request timed out", noResponse
		}
		r.recordFailure(a.node, message, severity)
		return false, nil
	}
	if status == http.StatusOK && r.decode(text) {
		return true, nil
	}
	resp := parseResponse(text)
	switch {
	case resp.Reason == "REVISION_AHEAD":
		return true, errRevisionGone
	case resp.Reason == "REVISION_GONE":
		r.goneCount++
	case status == http.StatusNotFound:
		r.notFoundCount++
	case isFinalStatus(status) && resp.Reason != "":
		return true, resp.rejection(r.query.subject())
	}
	r.recordFailure(a.node, resp.describeFailure(status), badResponse)
	return false, nil
}

func (r *readRound) recordFailure(n *node, message string, severity severity) {
	r.failureCount++
	if severity >= r.worstFailure.severity {
		r.worstFailure = failure{n.index, n.url.String() + ": " + message, severity}
	}
	r.transport.mu.Lock()
	defer r.transport.mu.Unlock()
	r.transport.refreshAddresses(n)
}

// readAddresses returns the node's addresses, starting with the one that served the last read. It waits for DNS only if none is known.
func (t *transport) readAddresses(ctx context.Context, n *node) ([]*address, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(n.addresses) == 0 || time.Since(n.resolvedAt) >= lookupIntervalMax {
		t.refreshAddresses(n)
	}
	if resolved := n.resolved; len(n.addresses) == 0 {
		t.mu.Unlock()
		select {
		case <-resolved:
		case <-ctx.Done():
		case <-time.After(responseTimeoutMax):
		}
		t.mu.Lock()
	}
	switch {
	case len(n.addresses) > 0:
		return rotated(n.addresses, max(slices.Index(n.addresses, n.readAddress.Load()), 0)), nil
	case n.lookupErr != nil:
		return nil, n.lookupErr
	}
	return nil, errors.New("the DNS lookup timed out")
}

// untilClosed returns a context that also ends when the transport is closed.
func (t *transport) untilClosed(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(t.reads, cancel)
	if t.reads.Err() != nil {
		cancel() // AfterFunc is asynchronous
	}
	return ctx, func() {
		stop()
		cancel()
	}
}

// rotated returns a copy of items that starts at the given index and wraps around.
func rotated[T any](items []T, first int) []T {
	return append(slices.Clone(items[first:]), items[:first]...)
}
