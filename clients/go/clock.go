package leasehold

import (
	"sync"
	"time"
)

// clockNoise is the most that two readings of different clocks differ by chance. No machine suspends for so short a time.
const clockJitterMax = 50 * time.Millisecond

// suspendClock keeps running during suspend where the monotonic clock stops: it adds what the wall clock gains on that.
// The larger of the two clocks would not do, because a corrected wall clock would revive a lost lock.
type suspendClock struct {
	read func() (monotonic, wall time.Duration)

	mu           sync.Mutex
	wallOffset   time.Duration // how far the wall clock is ahead, as far as that is accounted for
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

// after returns now plus a duration, without overflow.
func saturatingAdd(now, duration time.Duration) time.Duration { return now + min(duration, never-now) }

var processStart = time.Now()

// readClocks returns the monotonic and the wall clock since the start of the process.
func readClocks() (monotonic, wall time.Duration) {
	now := time.Now()
	return now.Sub(processStart), now.Round(0).Sub(processStart.Round(0))
}
