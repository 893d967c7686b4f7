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

// Release waits this long for the cluster, and a cancelled wait for a lock this long. The rest happens in the background.
const releaseMax, cancelMax = 3 * time.Second, 250 * time.Millisecond

// Locks is the client of a cluster. It is safe for concurrent use. Its locks share connections, so a program needs only one.
type Locks struct {
	config    Config
	err       error // what is wrong with the config
	transport *transport
	now       func() time.Duration
	log       *slog.Logger

	holds     schedule
	releases  pendingReleases
	starting  gate // holds that wait for their first response
	longPolls gate // holds that may long-poll with plain requests
}

// New returns a client. It does not connect yet, and does not fail: if the config is invalid, Acquire returns the error.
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
	l.holds.now = func() time.Duration { return l.now() }
	l.transport, l.err = newTransport(config)
	return l
}

// Acquire waits for a lock, or for several with [And]. The lock is renewed in the background until [Lock.Release].
//
// If ctx ends while it waits, Acquire leaves the queue and returns an error that matches that of ctx. The context of the lock is
// derived from ctx, too, so use [MaxWait] to limit the wait alone.
func (l *Locks) Acquire(ctx context.Context, name string, options ...Option) (*Lock, error) {
	w, err := l.spec(name, options)
	if err != nil {
		return nil, err
	}
	now := l.now()
	deadline := w.deadline(now)
	for ; ; now = l.now() {
		if err := ctx.Err(); err != nil {
			return nil, fmt.Errorf("leasehold: waiting for %s: %w", strings.Join(w.names(), ", "), err)
		}
		if w.maxWait != 0 {
			if err := checkReentrance(ctx, l, w); err != nil {
				return nil, err
			}
		}
		if earlier := l.releases.before(w); earlier != nil {
			if err := awaitReleases(ctx, w, earlier); err != nil {
				return nil, err
			}
			now = l.now()
		}
		h := newHold(l, w)
		if !h.start(w, now, deadline) {
			return nil, ErrClosed
		}
		select {
		case <-h.settled:
		case <-ctx.Done():
		}
		if err := ctx.Err(); err != nil {
			return nil, h.giveUp(err)
		}
		lock, err := h.handOver(ctx, w)
		if err == nil {
			return lock, nil
		}
		if errors.Is(err, ErrHeld) {
			h.waitOver(context.Background(), cancelMax) // so that a program may end right after this
		}
		// A client that was suspended has lost its place in the queue, and takes another one.
		if lost := (*LostError)(nil); errors.As(err, &lost) && (lost.Reason == "expired" || lost.Reason == "unknown") {
			continue
		}
		return nil, err
	}
}

// TryAcquire acquires a lock if it is free. Otherwise the error matches [ErrHeld], and is a [*HeldError] that says who has it.
func (l *Locks) TryAcquire(ctx context.Context, name string, options ...Option) (*Lock, error) {
	return l.Acquire(ctx, name, append(options[:len(options):len(options)], MaxWait(0))...)
}

// Close releases all locks, waits for the releases of [Lock.ReleaseInBackground], and closes all connections. If no node confirms a
// release within 3 s, the error matches [ErrUnavailable], and the lock ends with its [TTL]. A program that has released its locks
// with [Lock.Release] can end without Close.
func (l *Locks) Close() error {
	if l.err != nil {
		return nil
	}
	holds := l.holds.close()
	for _, h := range holds {
		h.release()
	}
	var err error
	end := time.Now().Add(releaseMax)
	for _, h := range holds {
		if !h.waitOver(context.Background(), time.Until(end)) {
			err = h.unconfirmed()
			h.abandon()
		}
	}
	l.transport.close()
	return err
}

func (l *Locks) spec(name string, options []Option) (*spec, error) {
	if l.err != nil {
		return nil, l.err
	}
	if err := l.transport.token.load(); err != nil {
		return nil, err
	}
	w := &spec{locks: []lockRequest{{Name: name}}, ttl: l.config.TTL, maxWait: -1, owner: l.config.Owner}
	for _, option := range options {
		option.apply(w)
	}
	return w, w.check()
}
