package hold

import (
	"sync"
	"time"
)

// clockJitterMax is the largest difference between two clock readings that is treated as jitter. No suspend is this short.
const clockJitterMax = 50 * time.Millisecond

// suspendClock is a monotonic clock that includes time spent in suspend, for systems whose monotonic clock does not. It treats any
// forward jump of the wall clock as a suspend. Taking the maximum of the two clocks would be unsafe: setting the wall clock back could
// then make an expired lock appear held again.
type suspendClock struct {
	read func() (monotonic, wall time.Duration)

	mu           sync.Mutex
	wallOffset   time.Duration // wall clock minus monotonic clock, as of the last adjustment
	suspendedFor time.Duration
}

func newSuspendClock(read func() (monotonic, wall time.Duration)) *suspendClock {
	monotonic, wall := read()
	return &suspendClock{read: read, wallOffset: wall - monotonic}
}

func (c *suspendClock) now() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	monotonic, wall := c.read()
	gain := wall - monotonic - c.wallOffset
	if gain > clockJitterMax {
		c.suspendedFor += gain
	}
	if gain > clockJitterMax || gain < 0 {
		c.wallOffset += gain
	}
	return monotonic + c.suspendedFor
}

// SaturatingAdd returns now + duration, capped at the maximum duration.
func SaturatingAdd(now, duration time.Duration) time.Duration { return now + min(duration, never-now) }

var processStart = time.Now()

// readClocks returns the time since process start according to the monotonic clock and the wall clock.
func readClocks() (monotonic, wall time.Duration) {
	now := time.Now()
	return now.Sub(processStart), now.Round(0).Sub(processStart.Round(0))
}
