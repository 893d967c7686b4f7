package leasehold

import (
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	"leasehold/internal/connection"
	"leasehold/internal/hold"
	"leasehold/internal/selection"
)

// Option configures how a lock is acquired.
type Option interface{ apply(*acquireSpec) }

// acquireSpec holds the parameters of one acquire, with all options applied.
type acquireSpec struct {
	connection.Params
	maxWait   time.Duration // negative: no limit; 0: do not wait
	maxHold   time.Duration
	atLeast   time.Duration
	reentrant *Reentrant
	startedAt time.Duration
}

type optionFunc func(*acquireSpec)

func (o optionFunc) apply(spec *acquireSpec) { o(spec) }

// TTL sets how long the lock stays held once renewals stop, as after a crash, a process pause or a network failure. The lock is renewed
// in the background while the program runs. The default is the TTL in [Config], or 30 s.
//
// The minimum is 100 ms. Acquire returns a [*RejectedError] if the TTL exceeds the cluster's ttl-max, 24 h by default.
func TTL(ttl time.Duration) Option {
	return optionFunc(func(spec *acquireSpec) { spec.TTL = ttl })
}

// MaxWait limits the time spent in the queue. When it elapses, the error matches [ErrHeld]. Unlike a context timeout, it limits neither
// the work done under the lock nor the first attempt, so a free lock is acquired no matter how short the wait. If wait is 0,
// [Locks.Acquire] does not queue.
func MaxWait(wait time.Duration) Option {
	return optionFunc(func(spec *acquireSpec) { spec.maxWait = max(wait, 0) })
}

// Priority queues the request ahead of all waiters with a lower priority. It ranges from -1,000 to 1,000, and the default is 0. It never
// displaces a holder, and waiters with a lower priority can starve.
func Priority(priority int) Option {
	return optionFunc(func(spec *acquireSpec) { spec.Priority = priority })
}

const priorityMax = 1000

// Owner sets the owner name shown to other clients, overriding the one in [Config].
func Owner(name string) Option {
	return optionFunc(func(spec *acquireSpec) { spec.Owner = name })
}

// Metadata attaches up to 1,024 bytes of text to the lock, visible to other clients.
func Metadata(text string) Option {
	return optionFunc(func(spec *acquireSpec) { spec.Metadata = text })
}

// LockDelay prevents the lock from being acquired for the given time after it is lost. It does not apply after a normal release.
func LockDelay(delay time.Duration) Option {
	return optionFunc(func(spec *acquireSpec) { spec.LockDelay = delay })
}

// Value publishes up to 4 KiB of UTF-8 text with the lock, such as a leader's address. [Locks.Leader] and [Locks.Get] return it.
func Value(text string) Option {
	return optionFunc(func(spec *acquireSpec) { spec.Value = text })
}

// MinHold makes the cluster keep the lock unavailable for the given time after the grant, even to this client, and even if the lock is
// released or the process crashes. [Lock.Release] does not wait for it, and a force-release overrides it. Use it for jobs scheduled on
// several machines, so that clock skew does not make a short job run twice.
//
// Acquire returns a [*RejectedError] if the duration exceeds the cluster's ttl-max.
// A positive duration must be at least 1ms.
func MinHold(duration time.Duration) Option {
	if duration >= time.Millisecond { // validate rejects a shorter one
		duration = hold.SaturatingAdd(duration, time.Millisecond-1).Truncate(time.Millisecond)
	}
	return optionFunc(func(spec *acquireSpec) { spec.MinHold = max(duration, 0) })
}

// MaxHold keeps work that hangs from holding the lock forever. That long after the grant, the lock is lost with the reason "max_hold",
// and renewals stop. The work may still be running, so the lock is free only once it is released, or one [TTL] later.
//
// The default is 0, for no maximum. Any other duration must be at least 1ms.
func MaxHold(duration time.Duration) Option {
	if duration == 0 {
		duration = never
	}
	return optionFunc(func(spec *acquireSpec) { spec.maxHold = min(duration, never) })
}

// AtLeast makes [Lock.Release] block until the lock has been held for the given time, unless the lock is lost or the context passed to
// Acquire is done. It blocks even if the work failed. Prefer [MinHold], which does not block and outlasts the process.
func AtLeast(duration time.Duration) Option {
	return optionFunc(func(spec *acquireSpec) { spec.atLeast = duration })
}

// Mode is a lock mode, such as [Shared] or [Permits]. Locks are exclusive by default.
type Mode struct {
	name           string
	permits, limit int
}

// apply implements Option. The mode applies only to the first lock, not to those added with And.
func (m Mode) apply(spec *acquireSpec) { m.applyTo(&spec.Locks[0]) }

func (m Mode) applyTo(lock *connection.Lock) {
	lock.Mode, lock.Permits, lock.Limit = m.name, m.permits, m.limit
}

// Shared returns the mode that lets several clients, such as readers, hold the lock concurrently.
func Shared() Mode { return Mode{name: "shared"} }

// Permits returns the mode that takes count permits from a semaphore with limit permits in total. All clients must use the same limit,
// unless the cluster stores one for the lock, which then applies instead.
func Permits(count, limit int) Mode { return Mode{name: "permits", permits: count, limit: limit} }

// And adds another lock to the request. The locks are acquired atomically: either all or none.
func And(name string, mode ...Mode) Option {
	return optionFunc(func(spec *acquireSpec) {
		lock := connection.Lock{Name: name}
		for _, m := range mode {
			m.applyTo(&lock)
		}
		spec.Locks = append(spec.Locks, lock)
	})
}

func (spec *acquireSpec) names() []string {
	names := make([]string, len(spec.Locks))
	for i, lock := range spec.Locks {
		names[i] = lock.Name
	}
	return names
}

// deadline returns the time at which an acquire that starts now stops waiting.
func (spec *acquireSpec) deadline(now time.Duration) time.Duration {
	switch {
	case spec.maxWait == 0:
		return now + selection.TryLock
	case spec.maxWait < 0:
		return never
	}
	return hold.SaturatingAdd(now, spec.maxWait)
}

func (spec *acquireSpec) validate() error {
	if spec.TTL < 100*time.Millisecond {
		return fmt.Errorf("leasehold: TTL %s is less than 100ms", spec.TTL)
	}
	if spec.MinHold > 0 && spec.MinHold < time.Millisecond {
		return fmt.Errorf("leasehold: MinHold %s is less than 1ms: multiply it by a unit, such as time.Second", spec.MinHold)
	}
	if spec.maxHold < time.Millisecond {
		return fmt.Errorf("leasehold: MaxHold %s is less than 1ms: use a positive number times a unit, such as time.Second", spec.maxHold)
	}
	if spec.Priority < -priorityMax || spec.Priority > priorityMax {
		return fmt.Errorf("leasehold: Priority %d is not between %d and %d", spec.Priority, -priorityMax, priorityMax)
	}
	if !utf8.ValidString(spec.Value) {
		return errors.New("leasehold: the value is not valid UTF-8: encode binary data, for example as base64")
	}
	for _, lock := range spec.Locks {
		if lock.Name == "" {
			return errEmptyName
		}
	}
	return nil
}
