package leasehold

import (
	"errors"
	"fmt"
	"time"
)

// Option changes how a lock is acquired.
type Option interface{ apply(*acquireSpec) }

// spec is what the options of a call add up to.
type acquireSpec struct {
	locks     []lockRequest
	ttl       time.Duration
	maxWait   time.Duration // negative: no limit; 0: do not wait
	owner     string
	metadata  string
	lockDelay time.Duration
	atLeast   time.Duration
}

type lockRequest struct {
	Name, Mode     string
	Permits, Limit int
}

type optionFunc func(*acquireSpec)

func (o optionFunc) apply(spec *acquireSpec) { o(spec) }

// TTL sets how long the lock stays held after a crash, a pause or a loss of contact: the lock is renewed in the background
// while the program runs. It is between 100 ms and 24 h. The default is that of [Config], 30 s.
func TTL(ttl time.Duration) Option {
	return optionFunc(func(spec *acquireSpec) { spec.ttl = ttl })
}

// MaxWait limits the time in the queue. After that, the error matches [ErrHeld]. Unlike a context with a timeout, it does not
// limit the work under the lock, or the first attempt: a free lock is acquired however short the wait. With 0, [Locks.Acquire]
// does not queue at all.
func MaxWait(wait time.Duration) Option {
	return optionFunc(func(spec *acquireSpec) { spec.maxWait = max(wait, 0) })
}

// Owner sets the name that others see, in place of that of [Config].
func Owner(name string) Option {
	return optionFunc(func(spec *acquireSpec) { spec.owner = name })
}

// Metadata sets a text that others see, at most 1,024 bytes.
func Metadata(text string) Option {
	return optionFunc(func(spec *acquireSpec) { spec.metadata = text })
}

// LockDelay prevents everybody from acquiring the lock for this long after it was lost. A release has no delay.
func LockDelay(delay time.Duration) Option {
	return optionFunc(func(spec *acquireSpec) { spec.lockDelay = delay })
}

// AtLeast keeps the lock for at least this long: [Lock.Release] waits until then, unless the lock is lost or the context that was passed
// to Acquire ends. It is for jobs that several machines start at the same time, because their clocks differ.
func AtLeast(duration time.Duration) Option {
	return optionFunc(func(spec *acquireSpec) { spec.atLeast = duration })
}

// Mode is how a lock is held. Without one, a lock is exclusive.
type Mode struct {
	name           string
	permits, limit int
}

// As an option, a mode applies to the lock that the call names.
func (m Mode) apply(spec *acquireSpec) { m.applyTo(&spec.locks[0]) }

func (m Mode) applyTo(lock *lockRequest) {
	lock.Mode, lock.Permits, lock.Limit = m.name, m.permits, m.limit
}

// Shared is the mode of locks that several clients hold at once, such as readers.
func Shared() Mode { return Mode{name: "shared"} }

// Permits is the mode of semaphores: all holders together have at most limit permits. Every client must use the same limit.
func Permits(count, limit int) Mode { return Mode{name: "permits", permits: count, limit: limit} }

// And adds another lock. All locks of a request are acquired together or not at all.
func And(name string, mode ...Mode) Option {
	return optionFunc(func(spec *acquireSpec) {
		lock := lockRequest{Name: name}
		for _, m := range mode {
			m.applyTo(&lock)
		}
		spec.locks = append(spec.locks, lock)
	})
}

func (spec *acquireSpec) names() []string {
	names := make([]string, len(spec.locks))
	for i, lock := range spec.locks {
		names[i] = lock.Name
	}
	return names
}

// deadline returns when a call that starts now leaves the queue.
func (spec *acquireSpec) deadline(now time.Duration) time.Duration {
	switch {
	case spec.maxWait == 0:
		return now + tryLockTimeout
	case spec.maxWait < 0:
		return never
	}
	return saturatingAdd(now, spec.maxWait)
}

func (spec *acquireSpec) validate() error {
	if spec.ttl < 100*time.Millisecond || spec.ttl > 24*time.Hour {
		return fmt.Errorf("leasehold: TTL %s is not between 100ms and 24h", spec.ttl)
	}
	for _, lock := range spec.locks {
		if lock.Name == "" {
			return errors.New("leasehold: a lock name must not be empty")
		}
	}
	return nil
}
