package leasehold

import (
	"context"
	"errors"
	"slices"
	"time"

	"leasehold/internal/connection"
	"leasehold/internal/selection"
)

const emptyPollIntervalMin = 50 * time.Millisecond

// Watcher is a stream of changes. It resumes on another node after a failure, and retries for as long as the cluster is unavailable. It
// ends when it is closed, its context is done, its client is closed, or the cluster rejects it. Each watcher uses one connection.
type Watcher[T any] struct {
	// C delivers the changes in order. It is closed when the watcher ends.
	C <-chan T

	cancel context.CancelFunc
	done   chan struct{}
	err    error // written before done is closed
}

// Close ends the watcher. No change is delivered after Close returns.
func (w *Watcher[T]) Close() {
	w.cancel()
	<-w.done
}

// Err returns why the watcher ended. It returns nil while the watcher is running, or if [Watcher.Close] ended it.
func (w *Watcher[T]) Err() error {
	select {
	case <-w.done:
		return w.err
	default:
		return nil
	}
}

// Event is a change to a lock. Fields that do not apply to its type are zero.
type Event struct {
	Type EventType
	// Revision is the position of the event in the cluster's log.
	Revision    string
	Name, Owner string
	// Token is the fencing token.
	Token int64 `json:",string"`
	// Mode is "exclusive", "shared" or "permits".
	Mode string
	// Reason is why a grant or wait ended, and Note is the message of the operator who force-released the lock.
	Reason, Note string
	// Value is the new value of an [EventValueSet].
	Value string
}

// EventType is the kind of an [Event]. Ignore types that are not listed here.
type EventType string

// The end of a [Reservation] or [LockDelay] has no event.
const (
	EventQueued        EventType = "queued" // repeated whenever the wait is extended
	EventWaitEnded     EventType = "wait_ended"
	EventGranted       EventType = "granted"
	EventReleased      EventType = "released"
	EventExpired       EventType = "expired"
	EventForceReleased EventType = "force_released"
	EventLost          EventType = "lost" // the grant ended for another reason
	EventConverted     EventType = "converted"
	EventValueSet      EventType = "value_set"
	// EventGap means that events may have been missed, because no reachable node has them. The watch has already restarted, so read the
	// locks again to catch up.
	EventGap EventType = "gap"
)

// Watch streams the events of a lock, without duplicates, and without losses unless an [EventGap] reports them. The watch has started
// when Watch returns, so a following [Locks.Get] misses no change. If it cannot start within 10 s, the error matches [ErrUnavailable].
func (l *Locks) Watch(ctx context.Context, name string) (*Watcher[Event], error) {
	return l.watch(ctx, query{Name: name})
}

// WatchPrefix is like [Locks.Watch] for all locks whose names start with prefix.
func (l *Locks) WatchPrefix(ctx context.Context, prefix string) (*Watcher[Event], error) {
	return l.watch(ctx, query{Prefix: &prefix})
}

// WatchLeader streams the current [Locks.Leader], and then each change of the leader or its value. nil means that there is no leader.
// A leader that is replaced quickly may be skipped, but the stream never goes back to an earlier one.
func (l *Locks) WatchLeader(ctx context.Context, name string) (*Watcher[*HolderInfo], error) {
	q := query{Name: name}
	last, err := read[lockJSON](ctx, l, lockPath, q)
	if err != nil {
		return nil, err
	}
	after := string(last.Revision)
	return startWatcher(ctx, l, []*HolderInfo{last.info().leader()}, func(ctx context.Context) ([]*HolderInfo, error) {
		events, revision, err := l.pollEvents(ctx, q, after)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(events, func(e Event) bool { return e.Type != EventQueued && e.Type != EventWaitEnded }) {
			after = revision
			return nil, nil
		}
		lock, err := read[lockJSON](ctx, l, lockPath, q)
		if err != nil {
			return nil, err
		}
		previous, leader := last.info().leader(), lock.info().leader()
		last, after = lock, string(lock.Revision)
		if isSameLeader(previous, leader) {
			return nil, nil
		}
		return []*HolderInfo{leader}, nil
	}), nil
}

func isSameLeader(a, b *HolderInfo) bool {
	return a == b || a != nil && b != nil && a.Token == b.Token && a.Value == b.Value
}

func (l *Locks) watch(ctx context.Context, q query) (*Watcher[Event], error) {
	start, err := read[eventsJSON](ctx, l, watchPath, q)
	if err != nil {
		return nil, err
	}
	after := start.Revision
	return startWatcher(ctx, l, nil, func(ctx context.Context) ([]Event, error) {
		events, revision, err := l.pollEvents(ctx, q, after)
		if err == nil {
			after = revision
		}
		return events, err
	}), nil
}

// startWatcher delivers the initial changes, and then those that poll returns. A poll that fails with ErrUnavailable is repeated.
func startWatcher[T any](parent context.Context, l *Locks, changes []T, poll func(context.Context) ([]T, error)) *Watcher[T] {
	ctx, cancel := l.untilClosed(parent)
	out := make(chan T)
	w := &Watcher[T]{C: out, cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(out)
		defer close(w.done)
		defer cancel()
		var err error
		for err == nil && ctx.Err() == nil {
			if len(changes) > 0 {
				select {
				case out <- changes[0]:
					changes = changes[1:]
				case <-ctx.Done():
				}
			} else if changes, err = poll(ctx); errors.Is(err, ErrUnavailable) {
				l.log.Warn("watch interrupted, retrying", "error", err)
				err = nil
			}
		}
		switch {
		case parent.Err() != nil:
			w.err = parent.Err()
		case l.lifetime.Err() != nil:
			w.err = ErrClosed
		case ctx.Err() == nil:
			w.err = err
		}
	}()
	return w
}

// pollEvents waits for the events after a revision, and returns them with the revision to continue from.
func (l *Locks) pollEvents(ctx context.Context, q query, after string) (events []Event, revision string, err error) {
	longPoll, startedAt := q, time.Now()
	longPoll.After, longPoll.WaitMs = after, selection.WatchPoll.Milliseconds()
	batch, err := read[eventsJSON](ctx, l, watchPath, longPoll)
	if errors.Is(err, connection.ErrRevisionGone) {
		batch, err = read[eventsJSON](ctx, l, watchPath, q)
		events = []Event{{Type: EventGap, Revision: batch.Revision}}
	}
	if err != nil {
		return nil, "", err
	}
	for _, e := range batch.Events {
		e.Value = decodeValue(e.Value, e.ValueHex)
		events = append(events, e.Event)
	}
	if len(batch.Events) == 0 {
		connection.Sleep(ctx, emptyPollIntervalMin-time.Since(startedAt)) // avoid a busy loop if the node responded without waiting
	}
	return events, batch.Revision, nil
}

type eventsJSON struct {
	Revision string
	Events   []struct {
		Event
		ValueHex string `json:"value_hex"`
	}
}

func (j eventsJSON) isComplete() bool { return j.Revision != "" }
