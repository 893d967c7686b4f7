package leasehold

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"leasehold/internal/connection"
	"leasehold/internal/hold"
	"leasehold/internal/selection"
)

const (
	never = selection.Never
	// How long a canceled Acquire waits for the cluster's confirmation. Retries then continue in the background.
	cancelTimeout = 250 * time.Millisecond
)

// Locks is a client for a Leasehold cluster. It is safe for concurrent use. Its locks share connections, so a program needs only one.
//
// All locks use one WebSocket, to the leader if [Config] lists it. If a node or proxy rejects the upgrade, the client sends plain requests,
// which are slower, and only 100 waiters are then notified at once.
type Locks struct {
	config    Config
	configErr error // set if the config is invalid
	token     *connection.Token
	transport *connection.Transport
	holds     *hold.Client
	now       func() time.Duration
	log       *slog.Logger
	reporter  *reporter // nil without Config.OnLock

	lifetime   context.Context // canceled by Close, which ends all reads and watches
	markClosed context.CancelFunc
}

// New returns a client that connects on first use. It never fails: if the config is invalid, Acquire returns the error.
func New(config Config) *Locks { return newWithClock(config, hold.SystemClock()) }

func newWithClock(config Config, now func() time.Duration) *Locks {
	if config.TTL == 0 {
		config.TTL = defaultTTL
	}
	if config.Owner == "" {
		config.Owner = defaultOwner()
	}
	l := &Locks{config: config, now: now, log: config.Logger}
	if l.log == nil {
		l.log = slog.New(slog.DiscardHandler)
	}
	if config.OnLock != nil {
		l.reporter = &reporter{hook: config.OnLock, log: l.log}
	}
	l.lifetime, l.markClosed = context.WithCancel(context.Background())
	l.configErr = l.setUp()
	return l
}

func (l *Locks) setUp() error {
	urls, err := l.config.endpoints()
	if err != nil {
		return err
	}
	tls, err := l.config.tlsConfig()
	if err != nil {
		return err
	}
	if l.token, err = connection.NewToken(l.config.TokenFile, l.config.Token); err != nil {
		return err
	}
	l.transport = connection.New(urls, tls, l.token, l.now)
	l.holds = hold.NewClient(l.transport, l.now, l.log, holdErrors{})
	return nil
}

// Acquire blocks until it has acquired the named lock, plus any added with [And]. The lock is renewed in the background until
// [Lock.Release] is called.
//
// If ctx is done first, Acquire leaves the queue and returns an error that wraps ctx.Err(). The lock's context is also derived from ctx,
// so use [MaxWait] to limit only the wait.
func (l *Locks) Acquire(ctx context.Context, name string, options ...Option) (*Lock, error) {
	spec, err := l.newSpec(name, options)
	var lock *Lock
	if err == nil && spec.reentrant != nil {
		lock, err = spec.reentrant.acquire(ctx, l, spec)
	} else if err == nil {
		lock, err = l.acquire(ctx, spec)
	}
	if err != nil {
		l.reportFailure(spec, err)
	}
	return lock, err
}

func (l *Locks) acquire(ctx context.Context, spec *acquireSpec) (*Lock, error) {
	now := spec.startedAt
	deadline := spec.deadline(now)
	for ; ; now = l.now() {
		if err := ctx.Err(); err != nil {
			return nil, fmt.Errorf("leasehold: waiting for %s: %w", strings.Join(spec.names(), ", "), err)
		}
		if spec.maxWait != 0 {
			if err := checkReentrance(ctx, l, spec); err != nil {
				return nil, err
			}
		}
		if pending := l.holds.PendingReleases(spec.Locks); pending != nil {
			if err := waitForReleases(ctx, spec, pending); err != nil {
				return nil, err
			}
			now = l.now()
		}
		h := l.holds.Start(spec.names(), &spec.Params, spec.maxWait != 0, now, deadline)
		if h == nil {
			return nil, ErrClosed
		}
		select {
		case <-h.Settled():
		case <-ctx.Done():
		}
		if err := ctx.Err(); err != nil {
			return nil, cancelAcquire(h, err)
		}
		lock, err := l.newLock(ctx, h, spec)
		if err == nil {
			return lock, nil
		}
		if _, isRejected := errors.AsType[*RejectedError](err); isRejected || errors.Is(err, ErrHeld) {
			h.WaitUntilDone(context.Background(), cancelTimeout) // let the release finish, in case the program exits next
		}
		// The hold expired before it could be returned, for example during a suspend. Queue again with a new one.
		if lost, ok := errors.AsType[*LostError](err); ok && (lost.Reason == "expired" || lost.Reason == "unknown") {
			continue
		}
		return nil, err
	}
}

// TryAcquire acquires a lock only if it is free. Otherwise it returns a [*HeldError], which matches [ErrHeld] and lists the holders.
func (l *Locks) TryAcquire(ctx context.Context, name string, options ...Option) (*Lock, error) {
	return l.Acquire(ctx, name, append(options[:len(options):len(options)], MaxWait(0))...)
}

// cancelAcquire cancels the wait after Acquire's context is done, and returns the error for Acquire.
func cancelAcquire(h *hold.Hold, cause error) error {
	names := strings.Join(h.Names, ", ")
	if failure := h.Cancel(); failure.Message != "" {
		return fmt.Errorf("leasehold: waiting for %s: %w: %w: %s", names, cause, ErrUnavailable, failure)
	}
	h.WaitUntilDone(context.Background(), cancelTimeout) // so that the request leaves the queue even if the program exits next
	return fmt.Errorf("leasehold: waiting for %s: %w", names, cause)
}

// waitForReleases waits for the pending releases to finish, for at most as long as the acquire would wait for a response.
func waitForReleases(ctx context.Context, spec *acquireSpec, pending []*hold.Hold) error {
	timeout := selection.Unreachable
	if spec.maxWait >= 0 {
		timeout = min(timeout, max(spec.maxWait, selection.TryLock))
	}
	deadline := time.Now().Add(timeout)
	for _, h := range pending {
		if time.Since(deadline) > selection.Pause { // this process was paused, and the response may be waiting to be read
			deadline = time.Now().Add(selection.TryLock)
		}
		if h.WaitUntilDone(ctx, time.Until(deadline)) {
			continue
		}
		names := strings.Join(spec.names(), ", ")
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("leasehold: waiting for %s: %w", names, err)
		}
		return fmt.Errorf("leasehold: %s: %w: no node has confirmed the earlier release of %s", names, ErrUnavailable, strings.Join(h.Names, ", "))
	}
	return nil
}

// checkConfig returns an error if the config is invalid or the access token cannot be loaded.
func (l *Locks) checkConfig() error {
	if l.configErr != nil {
		return l.configErr
	}
	return l.token.Load()
}

// newSpec returns the spec even with an error, so that the failure can be reported.
func (l *Locks) newSpec(name string, options []Option) (*acquireSpec, error) {
	params := connection.Params{Locks: []connection.Lock{{Name: name}}, Namespace: l.config.Namespace, Owner: l.config.Owner, TTL: l.config.TTL}
	spec := &acquireSpec{Params: params, maxWait: -1, maxHold: never, startedAt: l.now()}
	for _, option := range options {
		option.apply(spec)
	}
	if err := l.checkConfig(); err != nil {
		return spec, err
	}
	return spec, spec.validate()
}
