package connection

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"leasehold/internal/selection"
)

const readBytesMax = 64 << 20
const readRetryDelayMin, readRetryDelayMax = 50 * time.Millisecond, time.Second

var (
	// ErrRevisionGone means that no node has the events after the requested revision.
	ErrRevisionGone = errors.New("no node has the events after this revision")

	errTimedOut = errors.New(TimedOut)
)

// Read is a request that any node can serve.
type Read struct {
	Path string
	Body []byte
	Wait time.Duration // how long the node may delay its response
	// Decode receives the body of a response with status 200, and reports whether it is the result of the call.
	Decode func(body []byte) bool
}

// ReadError is the outcome of a read that no node has served.
type ReadError struct {
	Rejection     *Response // set if the cluster rejected the read
	IsUnsupported bool      // all nodes are too old
	Failure       Failure
}

func (e *ReadError) Error() string {
	if e.IsUnsupported && !e.Failure.hasDoubledPrefix() {
		return e.Failure.String() + ": upgrade the nodes, or check the addresses"
	}
	return e.Failure.String()
}

// Read tries all addresses in the pool's order until one serves or rejects the request, for up to selection.Unreachable. It shares no
// limits with holds, so it cannot delay a renewal. The error is a *ReadError, ErrRevisionGone, or that of ctx.
func (t *Transport) Read(ctx context.Context, read Read) error {
	r, startedAt := reader{Transport: t, read: read}, t.now()
	if read.Wait > 0 {
		return r.retry(ctx) // the watch outlasts the limit, so its poll may finish the round
	}
	select {
	case t.readSlots <- struct{}{}:
		defer func() { <-t.readSlots }()
	case <-ctx.Done():
		return ctx.Err()
	}
	// The wait for a slot counts only since the last read that a node has served.
	deadline := max(startedAt, time.Duration(t.readServedAt.Load())) + selection.Unreachable
	for pauseCount := 0; ; pauseCount++ {
		dueAt := max(deadline, t.now())
		limited, cancel := context.WithTimeout(ctx, deadline-t.now())
		err := r.retry(limited)
		cancel()
		switch {
		case err == nil:
			t.readServedAt.Store(int64(t.now()))
			t.readFailure.Store(nil)
			return nil
		case err != context.DeadlineExceeded || ctx.Err() != nil:
			return err
		case t.now() > dueAt+selection.Pause && pauseCount < selection.PausesMax: // the deadline fell into a pause of this process
			deadline = t.now() + selection.TryLock
		default:
			return &ReadError{Failure: r.failureToReport()}
		}
	}
}

// failureToReport returns the cause of a timeout. A read that has only waited for a slot reports what delayed the others.
func (r *reader) failureToReport() Failure {
	if r.worstFailure.Message != "" {
		return r.worstFailure
	}
	if other := r.readFailure.Load(); other != nil {
		return *other
	}
	return Failure{}
}

// reader is the state of one read.
type reader struct {
	*Transport
	read         Read
	worstFailure Failure

	// The state of the current round over all addresses.
	tried                   []*Address
	failureCount, goneCount int // a node that is too old counts as neither
	isDelayed               bool
}

func (r *reader) retry(ctx context.Context) error {
	startedAt, goneAt := time.Now(), time.Time{}
	for delay := readRetryDelayMin; ; delay = min(2*delay, readRetryDelayMax) {
		Sleep(ctx, r.Route().NotBefore-r.now())
		isDone, err := r.runRound(ctx)
		if failure := r.worstFailure; failure.Message != "" {
			r.readFailure.Store(&failure)
		}
		if r.goneCount > 0 && goneAt.IsZero() {
			goneAt = time.Now()
		}
		switch {
		case isDone:
			return err
		case ctx.Err() != nil:
			return ctx.Err()
		case r.failureCount == 0 && r.goneCount == 0:
			return &ReadError{IsUnsupported: true, Failure: r.worstFailure}
		case r.goneCount > 0 && (r.failureCount == 0 || time.Since(goneAt) >= selection.GapDelay):
			return ErrRevisionGone
		case r.goneCount == 0 && r.read.Wait > 0 && time.Since(startedAt) >= selection.Unreachable:
			return &ReadError{Failure: r.worstFailure}
		}
		Sleep(ctx, delay)
	}
}

