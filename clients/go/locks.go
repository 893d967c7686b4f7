package leasehold

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"
)

// How long Release and a canceled Acquire, respectively, wait for the cluster's confirmation. Retries then continue in the background.
const releaseTimeout, cancelTimeout = 3 * time.Second, 250 * time.Millisecond

// Locks is a client for a Leasehold cluster. It is safe for concurrent use. Its locks share connections, so a program needs only one.
type Locks struct {
	config    Config
	configErr error // set if the config is invalid
	transport *transport
	now       func() time.Duration
	log       *slog.Logger

	reporter      *reporter // nil without Config.OnLock
	scheduler     scheduler
	releases      pendingReleases
	startSlots    semaphore // limits the holds awaiting their first response
	longPollSlots semaphore // limits long polls over plain HTTP
}

// New returns a client that connects on first use. It never fails: if the config is invalid, Acquire returns the error.
func New(config Config) *Locks {
	if config.TTL == 0 {
		config.TTL = defaultTTL
	}
	if config.Owner == "" {
		config.Owner = defaultOwner()
	}
	l := &Locks{config: config, now: systemClock(), log: config.Logger}
	if l.log == nil {
		l.log = slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{Level: slog.Level(127)}))
	}
	if config.OnLock != nil {
		l.reporter = &reporter{hook: config.OnLock, log: l.log}
	}
	l.scheduler.now = func() time.Duration { return l.now() }
	l.transport, l.configErr = newTransport(config)
	return l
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
		if pending := l.releases.blockersOf(spec); pending != nil {
			if err := waitForReleases(ctx, spec, pending); err != nil {
				return nil, err
			}
			now = l.now()
		}
		h := newHold(l, spec)
		if !h.start(spec, now, deadline) {
			return nil, ErrClosed
		}
		select {
		case <-h.settled:
		case <-ctx.Done():
		}
		if err := ctx.Err(); err != nil {
			return nil, h.cancelAcquire(err)
		}
		lock, err := h.newLock(ctx, spec)
		if err == nil {
			return lock, nil
		}
		if rejected := (*RejectedError)(nil); errors.Is(err, ErrHeld) || errors.As(err, &rejected) {
			h.waitUntilDone(context.Background(), cancelTimeout) // let the release finish, in case the program exits next
		}
		// The hold expired before it could be returned, for example during a suspend. Queue again with a new one.
		if lost := (*LostError)(nil); errors.As(err, &lost) && (lost.Reason == "expired" || lost.Reason == "unknown") {
			continue
		}
		return nil, err
	}
}

// TryAcquire acquires a lock only if it is free. Otherwise it returns a [*HeldError], which matches [ErrHeld] and lists the holders.
func (l *Locks) TryAcquire(ctx context.Context, name string, options ...Option) (*Lock, error) {
	return l.Acquire(ctx, name, append(options[:len(options):len(options)], MaxWait(0))...)
}

// Close releases all locks, waits for releases started by [Lock.ReleaseInBackground], and closes all watchers and connections. If a
// release is not confirmed within 3 s, the error matches [ErrUnavailable] and the lock expires after its [TTL]. A program that has
// released all its locks with [Lock.Release] may exit without calling Close.
func (l *Locks) Close() error {
	defer l.reporter.flush()
	if l.configErr != nil {
		return nil
	}
	holds := l.scheduler.close()
	for _, h := range holds {
		h.release()
	}
	var err error
	deadline := time.Now().Add(releaseTimeout)
	for _, h := range holds {
		if !h.waitUntilDone(context.Background(), time.Until(deadline)) {
			err = h.unconfirmedReleaseError()
			h.abandon()
		}
	}
	l.transport.close()
	return err
}

// checkConfig returns an error if the config is invalid or the access token cannot be loaded.
func (l *Locks) checkConfig() error {
	if l.configErr != nil {
		return l.configErr
	}
	return l.transport.token.load()
}

// newSpec returns the spec even with an error, so that the failure can be reported.
func (l *Locks) newSpec(name string, options []Option) (*acquireSpec, error) {
	spec := &acquireSpec{locks: []lockRequest{{Name: name}}, ttl: l.config.TTL, maxWait: -1, owner: l.config.Owner, startedAt: l.now()}
	for _, option := range options {
		option.apply(spec)
	}
	if err := l.checkConfig(); err != nil {
		return spec, err
	}
	return spec, spec.validate()
}