// runRound returns true if a node has served or rejected the read.
func (r *reader) runRound(ctx context.Context) (isDone bool, err error) {
	r.tried, r.failureCount, r.goneCount, r.isDelayed = nil, 0, 0, false
	for !isDone && !r.isDelayed && ctx.Err() == nil {
		a := r.nextAddress()
		if a == nil {
			break
		}
		if a.ip == "" {
			r.awaitLookup(ctx, a)
		} else {
			isDone, err = r.send(ctx, a)
		}
	}
	return isDone, err
}

func (r *reader) nextAddress() *Address {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refreshAllAddressesIfDue(r.now())
	for _, a := range r.pool.Addresses() {
		if !slices.Contains(r.tried, a) {
			r.tried = append(r.tried, a)
			return a
		}
	}
	return nil
}

// awaitLookup waits until the pool has the IP addresses of an unresolved host.
func (r *reader) awaitLookup(ctx context.Context, a *Address) {
	startedAt := r.now()
	r.mu.Lock()
	r.refreshAddresses(a.Host)
	resolved := a.Host.resolved
	r.mu.Unlock()
	select {
	case <-resolved:
	case <-ctx.Done():
		return
	case <-time.After(selection.ReadTimeout):
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if a.Host.addresses[0] == a {
		message := "the DNS lookup timed out"
		if err := a.Host.lookupErr; err != nil {
			message = err.Error()
		}
		r.onFailure(a, startedAt, r.now())
		r.failureCount++
		r.worstFailure.Merge(Failure{Host: a.Host.URL, Message: message, Severity: NoConnection})
	}
}

func (r *reader) send(parent context.Context, a *Address) (isDone bool, err error) {
	ctx, cancel := context.WithCancelCause(parent)
	defer cancel(nil)
	defer time.AfterFunc(r.read.Wait+selection.ReadTimeout, func() { cancel(errTimedOut) }).Stop()
	if r.read.Wait > 0 || r.worstFailure.Severity == NoResponse {
		defer r.guardRead(a, cancel)()
	}
	sentAt := r.now()
	reply, err := r.postWithToken(ctx, a, r.read.Path, r.read.Body, readBytesMax)
	isServed := err == nil && reply.status == http.StatusOK && r.read.Decode(reply.body)

	r.mu.Lock()
	defer r.mu.Unlock()
	switch now, cause := r.now(), context.Cause(ctx); {
	case isServed:
		return true, nil
	case err == nil:
		return r.handleError(a, reply.parse(), sentAt, now)
	case parent.Err() != nil:
		return false, nil
	case cause == errTimedOut:
		r.onTimeout(a, sentAt+r.read.Wait, now)
		r.worstFailure.Merge(FailureOfTimeout(a.Host.URL))
	default:
		if cause == nil { // otherwise the socket has already reported the failure
			cause = err
			r.onFailure(a, sentAt, now)
		}
		r.worstFailure.Merge(FailureOfError(a.Host.URL, cause))
	}
	r.failureCount++
	return false, nil
}

// handleError requires r.mu to be held. A node that lacks the call or the events has not failed, but another node may have them.
func (r *reader) handleError(a *Address, response Response, sentAt, now time.Duration) (isDone bool, err error) {
	r.worstFailure.Merge(FailureOfResponse(a.Host.URL, response.Error()))
	switch response.Reason {
	case "REVISION_AHEAD":
		return true, ErrRevisionGone
	case "REVISION_GONE":
		r.goneCount++
	case "UNKNOWN_CALL":
	default:
		verdict := r.onError(a, response.Error(), selection.New, sentAt, now)
		if verdict == selection.Final {
			return true, &ReadError{Rejection: &response, Failure: r.worstFailure}
		}
		r.failureCount++
		r.isDelayed = verdict == selection.SlowDown
	}
	return false, nil
}

// Sleep blocks until the duration has elapsed or ctx is done.
func Sleep(ctx context.Context, duration time.Duration) {
	if duration <= 0 {
		return
	}
	select {
	case <-time.After(duration):
	case <-ctx.Done():
	}
}
